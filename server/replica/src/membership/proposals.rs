//! Proposes configurations. Each requested or automatic change passes the checks here.

use raftkv_log::membership::{MemberTable, Membership};
use raftkv_protocol::{ClusterVersion, NodeName};
use raftkv_raft::internal::check_change;
use raftkv_raft::simulation::planted;
use raftkv_raft::{ChangeChecks, ChangeError, Configuration, ConfigurationChange, Time};

use super::Peers;
use crate::state::shared::SharedState;

/// The reason why a configuration has not entered the log.
#[derive(Debug)]
pub(super) enum NotProposed {
    /// Its quorum would need this voter, whose disk hangs or is nearly full (R64).
    BadDisk(NodeName),
    /// The decision depends on this voter, whose report about its disk is missing (R64).
    UnknownDisk(NodeName),
    /// Its quorum has not stored the probe, which these voters lack (R64).
    NotStored(Vec<NodeName>),
    Raft(ChangeError),
}

impl Peers {
    /// Checks that the voters after a change can commit writes (R64).
    fn check_quorum(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        next: &Configuration,
    ) -> Result<(), NotProposed> {
        let wanted = next.without_outgoing();
        if wanted.voters == shared.raft.configuration().voters {
            return Ok(());
        }
        let dependable = self.dependable_voters(shared, now, &wanted)?;
        // A change that Raft refuses needs no probe, and gets a better explanation.
        check_change(&shared.raft, now, next).map_err(NotProposed::Raft)?;
        planted!("voters_changed_without_a_probe" => return Ok(()));
        self.probes.confirm(shared, now, &wanted, &dependable)
    }

    /// Proposes a configuration with the present member table and cluster version.
    pub(super) fn propose_membership(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        membership: &Membership,
        checks: ChangeChecks,
    ) -> Result<(), NotProposed> {
        let (member_table, version) = (shared.members.member_table().clone(), shared.members.version());
        self.propose_with_member_table(shared, now, (membership, &member_table, version), checks)
    }

    /// Proposes a configuration with a member table, which is adapted to the change of the members.
    pub(super) fn propose_with_member_table(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (membership, member_table, version): (&Membership, &MemberTable, ClusterVersion),
        checks: ChangeChecks,
    ) -> Result<(), NotProposed> {
        if checks == ChangeChecks::All {
            self.check_quorum(shared, now, &membership.configuration())?;
        }
        let mut member_table = member_table.following(shared.members.current(), membership);
        // Version 1 has no member table. A leader can have to leave a joint configuration there, before it raises the version.
        if version > ClusterVersion::V1 {
            member_table.note_left_addresses(shared.members.current(), membership);
        }
        assert!(
            version >= shared.members.version(),
            "the cluster version never decreases"
        );
        planted!("configuration_drops_promises" => shared.promises.gathered.clear());
        shared
            .propose_promises(now)
            .map_err(|_| NotProposed::Raft(ChangeError::NotCommittedInTerm))?;
        let stamp = shared.stamp(now);
        let change = ConfigurationChange {
            configuration: membership.configuration(),
            stamp,
            payload: membership.encode_with(&member_table, version),
            checks,
        };
        shared
            .raft
            .propose_change(now, change)
            .map(drop)
            .map_err(NotProposed::Raft)
    }
}
