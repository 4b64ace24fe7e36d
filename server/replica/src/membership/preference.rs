//! Moves the leadership to a preferred member (R149).
//!
//! A preferred voter offers itself to a leader that is not preferred, and says for how long it has been able to lead. Each
//! node counts the *setbacks* of such a member: its terms that ended with a leader that is not preferred, and failed transfers.
//! With more of them, the member must have been able for longer. A transfer by hand suspends the preference, and a new
//! `kvctl member prefer` ends both the suspension and the setbacks.

use std::time::Duration;

use raftkv_protocol::{NodeId, NodeMessage, NodeName};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, RoleName, Time};

use super::Peers;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Time for which a member must have been able to lead, by the number of its setbacks.
const PROBATIONS: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(3),
    Duration::from_secs(60),
    Duration::from_secs(600),
];

/// Time for which a setback counts.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// Time for which a transfer by hand is respected.
pub(super) const SUSPENSION: Duration = Duration::from_secs(600);

/// Interval between offers. Each counts for two intervals.
const OFFER_INTERVAL: Duration = Duration::from_millis(500);

// Otherwise a member that fails in each of its terms would be forgiven during its probation.
const _: () =
    assert!(REMEMBERED.as_secs() > PROBATIONS.len() as u64 * PROBATIONS[PROBATIONS.len() - 1].as_secs());

#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The time since which this node could lead.
    able_since: Option<Time>,
    next_offer: Time,
    /// The member whose offer this leader has accepted, and the time of that.
    accepted: Option<(raft::NodeId, Time)>,
    /// The preferred member that has led last, or was asked to.
    chosen: Option<NodeName>,
    /// Oldest first.
    setbacks: Vec<(NodeName, Time)>,
    /// The start of the preference to which they belong.
    from_us: u64,
}

/// Returns whether a member is a voter that the preference names, and that applies at present.
pub(super) fn is_preferred(shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
    let preference = &shared.members.member_table().preference;
    let member = shared.members.current().member(node);
    member.is_some_and(|member| preference.names.contains(&member.name))
        && shared.raft.configuration().voters.contains(&node)
        && (shared.log_time_now_us(now) >= preference.from_us || mutant("transfer_by_hand_undone"))
}

fn name_of(shared: &SharedState, node: raft::NodeId) -> Option<NodeName> {
    Some(shared.members.current().member(node)?.name.clone())
}

impl Offers {
    /// Follows the leaders.
    fn count_setbacks(&mut self, shared: &SharedState, now: Time, leader: raft::NodeId) {
        let from_us = shared.members.member_table().preference.from_us;
        if std::mem::replace(&mut self.from_us, from_us) != from_us {
            (self.chosen, self.setbacks) = (None, Vec::new());
        }
        if is_preferred(shared, now, leader) {
            self.chosen = name_of(shared, leader);
        } else if let Some(name) = self.chosen.take_if(|_| shared.raft.transfer_target().is_none()) {
            // A switch of the voters is no failure.
            let is_voter = shared
                .members
                .current()
                .named(&name)
                .is_some_and(|member| member.voter);
            self.setbacks.retain(|(_, at)| now.since(*at) < REMEMBERED);
            self.setbacks
                .extend((is_voter && !mutant("failing_member_preferred_at_once")).then_some((name, now)));
        }
    }

    fn has_passed_probation(&self, now: Time, name: &NodeName, able: Duration) -> bool {
        let own = self
            .setbacks
            .iter()
            .filter(|(of, at)| of == name && now.since(*at) < REMEMBERED);
        let (count, able) = own.fold((0, able), |(count, able), (_, at)| {
            (count + 1, able.min(now.since(*at)))
        });
        able >= PROBATIONS[usize::min(count, PROBATIONS.len() - 1)]
    }
}

impl Peers {
    /// Offers this node, or hands over to a member that has offered itself. `is_ready`: this node has caught up, and does not
    /// stop. Returns whether consensus may have work now. It needs no deadline, because a node is polled every other heartbeat.
    pub(crate) fn follow_preference(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        is_ready: bool,
        out: &mut Outbox,
    ) -> bool {
        if shared.members.member_table().preference.names.is_empty() {
            self.offers.able_since = None;
            return false;
        }
        let leader = shared.raft.leader();
        let is_able = is_ready
            && leader.is_some()
            && shared.mode().outage.is_none()
            && !shared.space.is_low()
            && shared.waits.stuck(now).is_none();
        let offers = &mut self.offers;
        offers.able_since = is_able.then(|| offers.able_since.unwrap_or(now));
        let Some(leader) = leader else { return false };
        offers.count_setbacks(shared, now, leader);
        if is_preferred(shared, now, leader) {
            return false;
        }
        if leader == shared.raft.id() {
            self.hand_over_to_preferred(shared, now);
            return self.offers.accepted.is_some() || shared.raft.transfer_target().is_some();
        }
        if now >= offers.next_offer
            && is_preferred(shared, now, shared.raft.id())
            && let Some((since, to)) = offers.able_since.zip(shared.leader_address())
        {
            offers.next_offer = now.after(OFFER_INTERVAL);
            let (identity, able_ms) = (
                shared.config.introduction.identity,
                now.since(since).as_millis() as u64,
            );
            out.send(to, NodeMessage::Offer { identity, able_ms });
        }
        false
    }

    pub(crate) fn offer_received(&mut self, shared: &SharedState, now: Time, identity: NodeId, able_ms: u64) {
        let (node, able) = (raft::NodeId(identity.0), Duration::from_millis(able_ms));
        if shared.raft.role() == RoleName::Leader
            && name_of(shared, node).is_some_and(|name| self.offers.has_passed_probation(now, &name, able))
        {
            self.offers.accepted = Some((node, now));
        }
    }

    fn hand_over_to_preferred(&mut self, shared: &mut SharedState, now: Time) {
        self.offers
            .accepted
            .take_if(|(_, at)| now.since(*at) >= 2 * OFFER_INTERVAL);
        if let Some((node, _)) = self.offers.accepted
            && is_preferred(shared, now, node)
            && shared.raft.transfer_target().is_none()
            && self.may_change(shared)
            && shared.raft.is_caught_up(now, node)
            && self.hears_working_quorum(shared, now, node)
            && self.forced_transfer.can_win(shared, now, node)
            && shared.raft.transfer(now, node).is_ok()
        {
            mark("leader hands over to a preferred member");
            (self.offers.accepted, self.offers.chosen) = (None, name_of(shared, node));
        }
    }
}
