//! An archive holds all leases with their owners. `ARCHIVED_LEASES=4000000` tries nearly the limit of a cluster.

use futures_util::{StreamExt, TryStreamExt, stream};
use raftkv_client::LeaseId;
use raftkv_protocol::LEASES_PER_PAGE;

use super::*;

#[test]
fn a_restore_has_the_leases_of_all_pages_with_their_owners() -> Outcome {
    let count =
        std::env::var("ARCHIVED_LEASES").map_or(Ok(LEASES_PER_PAGE as u64 + 1), |count| count.parse())?;
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    let token = cluster.token().ok_or("no token")?.to_owned();
    let builder = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
    let client = builder.token(&token).build()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let revision = runtime.block_on(async {
        let grants = stream::iter(1..=count).map(|id| client.grant_lease_with_id(LeaseId(id), HOUR));
        grants
            .buffer_unordered(500)
            .try_for_each(async |_| Ok(()))
            .await?;
        client.set("mark", "1").await
    })?;
    let (archive, token) = (Archive::of(&cluster), format!("--token={token}"));
    let archiver = archive.start(&[&token]);
    archive.wait_for(revision);
    drop(archiver);
    archive.extract(&[]);
    let ports = PortBlock::take()?;
    let node = archive.restore(&cluster, &ports)?;
    let listed: Value =
        serde_json::from_str(&ok(node.kvctl().run(&["quota", "list", "-o", "json", &token])))?;
    let first = &listed["users"][0];
    assert_eq!(
        (first["name"].as_str(), first["leases"].as_u64()),
        (Some("root"), Some(count)),
        "{listed}"
    );
    Ok(())
}
