//! Decides from the status of their nodes whether several endpoints are one cluster.
//!
//! The libraries for Python and TypeScript have the same rule, in `_survey.py` and `survey.ts`.

use std::collections::BTreeMap;

use raftkv_protocol::{Address, ClusterId, Member, Reason, Status};
use thiserror::Error;

/// What is known about a configured endpoint.
#[derive(Debug)]
pub(super) struct Finding<'a> {
    pub(super) endpoint: &'a Address,
    /// The forms in which a member list can name it: its `host:port`, and the addresses of that host.
    pub(super) spellings: Vec<String>,
    /// `None`: it has not answered.
    pub(super) status: Option<&'a Status>,
}

/// The endpoints that have named a cluster, in the configured order.
pub(crate) type Clusters = BTreeMap<ClusterId, Vec<String>>;

/// Reason why the endpoints must not be used together.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum Doubt {
    #[error(
        "the endpoints belong to different clusters, so nothing was done. Name only those of one:{}",
        described(.0)
    )]
    SeveralClusters(Clusters),
    #[error(
        "only {0} answers, {STRANGER}, so its address may have been reused. Nothing was done. Correct the endpoints, \
         or, if you mean this cluster, name only it: --endpoints {0}"
    )]
    Stranger(Address),
}

const STRANGER: &str = "and its cluster has none of the other endpoints as a member";

/// Returns whether a client has refused the only endpoint that answers. That ends when a second one does.
#[cfg(feature = "cli")]
#[must_use]
pub fn is_about_a_stranger(failure: &raftkv_protocol::Failure) -> bool {
    failure.message.contains(STRANGER)
}

/// A line for each cluster with the flag that selects it. Each line begins with a line break.
#[must_use]
#[cfg_attr(not(feature = "cli"), expect(unreachable_pub, reason = "only kvctl gets it"))]
pub fn described(clusters: &Clusters) -> String {
    let line = |(cluster, endpoints): (_, &Vec<String>)| {
        format!("\n  cluster {cluster}: --endpoints {}", endpoints.join(","))
    };
    clusters.iter().map(line).collect()
}

/// The cluster for which a node speaks. An empty node has none, and that of a fenced one was replaced.
pub(super) fn cluster_of(status: &Status) -> Option<ClusterId> {
    let reason = status.not_ready_because.as_deref().unwrap_or_default();
    status.cluster.filter(|_| !Reason::Fenced.is_stated_by(reason))
}

impl Finding<'_> {
    /// The members whose native or HTTP address is this endpoint.
    fn among<'s>(&self, status: &'s Status) -> impl Iterator<Item = &'s Member> {
        let is_this = |address: &Address| {
            self.spellings
                .iter()
                .any(|own| own.eq_ignore_ascii_case(&address.0))
        };
        let members = status.members.iter();
        members.filter(move |member| is_this(&member.address) || member.http.as_ref().is_some_and(is_this))
    }

    fn is_listed_by(&self, status: &Status) -> bool {
        self.among(status).next().is_some()
    }

    /// Returns whether the node was reached at its own address, and so without a proxy or tunnel. An address that several
    /// members share, such as `127.0.0.1:8080`, says nothing.
    fn is_direct(&self, status: &Status) -> bool {
        self.among(status).map(|member| &member.name).eq([&status.name])
    }
}

pub(super) fn clusters(findings: &[Finding<'_>]) -> Clusters {
    let mut clusters = Clusters::new();
    for finding in findings {
        if let Some(cluster) = finding.status.and_then(cluster_of) {
            let endpoints = clusters.entry(cluster).or_default();
            endpoints.push(finding.endpoint.to_string());
        }
    }
    clusters
}

/// Returns whether further answers are needless: the client's present cluster is still there, or the only cluster so far
/// lists all silent endpoints as its members.
pub(super) fn is_complete(findings: &[Finding<'_>], present: Option<ClusterId>) -> bool {
    let clusters = clusters(findings);
    let is_explained = |finding: &Finding<'_>| {
        let mut statuses = findings.iter().filter_map(|other| other.status);
        finding.status.is_some()
            || statuses.any(|status| cluster_of(status).is_some() && finding.is_listed_by(status))
    };
    present.is_some_and(|present| clusters.contains_key(&present))
        || clusters.len() == 1 && findings.iter().all(is_explained)
}

/// Judges at least two endpoints.
pub(super) fn doubt(findings: &[Finding<'_>]) -> Option<Doubt> {
    let clusters = clusters(findings);
    if clusters.len() > 1 {
        return Some(Doubt::SeveralClusters(clusters));
    }
    let (answering, silent): (Vec<_>, Vec<_>) = findings.iter().partition(|finding| finding.status.is_some());
    let [only] = answering[..] else {
        return None;
    };
    let status = only.status?;
    let is_stranger = only.is_direct(status) && !silent.iter().any(|other| other.is_listed_by(status));
    is_stranger.then(|| Doubt::Stranger(only.endpoint.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server;

    /// The status of the first of these members, whose addresses are their names.
    fn node(cluster: u64, members: &[&str]) -> Option<Status> {
        let member = |name: &&str| fake_server::member(name, &Address::from(*name));
        Some(Status {
            cluster: Some(ClusterId(cluster)),
            members: members.iter().map(member).collect(),
            ..fake_server::status(members[0])
        })
    }

    /// Returns whether the answers of the endpoints a, b and c are complete, and their doubt.
    fn judged(answers: &[Option<Status>; 3], present: Option<u64>) -> (bool, Option<Doubt>) {
        let endpoints = ["a", "b", "c"].map(Address::from);
        let findings = endpoints.iter().zip(answers).map(|(endpoint, status)| Finding {
            endpoint,
            spellings: vec![endpoint.to_string()],
            status: status.as_ref(),
        });
        let findings: Vec<_> = findings.collect();
        (is_complete(&findings, present.map(ClusterId)), doubt(&findings))
    }

    #[test]
    fn one_answer_is_enough_if_it_lists_all_endpoints() {
        assert_eq!(
            judged(&[node(1, &["a", "b", "c"]), None, None], None),
            (true, None)
        );
        assert_eq!(judged(&[node(1, &["a", "b"]), None, None], None), (false, None));
    }

    #[test]
    fn two_clusters_are_doubted_even_if_one_lists_all_endpoints() {
        let answers = || [node(1, &["a"]), node(2, &["b", "a", "c"]), None];
        let clusters = [(ClusterId(1), vec!["a".into()]), (ClusterId(2), vec!["b".into()])];
        let doubt = || Some(Doubt::SeveralClusters(clusters.clone().into()));
        assert_eq!(judged(&answers(), None), (false, doubt()));
        assert_eq!(judged(&answers(), Some(2)), (true, doubt()));
    }

    #[test]
    fn a_lone_node_is_doubted_only_at_its_own_address() {
        let stranger = Some(Doubt::Stranger("a".into()));
        assert_eq!(
            judged(&[node(1, &["a", "x"]), None, None], None),
            (false, stranger)
        );
        assert_eq!(judged(&[node(1, &["x", "y"]), None, None], None), (false, None));
        let mut tunnelled = node(1, &["x", "y"]).unwrap();
        for member in &mut tunnelled.members {
            member.http = Some("a".into());
        }
        assert_eq!(judged(&[Some(tunnelled), None, None], None), (false, None));
    }

    #[test]
    fn empty_and_fenced_nodes_answer_for_no_cluster() {
        let (mut empty, mut fenced) = (node(0, &["b"]).unwrap(), node(2, &["c"]).unwrap());
        empty.cluster = None;
        fenced.not_ready_because = Some(Reason::Fenced.text().into());
        assert_eq!(
            judged(&[node(1, &["a"]), Some(empty), Some(fenced)], None),
            (true, None)
        );
    }
}
