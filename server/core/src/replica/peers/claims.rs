//! Calls silent members, and stops this node when its cluster gives way to another (`shared/standing/clusters.rs`).
//!
//! ```text
//! member ──Present────► node      ten times a second, because the member at this address is silent
//! member ◄──Introduce── node      the announcement has named another cluster
//! member ──Introduce──► node      now each side has the other's members, and decides
//! ```
//! **A cluster of one without writes rejoins,** like a node with damaged files (`rejoins.rs`), if a majority lists the
//! node. Written data needs the decision of an operator.

use raftkv_protocol::internal::StopCause;
use raftkv_protocol::{Address, Revision};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::standing::clusters::{Ground, is_contested, rival};
use crate::replica::shared::standing::{CALL_INTERVAL, TELL_INTERVAL};

/// The calls to silent members, and the last decision about other clusters.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// Whether a majority of another cluster lists this node.
    is_confirmed: bool,
    /// `None`: no member is silent.
    next_call: Option<Time>,
}

impl Claims {
    pub(super) fn next_call(&self) -> Time {
        self.next_call.unwrap_or(Time::NEVER)
    }
}

impl Peers {
    /// Announces this node to the silent members. So a node that starts in the place of one hears of this cluster
    /// before it founds another.
    pub(super) fn call_silent_members(&mut self, core: &Core, now: Time, out: &mut Outbox) {
        if self.claims.next_call.is_some_and(|next| now < next) {
            return;
        }
        self.claims.next_call = None;
        if core.restoring.is_blocked() {
            // The listed peers of a restored node are not yet its members.
            self.claims.next_call = Some(now.after(CALL_INTERVAL));
            core.introduce_restored(out);
        }
        let ours = &core.config.introduction;
        for member in &core.members.current().members {
            let heard = core.presences.last_heard(member.identity);
            let is_silent = heard.is_none_or(|at| now.since(at) > TELL_INTERVAL + CALL_INTERVAL * 2);
            if is_silent
                && member.identity != ours.identity
                && core.mode().votes
                && let Some(to) = core.address_of(raft::NodeId(member.identity.0))
                && *to != ours.address
            {
                self.claims.next_call = Some(now.after(CALL_INTERVAL));
                core.announce(to, out);
            }
        }
    }

    /// Sends the member list to a node of another cluster, which answers with its own.
    pub(super) fn exchange_lists(&mut self, core: &mut Core, now: Time, with: &Address, out: &mut Outbox) {
        if core.statements.take_turn(now, with) {
            core.introduce(with, out);
        }
    }

    /// Gives way if the statements demand it.
    pub(super) fn judge_claims(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        planted!("second_cluster_of_several_serves_on" if !core.is_bootstrapped_alone() => return);
        let has_given_way = core
            .presences
            .stop()
            .is_some_and(|stop| stop.cause == StopCause::GaveWay);
        let is_open = (has_given_way || core.mode().votes)
            && is_contested(core.members.current().cluster, &core.statements, now);
        let rival = is_open
            .then(|| rival(&core.own_cluster(now), &core.statements, now))
            .flatten();
        self.claims.is_confirmed = rival
            .as_ref()
            .is_some_and(|rival| rival.ground == Ground::Majority);
        // Members pass on only what they hear themselves, so a verdict cannot outlive its evidence by going in a circle.
        let heard = rival.as_ref().filter(|rival| rival.ground != Ground::Fellow);
        core.presences.rival = heard.map(|rival| (rival.cluster, rival.address.clone()));
        if let Some(rival) = rival.filter(|_| !has_given_way) {
            mark("a second cluster gave way");
            core.stop(
                StopCause::GaveWay,
                rival.explanation(&core.config.introduction),
                out,
            );
        }
    }

    /// Returns whether this cluster of one has no data, and has given way to an available cluster.
    pub(in crate::replica) fn is_empty_substitute(&self, core: &Core) -> bool {
        self.claims.is_confirmed
            && core.config.may_repair
            && core.is_bootstrapped_alone()
            && core.applied() == core.raft.last().index
            && (core.store.revision() == Revision(1) || mutant("written_cluster_of_one_given_up"))
    }
}
