//! Records that an operator has kept this cluster against one to which it had given way (R111).
//!
//! A deleted file `stopped` alone proves little: the other cluster may still run, or the operator only wants to read the data.
//! So all members must run, the released ones for a time in which they would hear a rival.
//! A single node must also accept a write.

use raftkv_protocol::internal::{Condition, Release};
use raftkv_protocol::{ClusterVersion, Member};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{ChangeChecks, RoleName, Time};

use super::super::ALIVE;
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::{Warning, WarningKind};

impl Peers {
    /// The releases of running members that are not recorded, and the condition for which the record waits.
    fn releases(&self, core: &Core, now: Time) -> (Vec<Release>, Option<String>) {
        let (members, ours) = (&core.members.current().members, &core.config.introduction);
        let mut others = members.iter().filter(|member| member.identity != ours.identity);
        let account = |member| self.statements.account(now, member);
        let released = others.clone().filter_map(|member| account(member)?.released);
        let mut released = Vec::from_iter(released.chain(core.presences.released));
        let dismissed = &core.members.roster().decisions.dismissed;
        released.retain(|one| dismissed.get(&one.rival) < Some(&one.stopped_us));
        released.retain(|_| core.members.version() > ClusterVersion::V1);
        let is_missing = |one| account(one).is_none_or(|its| its.condition != Condition::Votes);
        let missing = others.find(|one| is_missing(*one) && !mutant("release_of_a_part_recorded"));
        // A single node begins a term at each start.
        let is_unused = members.len() == 1 && self.member.restoring.write_term != core.raft.term();
        let awaited = match missing {
            Some(Member { name, .. }) => Some(format!("all members run: start or remove {name}")),
            None => (is_unused && !mutant("release_of_an_unused_node_recorded"))
                .then(|| "it has accepted a write: write a key".to_owned()),
        };
        (released, awaited)
    }

    pub(super) fn release_warning(&self, core: &Core, now: Time) -> Option<Warning> {
        let (released, awaited) = self.releases(core, now);
        let (Release { rival, .. }, awaited) = released.first().zip(awaited)?;
        let text = format!("cluster {rival} can stop this cluster again until {awaited}");
        Some(WarningKind::OtherCluster.warning(text))
    }

    /// Proposes the record if it is due.
    pub(super) fn record_release(&mut self, core: &mut Core, now: Time) {
        let (released, awaited) = self.releases(core, now);
        if released.len() != self.member.released.0 {
            self.member.released = (released.len(), now);
        }
        let has_waited = now.since(self.member.released.1) >= ALIVE || mutant("release_recorded_at_once");
        let is_due = has_waited && awaited.is_none() && core.raft.role() == RoleName::Leader;
        if let Some(&Release { rival, stopped_us }) = released.first().filter(|_| is_due) {
            let (members, version) = (core.members.current().clone(), core.members.version());
            let mut roster = core.members.roster().clone();
            roster.dismiss(rival, stopped_us.max(core.clock.own_wall_us(now).unwrap_or(0)));
            // After a refusal, the next announcement repeats it.
            let _ =
                self.propose_with_roster(core, now, (&members, &roster, version), ChangeChecks::SameMembers);
        }
    }
}
