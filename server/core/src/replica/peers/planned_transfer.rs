//! Planned transfers of leadership: at the request of an operator, and before this node is removed or stops.

use raftkv_protocol::NodeName;
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, Time};

use super::Peers;
use super::changes::{Look, PendingChange, Stage};
use crate::replica::shared::core::Core;

impl Peers {
    /// Starts a requested transfer.
    pub(super) fn start_transfer(
        &mut self,
        core: &mut Core,
        now: Time,
        change: &mut PendingChange,
        to: Option<&NodeName>,
    ) -> Look {
        let target = match to {
            None => match self.successor(core, now) {
                Some(successor) => successor,
                None => {
                    return Look::Refused(
                        "no other voter is alive and up to date with this leader".to_owned(),
                    );
                }
            },
            Some(name) => match core.members.current().named(name) {
                Some(member) if self.relief.rooms.is_low(now, raft::NodeId(member.identity.0)) => {
                    return Look::Refused(format!(
                        "the disk of {name} is nearly full, so it would reject puts as leader; free disk \
                         space there first"
                    ));
                }
                Some(member) => raft::NodeId(member.identity.0),
                None => return Look::Refused(format!("no member is named {name}")),
            },
        };
        match core.raft.transfer(now, target) {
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

    /// Transfers leadership before this node is removed; the next leader then removes it.
    pub(super) fn leave_by_handing_over(&mut self, core: &mut Core, now: Time) -> Look {
        let voters = core.raft.configuration().voters.len();
        if voters == 1 {
            return Look::Refused("it is the only voter: removing it would leave no cluster".to_owned());
        }
        // Without a successor the removal waits: one may be catching up.
        if let Some(successor) = self.successor(core, now)
            && core.raft.transfer(now, successor).is_ok()
        {
            mark("leader hands over before it is removed");
        }
        Look::Waits
    }

    /// Transfers leadership before this node stops, so that the others need not time out first. Repeated
    /// until another node leads.
    pub(in crate::replica) fn hand_over(&mut self, core: &mut Core, now: Time) {
        if let Some(successor) = self.successor(core, now) {
            // A transfer that is in progress already serves the same purpose, whatever its target.
            let _ = core.raft.transfer(now, successor);
        }
    }

    /// The best next leader, preferably one with enough disk space and no stuck work.
    fn successor(&self, core: &Core, now: Time) -> Option<raft::NodeId> {
        let fit = core
            .raft
            .best_successor_of(now, |peer| self.relief.is_fit(now, peer.peer));
        fit.or_else(|| core.raft.best_successor(now))
    }
}
