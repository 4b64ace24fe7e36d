//! Clusters for tests with faults.

use super::AnonymousClients;
use crate::harness::{Cluster, Links};

/// Limits at which flushes, trims and snapshots happen all the time.
const SMALL: [&str; 3] = ["--overlay-mib=1", "--log-segment-mib=1", "--log-tail-mib=1"];

/// Settings and load of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup {
    /// The default settings, and small values.
    Plain,
    /// Users are enabled, and clients without a login try to read. Values are large and memtables small.
    Secured,
}

impl Setup {
    /// Starts three nodes, and the clients without a login if they must be refused.
    ///
    /// # Panics
    /// Panics if the nodes do not become ready.
    #[must_use]
    pub fn start(self, links: Links) -> (Cluster, Option<AnonymousClients>) {
        let is_secured = self == Setup::Secured;
        let mut cluster = Cluster::prepare_with(3, links, if is_secured { &SMALL } else { &[] });
        cluster.start_all();
        cluster.wait_until_ready();
        let anonymous = is_secured.then(|| {
            cluster.enable_users();
            AnonymousClients::start(&cluster)
        });
        (cluster, anonymous)
    }

    /// Returns the length of the largest values.
    #[must_use]
    pub fn value_bytes(self) -> usize {
        match self {
            Setup::Plain => 0,
            Setup::Secured => 32 << 10,
        }
    }

    /// Checks the results of [`Setup::start`] after a load: no client without a login has read a key, and no start has
    /// missed a file.
    ///
    /// # Panics
    /// Panics otherwise, and if the load was too small for a flush.
    #[track_caller]
    pub fn assert_held(cluster: &Cluster, anonymous: Option<AnonymousClients>) {
        let Some(anonymous) = anonymous else {
            return;
        };
        anonymous.assert_refused();
        let files: Vec<_> = (0..3).map(|node| cluster.data_files(node)).collect();
        assert!(
            files.iter().any(|files| files.tables.1 > 1),
            "no flushes: {files:?}"
        );
        for node in cluster.nodes() {
            assert!(
                !node.output().contains("the history files are missing"),
                "{}",
                node.output()
            );
        }
    }
}
