//! A node without a log waits for the space that its first files need, instead of exiting (R104).
//!
//! That is the usual state after an operator has emptied the data directory on a volume that another program has filled. A
//! node with a log never waits here, because the others may need its vote.

use std::path::Path;
use std::time::Duration;

use raftkv_log::disk::free_bytes_of;

/// Space for the identity, an empty store and the first file of the log. With these the node reports its disk like any member.
const MIN_BYTES: u64 = 2 << 20;

/// Interval between two measurements.
const INTERVAL: Duration = Duration::from_millis(200);

/// Returns when `directory` has a log, or space for one. The directory need not exist.
pub(crate) fn wait_for_space(directory: &Path) {
    let mut has_warned = false;
    while let Some(free_bytes) = free_bytes(directory).filter(|bytes| *bytes < MIN_BYTES)
        && !has_log(directory)
    {
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                free_kib = free_bytes >> 10,
                data_dir = %directory.display(),
                "the disk is full, so this empty node waits before it joins its cluster; free disk space, or enlarge the volume"
            );
        }
        std::thread::sleep(INTERVAL);
    }
}

fn free_bytes(directory: &Path) -> Option<u64> {
    Some(free_bytes_of(&crate::system::volume_of(directory)?))
}

fn has_log(directory: &Path) -> bool {
    let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|it| it == "raftlog"))
}
