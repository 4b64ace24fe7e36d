//! Acts on the state of this node's disk (`state/space.rs`, R104).

use raftkv_raft::internal::{set_may_lead, transfer_to_any};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{RoleName, Term, Time};

use super::RunningNode;
use crate::io::measurement::Measurement;
use crate::state::outbox::Outbox;
use crate::{LogEvent, Output};

/// The part of the state that the node has acted on.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    is_low: bool,
    is_full: bool,
    /// The last term in which it has tried to hand over its leadership at the floor.
    handed_over_in: Option<Term>,
}

impl RunningNode {
    pub(super) fn space_measured(&mut self, now: Time, measurement: Measurement, out: &mut Outbox) {
        let shared = &mut self.shared;
        if !shared.space.is_measured() {
            // The first report has waited for this.
            shared.participation.tell_now();
        }
        shared.space.measured(now, measurement);
        shared.store.set_disk_budget(shared.space.max_memtables_bytes());
        if shared.space.is_low() {
            out.push(Output::HurryWatches(shared.store.revision()));
        }
        let progress = (self.reads.is_caught_up(), self.receiving.is_busy());
        self.former_files.measured(shared, now, progress, out);
    }

    /// Brings the state up to date, and acts on its changes.
    pub(super) fn follow_disk_state(&mut self, now: Time, out: &mut Outbox) {
        let shared = &mut self.shared;
        let (entry, snapshot) = (
            self.appends.lacks_entry(shared),
            self.receiving.lacks_snapshot(shared),
        );
        shared.space.set_lacking(entry, snapshot);
        self.decide_who_may_lead(now);
        let (shared, known) = (&mut self.shared, &mut self.disk_state);
        if known.is_low != shared.space.is_low() {
            known.is_low = shared.space.is_low();
            // Members need the new state soon, for example to choose the next leader.
            shared.participation.tell_now();
            let disk = shared.space.statistics();
            let (free_bytes, reserve_bytes) = (disk.free_bytes.unwrap_or(0), disk.reserve_bytes);
            if known.is_low {
                mark("disk nearly full");
                // Otherwise the warning below names the true cause.
                if shared.space.other_limit().is_none() {
                    out.log_event(LogEvent::SpaceLow {
                        free_bytes,
                        reserve_bytes,
                    });
                }
                self.flushes.release_spare_log(shared, out);
            } else {
                mark("room on the disk again");
                out.log_event(LogEvent::SpaceReturned { free_bytes });
            }
        }
        let was_full = std::mem::replace(&mut known.is_full, shared.space.is_full());
        if known.is_full && !was_full {
            mark("disk full");
            out.push(Output::LogWarning(self.why_full()));
        }
    }

    /// The reason why a full node serves no clients, and the cure.
    pub(super) fn why_full(&self) -> String {
        let shortage = self.receiving.shortage(&self.shared);
        shortage
            .or_else(|| self.shared.space.explanation())
            .unwrap_or_default()
    }

    /// Keeps a node at the floor from leading. Each entry of a leader can expire keys, and would fill the last of its disk.
    /// Without a leader log time stands still, so no lease ends while its renewals cannot be stored.
    ///
    /// A leader first hands over to a normal voter, which spares the clients an election. It proposes nothing meanwhile.
    ///
    /// Nor does the only voter lead while it waits for its peers (R164).
    fn decide_who_may_lead(&mut self, now: Time) {
        let shared = &mut self.shared;
        let is_at_min_free = shared.space.is_at_min_free();
        planted!("leader_stays_at_the_floor" => let is_at_min_free = false);
        if is_at_min_free && shared.raft.role() == RoleName::Leader {
            let term = Some(shared.raft.term());
            if std::mem::replace(&mut self.disk_state.handed_over_in, term) != term {
                transfer_to_any(&mut shared.raft, now, |peer| !self.peers.is_low(now, peer.peer));
            }
            if shared.raft.transfer_target().is_some() {
                return;
            }
        }
        let awaits_peers = !shared.participation.unknown_peers.is_empty();
        planted!("no_campaign_at_first" if now.since(shared.started_at).as_secs() < 3 => let awaits_peers = true);
        set_may_lead(&mut shared.raft, now, !is_at_min_free && !awaits_peers);
    }
}
