//! Acts on the state of this node's disk (`shared/space.rs`, R104).

use raftkv_raft::internal::{set_may_lead, transfer_to_any};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{RoleName, Term, Time};

use super::Formed;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::space::Measurement;
use crate::replica::{LogEvent, Output};

/// The part of the state that the node has acted on.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    is_low: bool,
    is_full: bool,
    /// The last term in which it has tried to hand over its leadership at the floor.
    handed_over_in: Option<Term>,
}

impl Formed {
    pub(super) fn space_measured(&mut self, now: Time, measurement: Measurement, out: &mut Outbox) {
        let core = &mut self.core;
        if !core.space.is_measured() {
            // The first report has waited for this.
            core.presences.tell_now();
        }
        core.space.measured(now, measurement);
        core.store.set_disk_budget(core.space.most_memtables_bytes());
        if core.space.is_low() {
            out.push(Output::HurryWatches(core.store.revision()));
        }
        let progress = (self.reads.is_caught_up(), self.receiving.is_busy());
        self.former_files.measured(core, now, progress, out);
    }

    /// Brings the state up to date, and acts on its changes.
    pub(super) fn follow_disk_state(&mut self, now: Time, out: &mut Outbox) {
        let core = &mut self.core;
        let (entry, snapshot) = (
            self.appends.lacks_entry(core),
            self.receiving.lacks_snapshot(core),
        );
        core.space.set_lacking(entry, snapshot);
        self.decide_who_may_lead(now);
        let (core, known) = (&mut self.core, &mut self.disk_state);
        if known.is_low != core.space.is_low() {
            known.is_low = core.space.is_low();
            // Members need the new state soon, for example to choose the next leader.
            core.presences.tell_now();
            let disk = core.space.statistics();
            let (free_bytes, reserve_bytes) = (disk.free_bytes.unwrap_or(0), disk.reserve_bytes);
            if known.is_low {
                mark("disk nearly full");
                // Otherwise the warning below names the true cause.
                if core.space.other_limit().is_none() {
                    out.log_event(LogEvent::SpaceLow {
                        free_bytes,
                        reserve_bytes,
                    });
                }
                self.flushes.release_spare_log(core, out);
            } else {
                mark("room on the disk again");
                out.log_event(LogEvent::SpaceReturned { free_bytes });
            }
        }
        let was_full = std::mem::replace(&mut known.is_full, core.space.is_full());
        if known.is_full && !was_full {
            mark("disk full");
            out.push(Output::LogWarning(self.why_full()));
        }
    }

    /// The reason why a full node serves no clients, and the cure.
    pub(super) fn why_full(&self) -> String {
        let shortage = self.receiving.shortage(&self.core);
        shortage
            .or_else(|| self.core.space.explanation())
            .unwrap_or_default()
    }

    /// Keeps a node at the floor from leading. Each entry of a leader can expire keys, and would fill the last of its disk.
    /// Without a leader log time stands still, so no lease ends while its renewals cannot be stored.
    ///
    /// A leader first hands over to a normal voter, which spares the clients an election. It proposes nothing meanwhile.
    ///
    /// Nor does the only voter lead while it waits for its peers (R164).
    fn decide_who_may_lead(&mut self, now: Time) {
        let core = &mut self.core;
        let is_at_floor = core.space.is_at_floor();
        planted!("leader_stays_at_the_floor" => let is_at_floor = false);
        if is_at_floor && core.raft.role() == RoleName::Leader {
            let term = Some(core.raft.term());
            if std::mem::replace(&mut self.disk_state.handed_over_in, term) != term {
                transfer_to_any(&mut core.raft, now, |peer| !self.peers.is_low(now, peer.peer));
            }
            if core.raft.transfer_target().is_some() {
                return;
            }
        }
        let awaits_peers = !core.presences.unknown_peers.is_empty();
        planted!("no_campaign_at_first" if now.since(core.started_at).as_secs() < 3 => let awaits_peers = true);
        set_may_lead(&mut core.raft, now, !is_at_floor && !awaits_peers);
    }
}
