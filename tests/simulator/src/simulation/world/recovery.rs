//! Recovery by operators: a majority is lost permanently, and a new cluster is made from the data of one
//! machine.
//!
//! All machines fail at once. One directory is recovered by the code of `server recover`. The others get
//! empty disks and are configured to join. Some of them first return with their old data, and run as members
//! of the old cluster until their disks are replaced, too. They receive no requests, but their earlier
//! messages are still in transit, and they must not mix with the new cluster. Clients start again from
//! nothing, because the answers they received, and their leases and sessions, may be lost.

use std::error::Error;

use bytes::Bytes;
use raftkv_core::life::Purpose;
use raftkv_core::recovery::{self, BegunAnew, RecoveryError, StateFiles, Successor, configuration_at};
use raftkv_core::store::base::Base;
use raftkv_core::store::flush_metadata_in;
use raftkv_protocol::ClusterId;
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, EntryId, Index, Term};

use super::machine::identity;
use super::upgrades::stored_version;
use super::{Happening, Micros, World};
use crate::simulation::observer::Recovery;
use crate::simulation::random::{Stream, seed_of};
use crate::simulation::schedule::{NodeSet, Remains};
use crate::simulation::trace::Traced;

/// Delay until the recovered node, and the nodes that join it, are started.
const REFIT_US: Micros = 20_000;

impl World {
    /// Recovers the directory of this machine, if its data is intact. The machines in `left_out` return
    /// for a while.
    pub(super) fn recover(&mut self, node: usize, left_out: NodeSet, for_us: Micros) {
        let is_good = self.machines.get(node).is_some_and(|machine| {
            !machine.is_rotten
                && !machine.is_given_up
                && !machine.is_moving
                && !machine.is_left_out
                && machine.quarantined_in.is_none()
        });
        if !is_good || self.was_recovered {
            return;
        }
        // A directory that holds only the bootstrap entry contains nothing to recover. That refusal has its
        // own test.
        if self.observer.durable_entries(self.machines[node].identity.0) < 2 {
            return;
        }
        for slot in 0..self.machines.len() {
            self.kill(slot, Remains::Synced, 0);
        }
        if !self.holds_a_member(node) {
            return;
        }
        self.was_recovered = true;
        self.queue.retain(outlives_recovery);
        self.clients.begin_anew();
        self.tenants.begin_anew();
        self.watchers.begin_anew(&self.scenario.plan);
        self.begin_watchers();
        self.begin_backups();
        self.begin_jobs();
        self.begin_operators_anew();
        // The command names a lack of space, and the operator frees some.
        self.machines[node].make_room();
        if let Err(refusal) = self.recover_directory(node) {
            let what = format!("an intact directory was not recovered: {refusal}");
            return self.observer.violate("I27", Some(node), what);
        }
        self.start_later(node);
        for slot in (0..self.machines.len()).filter(|&slot| slot != node) {
            let machine = &mut self.machines[slot];
            machine.is_left_out =
                left_out.contains(slot) && !machine.is_rotten && machine.quarantined_in.is_none();
            if machine.is_left_out {
                self.start_later(slot);
                self.queue
                    .push(self.now + for_us, Happening::LeftOutEnds { slot });
            } else {
                self.join_on_empty_disk(slot);
            }
        }
    }

    /// Returns whether the directory holds a configuration in which its node is a member. The directory of a
    /// removed node is refused, and all machines continue as before.
    fn holds_a_member(&mut self, node: usize) -> bool {
        let machine = &mut self.machines[node];
        machine.crash_in_disk = None;
        machine.crash_in_flush = None;
        machine.disk.heal();
        machine.base.heal();
        let opened = self.open_directory(node, Purpose::Repair);
        let (restored, machine) = (
            opened.ok().and_then(|opened| opened.restored),
            &self.machines[node],
        );
        restored.is_none_or(|restored| recovery::is_of_a_member(&restored, &machine.name) != Ok(false))
    }

    /// Returns whether a recovery took place.
    pub(crate) fn was_recovered(&self) -> bool {
        self.was_recovered
    }

    fn recover_directory(&mut self, node: usize) -> Result<(), Box<dyn Error>> {
        let opened = self.open_directory(node, Purpose::Repair)?;
        let config = self.log_config();
        let plan = &self.scenario.plan;
        let machine = &mut self.machines[node];
        machine.wipes += 1;
        let successor = Successor {
            cluster: ClusterId(seed_of(plan.seed, Stream::Identity, u64::MAX) | 1),
            identity: identity(plan, node, machine.wipes),
        };
        let (restored, log, history) = (opened.restored, opened.log, opened.history);
        self.observer.started(node, restored.as_ref(), false);
        let (Some(restored), Some(log)) = (restored, log) else {
            return Err(RecoveryError::Nothing.into());
        };
        let files = StateFiles {
            base: &machine.base,
            history: &history,
            store: plan.store.config(),
        };
        let history_from = history.view().first_event().0 - 1;
        let version = stored_version(&restored);
        recovery::fold_log_into_base(&log.reader(), restored, &files)?;
        drop(log);
        let state = (&machine.base, &history);
        let begun = recovery::begin_anew((&machine.disk, config), state, &machine.name, successor)?;
        machine.identity = begun.membership.members[0].identity;
        machine.joins = None;
        machine.is_recovered = true;
        machine.known_members = None;
        // The roster follows the members, which must have the version of the directory.
        let stored = flush_metadata_in(&machine.base.view()?)?.and_then(|flushed| flushed.bootstrap);
        let members = begun.membership.encode_at(version);
        let payload = stored.map(|entry| entry.payload);
        let payload = payload.filter(|payload| payload.starts_with(&members));
        self.tell_recovered(node, &begun, &payload.unwrap_or(members), history_from);
        Ok(())
    }

    fn tell_recovered(&mut self, node: usize, begun: &BegunAnew, payload: &Bytes, history_from: u64) {
        let bootstrap = EntryId {
            term: Term(1),
            index: Index::FIRST,
        };
        let first = EntryId {
            term: begun.base.term.next(),
            index: begun.base.index.next(),
        };
        let words = [begun.base.index.get(), begun.revision.0];
        self.trace.note(self.now, Some(node), Traced::Recover, words, || {
            format!("{begun:?}")
        });
        let entry_at = |id| Entry {
            payload: payload.clone(),
            ..configuration_at(id, &begun.membership)
        };
        let recovery = Recovery {
            identity: self.machines[node].identity.0,
            base: begun.base,
            revision: begun.revision.0,
            names_from: begun.names_from,
            history_from,
            bootstrap: &entry_at(bootstrap),
            configuration: &entry_at(first),
        };
        self.observer.recovered(node, &recovery);
        // Watches continue from slightly below the revision gap.
        let leap = recovery::leap_into(begun.membership.cluster);
        let before = begun.revision.0.saturating_sub(leap + 3);
        self.watchers.go_on_from(before.max(2));
    }

    fn start_later(&mut self, slot: usize) {
        let machine = &mut self.machines[slot];
        machine.is_given_up = false;
        let after = machine.life;
        self.queue
            .push(self.now + REFIT_US, Happening::Start { slot, after });
    }

    fn join_on_empty_disk(&mut self, slot: usize) {
        self.machines[slot].replace_disk(&self.scenario.plan);
        self.machines[slot].joins = self.new_home(slot);
        self.start_later(slot);
    }

    /// Returns the slot at which a machine of the old cluster can join the new one.
    pub(super) fn new_home(&self, slot: usize) -> Option<usize> {
        let recovered = self.machines.iter().position(|machine| machine.is_recovered);
        // The recovered machine may have received another disk since then.
        let is_of_the_new_cluster = |other: &usize| *other != slot && !self.machines[*other].is_left_out;
        recovered.or_else(|| (0..self.machines.len()).find(is_of_the_new_cluster))
    }

    /// Ends the process of a machine that was left out of the recovery, and replaces its disk.
    pub(super) fn left_out_ends(&mut self, slot: usize) {
        let machine = &self.machines[slot];
        if !machine.is_left_out || self.settling.is_some() {
            return;
        }
        if machine.process.is_some() {
            mark("operators: a node that a recovery left out ran beside the new cluster");
        }
        self.kill(slot, Remains::Synced, REFIT_US);
        self.join_on_empty_disk(slot);
    }
}

/// Returns whether an event survives a recovery. Faults and network messages do; events for or from a process
/// do not.
fn outlives_recovery(happening: &Happening) -> bool {
    match happening {
        Happening::Step(_)
        | Happening::StepEnds(_)
        | Happening::Strike { .. }
        | Happening::Message { .. }
        | Happening::LagGoesMute { .. }
        | Happening::LagEnds { .. }
        | Happening::StallEnds { .. }
        | Happening::ClockIsTrue { .. }
        | Happening::Accuse { .. }
        | Happening::Pose
        | Happening::Visit(_)
        | Happening::Flood
        | Happening::Upgrade
        | Happening::SweepBegins
        | Happening::SweepEnds
        | Happening::Settle
        | Happening::CheckRest => true,
        Happening::Poll(_)
        | Happening::Timer(_)
        | Happening::Late(..)
        | Happening::Reset { .. }
        | Happening::Synced(_)
        | Happening::MarkDue(_)
        | Happening::Read(..)
        | Happening::Store(..)
        | Happening::MakeLog(..)
        | Happening::Start { .. }
        | Happening::Forwarded(_)
        | Happening::ForwardEnds { .. }
        | Happening::Request { .. }
        | Happening::Cancel { .. }
        | Happening::Reply { .. }
        | Happening::ClientTimeout { .. }
        | Happening::ClientRetry { .. }
        | Happening::LeftOutEnds { .. }
        | Happening::Rot { .. }
        | Happening::Watch(_)
        | Happening::Tenant(_)
        | Happening::Job(_)
        | Happening::Backup(_) => false,
    }
}
