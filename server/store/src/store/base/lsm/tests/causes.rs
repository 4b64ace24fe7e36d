//! What a node does about each failure of its storage. A change of this table changes when it stops, waits or repairs.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

use super::super::engine::engine_error;
use crate::store::error::{StoreError, io_error};

/// The reaction to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Stops,
    /// It stops too, unless it can discard the whole store, as that of an incoming snapshot.
    Full,
    /// The step is repeated when the disk has space.
    Waits,
    Damage,
}
use Verdict::{Damage, Full, Stops, Waits};

fn verdict(error: StoreError) -> Verdict {
    match (error.is_full(), error.only_lacks_space(), error.is_damage()) {
        (false, false, false) => Stops,
        (true, false, false) => Full,
        (true, true, false) => Waits,
        (false, false, true) => Damage,
        _ => panic!("the verdicts contradict each other: {error}"),
    }
}

/// The columns of the tables: no space, no quota, `EIO`, a corrupt file system, no permission, no file, a short file.
fn errors() -> [io::Error; 7] {
    let corrupt = crate::system::CORRUPTION_ERRORS[0];
    let [a, b, c, d, e, f] = [
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::IO,
        corrupt,
        Errno::ACCESS,
        Errno::NOENT,
    ]
    .map(io::Error::from);
    [a, b, c, d, e, f, ErrorKind::UnexpectedEof.into()]
}

#[test]
fn each_failure_of_a_file_has_its_verdict() {
    for (action, expected) in [
        ("reading", [Waits, Waits, Damage, Damage, Stops, Stops, Stops]),
        ("opening", [Waits, Waits, Stops, Damage, Stops, Stops, Stops]),
        ("listing", [Waits, Waits, Stops, Damage, Stops, Stops, Stops]),
        ("measuring", [Waits, Waits, Stops, Damage, Stops, Stops, Stops]),
        (
            "listing the tables in",
            [Waits, Waits, Stops, Stops, Stops, Stops, Stops],
        ),
        ("writing", [Waits, Waits, Stops, Stops, Stops, Stops, Stops]),
        ("replacing", [Waits, Waits, Stops, Stops, Stops, Stops, Stops]),
        ("syncing", [Full, Full, Stops, Stops, Stops, Stops, Stops]),
    ] {
        assert_eq!(
            errors().map(|error| verdict(io_error(action, "file")(error))),
            expected,
            "{action}"
        );
    }
}

#[test]
fn each_failure_of_the_engine_has_its_verdict() {
    for (action, expected) in [
        (
            "reading a row",
            [Waits, Waits, Damage, Damage, Stops, Damage, Damage],
        ),
        (
            "iterating over rows",
            [Waits, Waits, Damage, Damage, Stops, Damage, Damage],
        ),
        ("opening", [Waits, Waits, Stops, Damage, Stops, Damage, Damage]),
        ("compacting", [Waits, Waits, Stops, Damage, Stops, Damage, Stops]),
        ("writing rows", [Waits, Waits, Stops, Stops, Stops, Stops, Stops]),
        ("syncing rows", [Waits, Waits, Stops, Stops, Stops, Stops, Stops]),
    ] {
        let failed = |error: lsm_tree::Error| engine_error(action)(error);
        assert_eq!(
            errors().map(|error| verdict(failed(error.into()))),
            expected,
            "{action}"
        );
        assert_eq!(
            verdict(failed(lsm_tree::Error::Unrecoverable)),
            Damage,
            "{action}"
        );
    }
}

#[test]
fn nothing_is_repeated_or_repaired_while_the_list_of_tables_is_unknown() {
    let of_engine = errors().map(|error| engine_error("reading a row")(error.into()).while_changing_tables());
    assert_eq!(
        of_engine.map(verdict),
        [Full, Full, Stops, Stops, Stops, Stops, Stops]
    );
    let of_file = errors().map(|error| io_error("removing", "file")(error).after_the_commit());
    assert_eq!(of_file.map(verdict), [Stops; 7]);
}
