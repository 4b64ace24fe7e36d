//! The clusters behind the endpoints.
//!
//! Suppose that a machine of cluster A is wiped and added to cluster B, and stays in the endpoints for A. A client takes
//! the first endpoint that answers, so it could back up B, or remove a member of B. Such commands therefore ask all
//! endpoints first.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raftkv_client::{Client, ClusterId, Error, Status};
use raftkv_protocol::internal::Reason;
use tokio::time::{Instant, timeout_at};

use super::Options;
use crate::outcome::Trouble;

/// Time for the other endpoints after the first answer. A node that is down must not delay each command by the time-out.
const GRACE: Duration = Duration::from_secs(1);

/// The endpoints by their cluster. Each list keeps the order of the command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Clusters {
    serving: BTreeMap<ClusterId, Vec<String>>,
    /// The endpoints that are silent, empty or fenced.
    unknown: Vec<String>,
}

impl Clusters {
    /// Asks all endpoints at once. A single endpoint leaves no doubt, and is not asked.
    pub(crate) async fn ask(options: &Options) -> Result<Clusters, Error> {
        let endpoints = options.endpoints();
        let mut asking = FuturesUnordered::new();
        for (place, endpoint) in endpoints.iter().enumerate().filter(|_| endpoints.len() > 1) {
            // The status needs no login, and the other cluster may not accept this one.
            let builder = options.tls.apply_certificates(Client::builder());
            let builder = builder.endpoints([endpoint.as_str()]).timeout(options.timeout);
            let client = builder.attempts(NonZeroUsize::MIN).build()?;
            asking.push(async move { (place, client.status().await) });
        }
        let (mut clusters, mut deadline) = (vec![None; endpoints.len()], Instant::now() + options.timeout);
        while let Ok(Some((place, answer))) = timeout_at(deadline, asking.next()).await {
            if let Ok(status) = answer {
                clusters[place] = status.cluster.filter(|_| !is_fenced(&status));
                deadline = deadline.min(Instant::now() + GRACE);
            }
        }
        Ok(Clusters::of(endpoints.into_iter().zip(clusters)))
    }

    fn of(endpoints: impl Iterator<Item = (String, Option<ClusterId>)>) -> Clusters {
        let mut clusters = Clusters::default();
        for (endpoint, cluster) in endpoints {
            match cluster {
                Some(cluster) => clusters.serving.entry(cluster).or_default().push(endpoint),
                None => clusters.unknown.push(endpoint),
            }
        }
        clusters
    }

    /// The only cluster; `None`: no endpoint has named one.
    ///
    /// # Errors
    /// If there are several.
    pub(crate) fn only(&self) -> Result<Option<ClusterId>, Trouble> {
        match self.serving.len() {
            0 | 1 => Ok(self.serving.keys().next().copied()),
            _ => Err(Trouble::SeveralClusters(self.described(|_| true))),
        }
    }

    /// The endpoints for a long run with this cluster: its own, and then those that may belong to it later. `None`: all
    /// belong to other clusters.
    pub(crate) fn lasting_endpoints(&self, cluster: ClusterId) -> Option<Vec<String>> {
        let own = self.serving.get(&cluster).map_or(&[][..], Vec::as_slice);
        Some([own, &self.unknown].concat()).filter(|endpoints| !endpoints.is_empty())
    }

    /// A line for each selected cluster with the flag that names it. Each line begins with a line break.
    pub(crate) fn described(&self, is_selected: impl Fn(ClusterId) -> bool) -> String {
        let selected = self.serving.iter().filter(|(cluster, _)| is_selected(**cluster));
        let line = |(cluster, endpoints): (_, &Vec<String>)| {
            format!("\n  cluster {cluster}: --endpoints {}", endpoints.join(","))
        };
        selected.map(line).collect()
    }
}

impl Options {
    /// Restricts the later clients to the endpoints that have answered for the only cluster. If none has, they all stay,
    /// so that the command reports why.
    ///
    /// # Errors
    /// If the endpoints belong to several clusters.
    pub(crate) async fn require_one_cluster(&self) -> Result<(), Trouble> {
        let clusters = Clusters::ask(self).await?;
        if let Some(cluster) = clusters.only()? {
            let (own, unknown) = (&clusters.serving[&cluster], &clusters.unknown);
            // The one that has answered can be the reused machine.
            if unknown.len() > own.len() {
                eprintln!(
                    "kvctl: using cluster {cluster} at {}; most endpoints are silent, empty or fenced: {}",
                    own.join(","),
                    unknown.join(",")
                );
            }
            self.restrict_to(own.clone());
        }
        Ok(())
    }
}

pub(crate) fn is_fenced(status: &Status) -> bool {
    let reason = status.not_ready_because.as_deref();
    reason.is_some_and(|reason| Reason::Fenced.is_stated_by(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clusters(of: &[Option<u64>]) -> Clusters {
        let named = of.iter().zip(["a", "b", "c", "d"]);
        Clusters::of(named.map(|(cluster, name)| (name.to_owned(), cluster.map(ClusterId))))
    }

    #[test]
    fn endpoints_without_a_cluster_cause_no_doubt_and_come_last() {
        assert_eq!(clusters(&[None, None]).only().ok(), Some(None));
        assert_eq!(
            clusters(&[None, Some(1), Some(1)]).only().ok(),
            Some(Some(ClusterId(1)))
        );
        let mixed = clusters(&[None, Some(1), Some(2), Some(1)]);
        assert!(mixed.only().is_err());
        assert_eq!(
            mixed.lasting_endpoints(ClusterId(1)).expect("some"),
            ["b", "d", "a"]
        );
        assert_eq!(
            mixed.lasting_endpoints(ClusterId(3)).expect("one may be down"),
            ["a"]
        );
        assert_eq!(
            clusters(&[Some(1), Some(2)]).lasting_endpoints(ClusterId(3)),
            None
        );
    }
}
