//! A client that follows all changes, with the leases and users.

use fastrand::Rng;
use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{BackupRequest, Request, Response};

use super::{Micros, Task};
use crate::observer::{Archive, Observer};

#[derive(Default)]
pub(super) struct Archiver(Archive);

impl Task for Archiver {
    fn request(&mut self, _: Micros, observer: &mut Observer, _: &mut Rng) -> Option<Request> {
        let changes = ArchiveRequest::Changes(self.0.ask(observer.floor()));
        Some(Request::Backup(BackupRequest::Archive(changes)))
    }

    fn hears(&mut self, by: usize, response: &Response, observer: &mut Observer) {
        observer.archive_answered(by, &mut self.0, response);
    }

    /// Keeps the place in the old history, which the new cluster must not continue.
    fn begin_anew(&mut self) {
        self.0.forget_tables();
    }
}
