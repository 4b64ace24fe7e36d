//! A quiet cluster: its settings are read, monitoring calls it, and leases are renewed.

use std::time::Duration;

use raftkv_client::{LeaseId, Operation, Transaction};

use crate::ageing::site::Site;

/// Number of keys that never change.
const SETTINGS: u64 = 500;

const LEASES: usize = 50;

fn setting(number: u64) -> String {
    format!("settings/{number:03}")
}

pub(super) async fn store_settings(site: &Site) {
    let puts = || (0..SETTINGS).map(|number| Operation::put(setting(number), "a value that never changes"));
    site.repeat("store the settings", async || {
        site.client().transact(Transaction::new().then(puts())).await
    })
    .await;
}

/// Writes 3 MiB to the log, which is more than it keeps. The branch with the put never runs, so state and history stay small.
pub(super) async fn fill_the_log(site: &Site) {
    let value = "x".repeat(16 << 10);
    for _ in 0..192 {
        site.repeat("fill the log", async || {
            let put = Operation::put("never", value.clone());
            site.client().transact(Transaction::new().otherwise([put])).await
        })
        .await;
    }
}

pub(super) async fn read_and_monitor(site: &Site, flush: u64) {
    let client = site.client();
    let list = async || client.prefix("settings/").collect_all(1000).await;
    if let Some(listed) = site.read("list 500 keys", flush, list).await {
        assert_eq!(listed.len() as u64, SETTINGS);
    }
    let get = async || client.get(setting(flush % SETTINGS)).await;
    assert!(site.call("get a key", get).await.is_some());
    for (kind, path) in [("read the status", "/status"), ("read the metrics", "/metrics")] {
        if let Some(reply) = site
            .read(kind, flush, async || site.leader().http().get_path(path))
            .await
        {
            assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        }
    }
}

/// Leases that live as long as the cluster.
pub(super) struct Renewals(Vec<LeaseId>);

impl Renewals {
    pub(super) async fn begin(site: &Site) -> Renewals {
        let mut leases = Vec::new();
        for _ in 0..LEASES {
            let grant = async || site.client().grant_lease(Duration::from_secs(600)).await;
            leases.push(site.repeat("grant the leases", grant).await.id);
        }
        Renewals(leases)
    }

    pub(super) async fn step(&self, site: &Site) {
        let renewed = site
            .call("renew 50 leases", async || {
                site.client().renew_leases(&self.0).await
            })
            .await;
        assert!(renewed.iter().all(Option::is_some), "{renewed:?}");
        // A renewal reaches the log only after a while. Without an entry of another kind, most flushes would not happen.
        site.repeat("delete a missing key", async || {
            site.client().delete("missing").await
        })
        .await;
    }
}
