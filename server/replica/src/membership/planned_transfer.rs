//! Planned transfers of leadership: at the request of an operator, and before this node is removed or stops.

use raftkv_protocol::{Member, NodeName};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, ChangeChecks, Time};

use super::Peers;
use super::changes::{Look, PendingChange, Stage};
use super::preference::{SUSPENSION, is_preferred};
use crate::state::shared::SharedState;

impl Peers {
    /// Starts a requested transfer.
    pub(super) fn start_transfer(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        change: &mut PendingChange,
        to: Option<&NodeName>,
    ) -> Look {
        let target = match to {
            None => match self.successor(shared, now) {
                Some(successor) => successor,
                None => {
                    return Look::Refused(
                        "no other voter is alive and up to date with this leader".to_owned(),
                    );
                }
            },
            Some(name) => match shared.members.current().named(name) {
                Some(member)
                    if self
                        .forced_transfer
                        .free_space
                        .is_low(now, raft::NodeId(member.identity.0)) =>
                {
                    return Look::Refused(format!(
                        "the disk of {name} is nearly full, so it would reject puts as leader; free disk \
                         space there first"
                    ));
                }
                Some(member) => raft::NodeId(member.identity.0),
                None => return Look::Refused(format!("no member is named {name}")),
            },
        };
        if !self.suspend_preference(shared, now, change, target) {
            return Look::Waits;
        }
        match shared.raft.transfer(now, target) {
            Ok(()) => {
                change.stage = Stage::HandingOver;
                Look::Waits
            }
            Err(raft::TransferError::LeadsAlready { .. }) => Look::Done,
            Err(raft::TransferError::NotAVoter { .. }) => {
                let name = to.map_or_else(String::new, ToString::to_string);
                Look::Refused(format!(
                    "{name} is not a voter, so it can not lead; promote it first"
                ))
            }
            Err(raft::TransferError::UnderWay { .. } | raft::TransferError::NotLeader { .. }) => Look::Waits,
        }
    }

    /// Stores that the preference must not undo a transfer to `target`. Returns whether that is done or needless.
    fn suspend_preference(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        change: &PendingChange,
        target: raft::NodeId,
    ) -> bool {
        let (members, preference) = (
            shared.members.current(),
            &shared.members.member_table().preference,
        );
        let is_other = |member: &Member| member.voter && !preference.names.contains(&member.name);
        let until_us = shared.log_time_now_us(now) + SUSPENSION.as_micros() as u64;
        // A suspension counts if it has begun about when the request arrived, or later.
        let waited_us = now.since(change.since).as_micros() as u64 + 1_000_000;
        if preference.names.is_empty() || !members.member(target).is_some_and(is_other) {
            return true;
        }
        if preference.from_us + waited_us >= until_us {
            return shared.members.is_unchanged_after(shared.raft.commit());
        }
        if self.may_change(shared) {
            let (members, mut member_table) = (members.clone(), shared.members.member_table().clone());
            member_table.preference.from_us = until_us;
            // After a refusal the next look repeats it.
            let _ = self.propose_with_member_table(
                shared,
                now,
                (&members, &member_table, shared.members.version()),
                ChangeChecks::SameMembers,
            );
        }
        false
    }

    /// Transfers leadership before this node is removed; the next leader then removes it.
    pub(super) fn leave_by_handing_over(&mut self, shared: &mut SharedState, now: Time) -> Look {
        let voters = shared.raft.configuration().voters.len();
        if voters == 1 {
            return Look::Refused("it is the only voter: removing it would leave no cluster".to_owned());
        }
        // Without a successor the removal waits: one may be catching up.
        if let Some(successor) = self.successor(shared, now)
            && shared.raft.transfer(now, successor).is_ok()
        {
            mark("leader hands over before it is removed");
        }
        Look::Waits
    }

    /// Transfers leadership before this node stops, so that the others need not time out first. Repeated
    /// until another node leads.
    pub(crate) fn hand_over(&mut self, shared: &mut SharedState, now: Time) {
        if let Some(successor) = self.successor(shared, now) {
            // A transfer that is in progress already serves the same purpose, whatever its target.
            let _ = shared.raft.transfer(now, successor);
        }
    }

    /// The best next leader, preferably one with disk space, no stuck work and a majority in reach, and of those a preferred one.
    pub(super) fn successor(&self, shared: &SharedState, now: Time) -> Option<raft::NodeId> {
        let fit = |is_wanted: &dyn Fn(raft::NodeId) -> bool| {
            shared.raft.best_successor_of(now, |peer| {
                self.forced_transfer.is_fit(now, peer.peer)
                    && self.reaches_a_quorum(shared, now, peer.peer)
                    && is_wanted(peer.peer)
            })
        };
        let preferred = fit(&|node| is_preferred(shared, now, node));
        preferred
            .or_else(|| fit(&|_| true))
            .or_else(|| shared.raft.best_successor(now))
    }
}
