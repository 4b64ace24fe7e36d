//! The choice of the endpoints that an archiver uses.

use super::files::read_identity;
use super::run::say;
use super::storage::Storage;
use crate::connection::Options;
use crate::connection::clusters::Clusters;
use crate::outcome::Trouble;

/// Leaves out the endpoints of other clusters. An existing archive names its cluster, so a reused machine does not stop it.
///
/// # Errors
/// If the archive is new, and the endpoints belong to several clusters.
pub(super) async fn choose(storage: &impl Storage, options: &Options) -> Result<(), Trouble> {
    let clusters = Clusters::ask(options).await?;
    let own = match read_identity(storage).await? {
        Some(claim) => Some(claim.source.cluster),
        None => clusters.only()?,
    };
    // If no endpoint can belong to its own cluster, the archiver reports what it finds instead.
    let Some(endpoints) = own.and_then(|own| clusters.lasting_endpoints(own)) else {
        return Ok(());
    };
    let others = clusters.described(|cluster| Some(cluster) != own);
    if !others.is_empty() {
        say(&format!(
            "warning: some endpoints belong to another cluster than this archive, and are not used. Remove them:{others}"
        ));
    }
    options.restrict_to(endpoints);
    Ok(())
}
