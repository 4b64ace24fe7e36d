//! Proposes configurations. Each requested or automatic change passes the checks here.

use raftkv_protocol::{ClusterVersion, NodeName};
use raftkv_raft::simulation::planted;
use raftkv_raft::{ChangeChecks, ChangeError, ConfigurationChange, Time};

use super::Peers;
use crate::membership::{Membership, Roster};
use crate::replica::shared::core::Core;

/// The reason why a configuration has not entered the log.
#[derive(Debug)]
pub(super) enum NotProposed {
    /// Its quorum would need this voter, whose disk hangs or is nearly full (R64).
    BadDisk(NodeName),
    Raft(ChangeError),
}

impl Peers {
    /// Proposes a configuration with the present roster and cluster version.
    pub(super) fn propose_membership(
        &self,
        core: &mut Core,
        now: Time,
        membership: &Membership,
        checks: ChangeChecks,
    ) -> Result<(), NotProposed> {
        let (roster, version) = (core.members.roster().clone(), core.members.version());
        self.propose_with_roster(core, now, (membership, &roster, version), checks)
    }

    /// Proposes a configuration with a roster, which is adapted to the change of the members.
    pub(super) fn propose_with_roster(
        &self,
        core: &mut Core,
        now: Time,
        (membership, roster, version): (&Membership, &Roster, ClusterVersion),
        checks: ChangeChecks,
    ) -> Result<(), NotProposed> {
        if checks == ChangeChecks::All
            && let Some(name) = self.needed_bad_disk(core, now, membership)
        {
            return Err(NotProposed::BadDisk(name));
        }
        let mut roster = roster.following(core.members.current(), membership);
        if let Some(now_us) = core
            .clock
            .own_wall_us(now)
            .filter(|_| version > ClusterVersion::V1)
        {
            roster.date_places(core.members.current(), membership, now_us);
        }
        assert!(
            version >= core.members.version(),
            "the cluster version never decreases"
        );
        planted!("configuration_drops_promises" => core.promises.gathered.clear());
        core.propose_promises(now)
            .map_err(|_| NotProposed::Raft(ChangeError::NotCommittedInTerm))?;
        let stamp = core.stamp(now);
        let change = ConfigurationChange {
            configuration: membership.configuration(),
            stamp,
            payload: membership.encode_with(&roster, version),
            checks,
        };
        core.raft
            .propose_change(now, change)
            .map(drop)
            .map_err(NotProposed::Raft)
    }
}
