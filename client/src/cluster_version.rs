//! The cluster version: reading it, and raising it after an upgrade.

use raftkv_protocol::{Answer, ClusterVersion, NodeInfo, Request};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

impl Client {
    /// Returns the cluster versions and warnings of a node, from the first of the configured endpoints that can
    /// be reached.
    ///
    /// # Errors
    /// If no endpoint answers in time.
    pub async fn node_info(&self) -> Result<NodeInfo, Error> {
        match self.execute(Request::NodeInfo).await? {
            Answer::NodeInfo(info) => Ok(info),
            other => Err(unexpected("the versions of a node", &other, Applied::No)),
        }
    }

    /// Raises the cluster version to the highest one of the leader's build, and returns it. Older builds cannot
    /// run in the cluster afterwards. The call can be repeated safely.
    ///
    /// # Errors
    /// [`Error::Rejected`], with their names, while members are absent or have an older build.
    pub async fn raise_cluster_version(&self) -> Result<ClusterVersion, Error> {
        match self.execute(Request::RaiseClusterVersion).await? {
            Answer::NodeInfo(NodeInfo {
                cluster_version: Some(version),
                ..
            }) => Ok(version),
            other => Err(unexpected("the cluster version", &other, Applied::Unknown)),
        }
    }
}
