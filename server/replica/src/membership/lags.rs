//! The lag of learners: the age beyond which one has every acknowledged write (R150).
//!
//! The leader compares the progress of each learner with its own commit index as of its last read index; without one, it
//! may be deposed. A learner has a bound of its own, from the read index for which it asks each second.
//! So each site has a figure while it cannot hear the other, and neither needs the other's clock.

use std::collections::BTreeMap;

use raftkv_protocol::Sites;
use raftkv_raft::simulation::{mutant, planted};
use raftkv_raft::{self as raft, Index, Time};

use super::Peers;
use crate::state::shared::SharedState;

/// The progress of a learner, as its leader measures it.
#[derive(Debug)]
pub(super) struct Lag {
    /// The latest time as of which it has all committed entries.
    whole_at: Option<Time>,
    /// A commit index that it has not reached, and its time.
    goal: (Index, Time),
}

pub(super) type Lags = BTreeMap<raft::NodeId, Lag>;

impl Peers {
    /// Follows the learners, if this node leads. The bounds hold for ever, so they outlast its term.
    pub(super) fn follow_lags(&mut self, shared: &SharedState, now: Time) {
        let (learners, commit) = (&shared.raft.configuration().learners, shared.raft.commit());
        self.lags.retain(|node, _| learners.contains(node));
        let confirmed = shared.fresh_as_of.filter(|confirmed| *confirmed <= now);
        planted!("deposed_leader_reports_no_lag" => let confirmed = Some(now));
        let Some(as_of) = confirmed.filter(|_| shared.raft.has_committed_in_term()) else {
            return;
        };
        for progress in learners
            .iter()
            .filter_map(|learner| shared.raft.progress(*learner))
        {
            let goal = (commit, as_of);
            let lag = self
                .lags
                .entry(progress.peer)
                .or_insert(Lag { whole_at: None, goal });
            if progress.matched >= Some(commit) || mutant("silent_learner_has_no_lag") {
                (lag.whole_at, lag.goal) = (Some(as_of), goal);
            } else if progress.matched >= Some(lag.goal.0) {
                (lag.whole_at, lag.goal) = (Some(lag.goal.1), goal);
            }
        }
    }

    pub(crate) fn sites(&self, shared: &SharedState, now: Time) -> Sites {
        let members = shared.members.current();
        // The new voters of a switch are a standby until it is complete.
        let is_new = |identity| {
            members
                .outgoing
                .as_ref()
                .is_some_and(|voters| !voters.contains(identity))
        };
        let learners = members
            .members
            .iter()
            .filter(|member| !member.voter || is_new(&member.identity));
        let lags = learners.filter_map(|member| {
            let node = raft::NodeId(member.identity.0);
            let whole_at = match node == shared.raft.id() && shared.raft.leader() != Some(node) {
                true => shared.fresh_as_of,
                false => shared
                    .raft
                    .progress(node)
                    .map(|_| self.lags.get(&node)?.whole_at)?,
            };
            Some((
                member.name.clone(),
                whole_at.map(|at| now.since(at).as_micros().div_ceil(1000) as u64),
            ))
        });
        let preference = &shared.members.member_table().preference;
        Sites {
            preferred: preference.names.clone(),
            suspended_ms: preference.from_us.saturating_sub(shared.log_time_now_us(now)) / 1000,
            lags_ms: lags.collect(),
        }
    }
}
