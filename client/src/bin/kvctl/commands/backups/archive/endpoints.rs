//! The choice of the endpoints that an archiver uses.

use raftkv_archive::{Archive, Observer};
use raftkv_client::command_line::described_clusters;

use super::terminal::Terminal;
use crate::connection::Options;
use crate::outcome::CommandError;

/// Leaves out the endpoints of other clusters. An existing archive names its cluster, so a reused machine does not stop it.
///
/// # Errors
/// If the archive is new, and the endpoints may belong to several clusters.
pub(super) async fn choose(archive: &Archive, options: &Options) -> Result<(), CommandError> {
    let mut endpoints = options.endpoints();
    if endpoints.len() == 1 {
        return Ok(());
    }
    let Some(source) = archive.source().await? else {
        return Ok(options.require_one_cluster().await?);
    };
    let mut others = options.client()?.clusters_of_endpoints().await;
    others.remove(&source.cluster);
    endpoints.retain(|endpoint| !others.values().flatten().any(|other| other == endpoint));
    // If no endpoint can belong to its own cluster, the archiver reports what it finds instead.
    if endpoints.is_empty() {
        return Ok(());
    }
    if !others.is_empty() {
        Terminal.say(&format!(
            "warning: some endpoints belong to another cluster than this archive, and are not used. Remove them:{}",
            described_clusters(&others)
        ));
    }
    options.restrict_to(source.cluster, endpoints);
    Ok(())
}
