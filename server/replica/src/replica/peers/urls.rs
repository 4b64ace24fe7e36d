//! Stores the URLs with which the members were started. A member reports them to the leader until its own log
//! shows them, so a lost or late report is corrected.

use raftkv_protocol::{MembershipMessage, NodeId, PeerMessage, UrlReport, Urls, urls_contain};
use raftkv_raft::{self as raft, ChangeChecks, RoleName, Time};

use super::Peers;
use crate::replica::Output;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;

impl Peers {
    /// Reports this node's URLs if the stored ones differ.
    pub(super) fn report_urls(&mut self, core: &Core, out: &mut Outbox) {
        let identity = core.config.introduction.identity;
        if !core.mode().votes || urls_to_store(core, identity, &core.config.urls).is_none() {
            return;
        }
        let report = UrlReport::new(core.members.current().cluster, identity, core.config.urls.clone());
        if core.raft.role() == RoleName::Leader {
            self.urls_received(core, &report);
        } else if let Some(leader) = core.leader_address() {
            out.push(Output::Send {
                to: leader.clone(),
                message: PeerMessage::Membership(MembershipMessage::Urls(report)),
            });
        }
    }

    pub(super) fn urls_received(&mut self, core: &Core, report: &UrlReport) {
        if core.raft.role() == RoleName::Leader
            && report.cluster == core.members.current().cluster
            && urls_to_store(core, report.identity, &report.urls).is_some()
        {
            self.changes.urls.insert(report.identity, report.urls.clone());
        }
    }

    /// Proposes the reported URLs.
    pub(super) fn store_urls(&mut self, core: &mut Core, now: Time) {
        if self.changes.urls.is_empty() || !self.may_change(core) {
            return;
        }
        let mut next = core.members.roster().clone();
        for (identity, reported) in std::mem::take(&mut self.changes.urls) {
            if let Some(urls) = urls_to_store(core, identity, &reported) {
                next.describe(identity, next.id_of(identity), urls);
            }
        }
        if next != *core.members.roster() {
            let (members, version) = (core.members.current().clone(), core.members.version());
            // After a refusal the members repeat their reports.
            let _ =
                self.propose_with_roster(core, now, (&members, &next, version), ChangeChecks::SameMembers);
        }
    }
}

/// The URLs of a member after its report; `None`: nothing changes. Peer URLs that an operator has set are kept.
fn urls_to_store(core: &Core, identity: NodeId, reported: &Urls) -> Option<Urls> {
    let member = core.members.current().member(raft::NodeId(identity.0))?;
    let stored = core.members.roster().urls_of(identity);
    let peer = match stored.peer.is_empty() && urls_contain(&reported.peer, &member.address) {
        true => &reported.peer,
        false => &stored.peer,
    };
    let urls = Urls::new(peer.clone(), reported.client.clone());
    (urls != stored && urls.are_within_limits()).then_some(urls)
}
