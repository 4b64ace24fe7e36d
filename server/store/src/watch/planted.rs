//! The wrong logic of the planted bugs of watches.

use raftkv_log::disk::Disk;

use super::{Reader, Window, WindowRead};
use crate::base::Base;

impl<D: Disk, B: Base> Reader<D, B> {
    /// Answers a read as if the window had no events.
    pub(super) fn skip(&self, window: Window) -> WindowRead {
        let (events, through) = (Vec::new(), window.to);
        self.recent().keep_events((window.from, through), &events);
        WindowRead::Events { events, through }
    }
}
