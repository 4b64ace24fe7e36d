//! The deterministic core of a raftkv node. It receives events and returns effects, and reaches files only
//! through [`disk::Disk`] and [`store::base::Base`]. The server adds threads, sockets and clocks; the simulator
//! replaces them.
//!
//! This crate has the start of a node and the jobs of its workers. It also re-exports the modules of `raftkv-log`,
//! `raftkv-store` and `raftkv-replica`, so programs depend on this crate alone.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod data_directory;
pub mod internal;
pub mod jobs;
pub mod life;
pub mod rate_limits;
pub mod recovery;
pub mod rights;
#[cfg(test)]
mod tests;

/// Re-exports modules of the crates below this one.
///
/// Rustdoc's JSON names an item of another crate without describing it, so `cargo semver-checks` would report each
/// re-exported item as removed, and could not check it. Therefore rustdoc gets the same source files as modules of this
/// crate. That is also why this crate lists the dependencies of the others.
macro_rules! re_export {
    ($($(#[$attribute:meta])* $visibility:vis use $source:ident::$module:ident = $path:literal;)*) => {$(
        #[cfg(not(all(doc, not(doctest))))]
        $(#[$attribute])*
        $visibility use $source::$module;

        #[cfg(all(doc, not(doctest)))]
        #[path = $path]
        $(#[$attribute])*
        $visibility mod $module;
    )*};
}

re_export! {
    pub use raftkv_log::disk = "../../log/src/disk/mod.rs";
    use raftkv_log::identity_file = "../../log/src/identity_file.rs";
    pub use raftkv_log::log = "../../log/src/log/mod.rs";
    pub use raftkv_log::membership = "../../log/src/membership/mod.rs";
    pub use raftkv_log::system = "../../log/src/system.rs";

    pub use raftkv_store::client = "../../store/src/client.rs";
    pub use raftkv_store::shares = "../../store/src/shares.rs";
    pub use raftkv_store::store = "../../store/src/store/mod.rs";
    pub use raftkv_store::watch = "../../store/src/watch/mod.rs";

    use raftkv_replica::answer_size = "../../replica/src/answer_size.rs";
    pub use raftkv_replica::cold_files = "../../replica/src/cold_files.rs";
    pub use raftkv_replica::replica = "../../replica/src/replica/mod.rs";
}
