//! Notices that `raftkv resume` has lifted the fence of a running node.
//!
//! That command needs no login and no open port, because the file system is its only channel: it removes the file, and the
//! node then starts again within its process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_node::data_directory::fence;
use raftkv_replica::Found;

use crate::runtime::Stop;

/// Interval between the checks of a fenced node for its file.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The file that fences a node.
#[derive(Debug)]
pub(super) struct StoredFence {
    file: PathBuf,
    /// Begins when the file is known to exist.
    stored: Stop,
}

impl StoredFence {
    pub(super) fn new(data_dir: &Path, stored: Stop, found: &Found) -> StoredFence {
        if found.fence.is_some() {
            stored.begin();
        }
        let file = data_dir.join(fence::NAME);
        StoredFence { file, stored }
    }

    /// Waits until the node has been fenced, and its file is gone again.
    pub(super) async fn lifted(&self) {
        self.stored.guard().begun().await;
        while self.file.try_exists().unwrap_or(true) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
