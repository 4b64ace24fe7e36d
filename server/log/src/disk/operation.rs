//! The operation in which the disk has failed. Whether a node stops, waits for space or repairs itself depends on it, so the
//! disk puts it into each error, and no caller can mislabel a sync.

use std::{fmt, io};

use rustix::io::Errno;

/// The kinds of operations whose failures have different consequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Opens a file, measures it, or lists a directory.
    Inspect,
    /// Reads the content of a file.
    Read,
    /// Creates, writes, shrinks, renames or removes a file.
    Write,
    /// Makes earlier writes durable. If it fails, they may be lost although they have succeeded (R37).
    Sync,
}

/// The payload of an [`io::Error`] that has the kind and the text of `error`.
#[derive(Debug)]
struct Failed {
    operation: Operation,
    error: io::Error,
}

impl fmt::Display for Failed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(formatter)
    }
}

impl std::error::Error for Failed {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.error)
    }
}

fn failed_of(error: &io::Error) -> Option<&Failed> {
    error.get_ref()?.downcast_ref()
}

impl Operation {
    /// The operation that has failed with this error; `None`: it is unknown.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Operation> {
        failed_of(error).map(|failed| failed.operation)
    }

    /// Names this operation in an error, unless that already names a sync. An error of the kind `Other` is the program's
    /// own, and stays as it is.
    #[must_use]
    pub fn failed(self, error: io::Error) -> io::Error {
        if error.kind() == io::ErrorKind::Other || Operation::of(&error) == Some(Operation::Sync) {
            return error;
        }
        let error = error
            .downcast()
            .map_or_else(|plain| plain, |failed: Failed| failed.error);
        io::Error::new(
            error.kind(),
            Failed {
                operation: self,
                error,
            },
        )
    }

    /// Performs a call as this operation.
    pub(super) fn run<T>(self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        call().map_err(|error| self.failed(error))
    }
}

/// The number of an error of the system, also if the error names its operation.
#[must_use]
pub fn errno_of(error: &io::Error) -> Option<Errno> {
    Errno::from_io_error(failed_of(error).map_or(error, |failed| &failed.error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, DiskFile, RealDisk};

    #[test]
    fn an_error_keeps_its_kind_number_and_text_and_a_sync_stays_one() {
        let plain = || io::Error::from(Errno::NOSPC);
        let written = Operation::Write.failed(Operation::Read.failed(plain()));
        assert_eq!(
            (written.kind(), written.to_string()),
            (plain().kind(), plain().to_string())
        );
        assert_eq!(
            (Operation::of(&written), errno_of(&written)),
            (Some(Operation::Write), Some(Errno::NOSPC))
        );
        let synced = Operation::Write.failed(Operation::Sync.failed(plain()));
        assert_eq!(Operation::of(&synced), Some(Operation::Sync));
    }

    #[test]
    fn the_real_disk_names_its_operations() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(directory.path()).expect("opened");
        let file = disk.create("a").expect("created");
        let read_only = disk.open_to_read("a").expect("opened");
        let errors = [
            disk.open("b").err(),
            file.read_exact_at(&mut [0], 0).err(),
            read_only.write_all_at(b"x", 0).err(),
            disk.create("a").err(),
        ];
        let expected = [
            Operation::Inspect,
            Operation::Read,
            Operation::Write,
            Operation::Write,
        ];
        assert_eq!(errors.map(|error| Operation::of(&error?)), expected.map(Some));
    }
}
