//! Tests of the whole product, with real processes or the simulator. They are one program, which is linked once.

/// Makes the tests `plain::NAME` and `secured::NAME` of each function that takes a `Setup`.
macro_rules! in_both_setups {
    ($($scenario:ident),* $(,)?) => {
        mod plain {
            $(#[test]
            fn $scenario() {
                super::$scenario(super::Setup::Plain);
            })*
        }

        mod secured {
            $(#[test]
            fn $scenario() {
                super::$scenario(super::Setup::Secured);
            })*
        }
    };
}

mod access;
mod backup;
mod catch_up;
mod cli;
mod cluster;
mod copies;
mod disk;
mod documents;
mod every_interface;
mod faults;
mod identity;
mod interrupted_flush;
mod kill9;
mod kvbench;
mod kvctl;
mod kvctl_input;
mod lateness;
mod lockout;
mod locks;
mod members;
mod partitions;
mod product;
mod ranges;
mod released;
mod scrub;
mod simulation;
mod storage;
mod tls;
mod watch;
