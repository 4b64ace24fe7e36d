//! The highest cluster versions of nodes that have no cluster yet.
//!
//! Such a node reports its version before each introduction and join request. A node without a recent report
//! counts as version 1, because released builds send none. A lost report can therefore only lower the version of
//! a new cluster, or delay an admission.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{Address, ClusterVersion, MembershipMessage, NodeId, PeerMessage, VersionMessage};
use raftkv_raft::Time;

use crate::replica::Output;
use crate::replica::shared::outbox::Outbox;

/// Time for which a report counts; not shorter than that of the message which it precedes.
const FRESHNESS: Duration = Duration::from_secs(6);

/// Maximum number of remembered reports.
const MAX_REPORTS: usize = 256;

/// Recent reports, with the time of their arrival.
#[derive(Debug, Default)]
pub(crate) struct NewNodes(BTreeMap<NodeId, (ClusterVersion, Time)>);

impl NewNodes {
    /// Stores the report of a new node, and ignores other messages.
    pub(crate) fn note(&mut self, now: Time, message: &VersionMessage) {
        let VersionMessage::NewNode { identity, highest } = *message else {
            return;
        };
        self.0
            .retain(|other, (_, at)| *other != identity && now.since(*at) < FRESHNESS);
        if self.0.len() < MAX_REPORTS {
            self.0.insert(identity, (highest.max(ClusterVersion::V1), now));
        }
    }

    /// The highest version that a node is known to apply.
    pub(crate) fn highest(&self, now: Time, identity: NodeId) -> ClusterVersion {
        let report = self.0.get(&identity).filter(|(_, at)| now.since(*at) < FRESHNESS);
        report.map_or(ClusterVersion::V1, |(highest, _)| *highest)
    }
}

/// Sends a message about versions. The connection drops it if the receiver is a released build.
pub(crate) fn send_version(to: &Address, message: VersionMessage, out: &mut Outbox) {
    out.push(Output::Send {
        to: to.clone(),
        message: PeerMessage::Membership(MembershipMessage::Version(message)),
    });
}
