//! Records that an operator has kept this cluster against one to which it had given way (R111).
//!
//! A deleted file `stopped` alone proves little: the other cluster may still run, or the operator only wants to read the data.
//! So all members must run, at the addresses that they had at the stop, and the released ones for a time in which they would
//! hear a rival. A single node proves nothing.

use raftkv_protocol::internal::{Account, Condition, Decisions};
use raftkv_protocol::{ClusterVersion, Member};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{ChangeChecks, RoleName, Time};

use super::super::ALIVE;
use crate::replica::peers::Peers;
use crate::replica::peers::changes::propose_with_roster;
use crate::replica::shared::core::Core;

impl Peers {
    /// Proposes the record if it is due.
    pub(super) fn record_release(&mut self, core: &mut Core, now: Time) {
        let (members, roster) = (core.members.current(), core.members.roster());
        let version = core.members.version();
        let is_other = |member: &&Member| member.identity != core.config.introduction.identity;
        let others = members.members.iter().filter(is_other);
        let others = Vec::from_iter(others.map(|member| self.statements.account(now, member)));
        let votes = |one: &Option<&Account>| one.is_some_and(|its| its.condition == Condition::Votes);
        let is_whole = others.iter().all(votes) || mutant("release_of_a_part_recorded");
        let released = others.iter().flatten().filter_map(|account| account.released);
        let mut released = Vec::from_iter(released.chain(core.presences.released));
        if released.len() != self.member.released.0 {
            self.member.released = (released.len(), now);
        }
        let has_waited = now.since(self.member.released.1) >= ALIVE || mutant("release_recorded_at_once");
        let Decisions { places, dismissed } = &roster.decisions;
        released.retain(|(rival, at)| dismissed.get(rival) < Some(at) && places.values().max() <= Some(at));
        let may_propose = core.raft.role() == RoleName::Leader && version > ClusterVersion::V1;
        if is_whole && has_waited && may_propose && !others.is_empty() && !released.is_empty() {
            let (members, mut roster) = (members.clone(), roster.clone());
            let (rival, stopped_us) = released[0];
            roster.dismiss(rival, stopped_us);
            // After a refusal, the next announcement repeats it.
            let _ = propose_with_roster(core, now, (&members, &roster, version), ChangeChecks::SameMembers);
        }
    }
}
