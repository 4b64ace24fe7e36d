//! What a node does about each failure of its storage. A change of this table changes when it stops, waits or repairs.

use std::io::{self, ErrorKind};

use raftkv_log::disk::{Disk, DiskFile, Operation, SimulatedDisk};
use rustix::io::Errno;

use super::super::failures::{Work, engine_error};
use crate::error::{StoreError, fs_error, io_error};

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

fn verdict(error: &StoreError) -> Verdict {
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
    let corrupt = raftkv_log::system::CORRUPTION_ERRORS[0];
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

/// Wordings that must make no difference.
const ACTIONS: [&str; 3] = ["reading", "syncing", "doing something to"];

#[test]
fn each_failure_of_a_file_has_its_verdict() {
    for action in ACTIONS {
        for (operation, expected) in [
            (
                Operation::Read,
                [Waits, Waits, Damage, Damage, Stops, Stops, Stops],
            ),
            (
                Operation::Inspect,
                [Waits, Waits, Stops, Damage, Stops, Stops, Stops],
            ),
            (
                Operation::Write,
                [Waits, Waits, Stops, Stops, Stops, Stops, Stops],
            ),
            (Operation::Sync, [Full, Full, Stops, Stops, Stops, Stops, Stops]),
        ] {
            let verdicts = errors().map(|error| verdict(&fs_error(operation, action, "file")(error)));
            assert_eq!(verdicts, expected, "{operation:?} as {action}");
        }
        let of_unknown = errors().map(|error| verdict(&io_error(action, "file")(error)));
        assert_eq!(
            of_unknown,
            [Full, Full, Stops, Stops, Stops, Stops, Stops],
            "{action}"
        );
    }
}

#[test]
fn each_failure_of_the_engine_has_its_verdict() {
    for action in ACTIONS {
        for (work, expected) in [
            (Work::Read, [Waits, Waits, Damage, Damage, Stops, Damage, Damage]),
            (Work::Open, [Waits, Waits, Stops, Damage, Stops, Damage, Damage]),
            (Work::Compact, [Waits, Waits, Stops, Damage, Stops, Damage, Stops]),
            (Work::Write, [Waits, Waits, Stops, Stops, Stops, Stops, Stops]),
        ] {
            let failed = |error: lsm_tree::Error| engine_error(work, action)(error);
            assert_eq!(
                errors().map(|error| verdict(&failed(error.into()))),
                expected,
                "{work:?} as {action}"
            );
            assert_eq!(
                verdict(&failed(lsm_tree::Error::Unrecoverable)),
                Damage,
                "{work:?}"
            );
        }
    }
}

#[test]
fn nothing_is_repeated_or_repaired_while_the_list_of_tables_is_unknown() {
    let expected = [Full, Full, Stops, Stops, Stops, Stops, Stops];
    let of_engine =
        errors().map(|error| engine_error(Work::Read, "reading")(error.into()).while_changing_tables());
    assert_eq!(of_engine.each_ref().map(verdict), expected);
    let of_file =
        errors().map(|error| fs_error(Operation::Write, "removing", "file")(error).after_the_commit());
    assert_eq!(of_file.each_ref().map(verdict), expected);
}

#[test]
fn only_an_eio_of_a_reader_can_pass() {
    let expected = [false, false, true, false, false, false, false];
    assert_eq!(
        errors().map(|error| fs_error(Operation::Read, "reading", "file")(error).is_read_error()),
        expected
    );
    assert_eq!(
        errors().map(|error| engine_error(Work::Read, "reading")(error.into()).is_read_error()),
        expected
    );
    assert!(!fs_error(Operation::Sync, "reading", "file")(Errno::IO.into()).is_read_error());
}

#[test]
fn a_caller_cannot_pass_off_a_failed_sync_as_a_read() {
    let disk = SimulatedDisk::new(1);
    let file = disk.create("file").unwrap();
    disk.fail_sync_after(0);
    let failed = fs_error(Operation::Read, "reading", "file")(file.sync_data().unwrap_err());
    assert_eq!(verdict(&failed), Stops);
}
