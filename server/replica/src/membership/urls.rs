//! Stores the URLs with which the members were started. A member reports them to the leader until its own log
//! shows them, so a lost or late report is corrected.

use raftkv_protocol::{MembershipMessage, NodeId, PeerMessage, UrlReport, Urls, urls_contain};
use raftkv_raft::{self as raft, ChangeChecks, RoleName, Time};

use super::Peers;
use crate::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

impl Peers {
    /// Reports this node's URLs if the stored ones differ.
    pub(super) fn report_urls(&mut self, shared: &SharedState, out: &mut Outbox) {
        let identity = shared.config.introduction.identity;
        if !shared.mode().votes || urls_to_store(shared, identity, &shared.config.urls).is_none() {
            return;
        }
        let report = UrlReport::new(
            shared.members.current().cluster,
            identity,
            shared.config.urls.clone(),
        );
        if shared.raft.role() == RoleName::Leader {
            self.urls_received(shared, &report);
        } else if let Some(leader) = shared.leader_address() {
            out.push(Output::Send {
                to: leader.clone(),
                message: PeerMessage::Membership(MembershipMessage::Urls(report)),
            });
        }
    }

    pub(super) fn urls_received(&mut self, shared: &SharedState, report: &UrlReport) {
        if shared.raft.role() == RoleName::Leader
            && report.cluster == shared.members.current().cluster
            && urls_to_store(shared, report.identity, &report.urls).is_some()
        {
            self.changes.urls.insert(report.identity, report.urls.clone());
        }
    }

    /// Proposes the reported URLs.
    pub(super) fn store_urls(&mut self, shared: &mut SharedState, now: Time) {
        if self.changes.urls.is_empty() || !self.may_change(shared) {
            return;
        }
        let mut next = shared.members.member_table().clone();
        for (identity, reported) in std::mem::take(&mut self.changes.urls) {
            if let Some(urls) = urls_to_store(shared, identity, &reported) {
                next.describe(identity, next.id_of(identity), urls);
            }
        }
        if next != *shared.members.member_table() {
            let (members, version) = (shared.members.current().clone(), shared.members.version());
            // After a refusal the members repeat their reports.
            let _ = self.propose_with_member_table(
                shared,
                now,
                (&members, &next, version),
                ChangeChecks::SameMembers,
            );
        }
    }
}

/// The URLs of a member after its report; `None`: nothing changes. Peer URLs that an operator has set are kept.
fn urls_to_store(shared: &SharedState, identity: NodeId, reported: &Urls) -> Option<Urls> {
    let member = shared.members.current().member(raft::NodeId(identity.0))?;
    let stored = shared.members.member_table().urls_of(identity);
    let peer = match stored.peer.is_empty() && urls_contain(&reported.peer, &member.address) {
        true => &reported.peer,
        false => &stored.peer,
    };
    let urls = Urls::new(peer.clone(), reported.client.clone());
    (urls != stored && urls.are_within_limits()).then_some(urls)
}
