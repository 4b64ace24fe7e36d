//! The value from which a replica is made.

use raftkv_log::{Extent, LogDamage};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{RestoreError, Time};
use raftkv_store::history::HistoryStatistics;

use super::{Phase, Replica};
use crate::markers::fence::Fence;
use crate::membership::discovery::member::ignored_flags;
use crate::membership::discovery::new_node::NewNode;
use crate::membership::rejoin::loss::RejoinProgress;
use crate::repair::donor::Donor;
use crate::running::RunningNode;
use crate::settings::ReplicaSettings;
use crate::state::members::may_grow;
use crate::state::outbox::Outbox;
use crate::state::participation::Part;
use crate::state::shared::SharedState;
use crate::state::warnings::Reported;
use crate::{DamageRecord, DataLoss, LogEvent, Origin, Output, Restored};

/// Everything that a replica starts with.
#[derive(Debug)]
pub struct Start {
    /// The settings.
    pub settings: ReplicaSettings,
    /// Log and state; `None` if there is no log yet.
    pub restored: Option<Restored>,
    /// What else the start has found in the data directory.
    pub found: Found,
    /// Source of all randomness, including the id of a new cluster. The server passes a random one.
    pub seed: u64,
    /// The present time.
    pub now: Time,
}

/// The size of the log in a data directory, and traces of restores and damage. The default describes a new directory.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The restore or recovery that has created it.
    pub origin: Option<Origin>,
    /// The damage for which the node starts without its log, or with a new one.
    pub loss: Option<DataLoss>,
    /// The fence that an earlier process has stored.
    pub fence: Option<Fence>,
    /// What it remembers about damage to the state.
    pub damage: DamageRecord,
    /// Whether this process has just partly repaired that state.
    pub is_partly_repaired: bool,
    /// A damaged segment that the start has cut from the log.
    pub discarded_log: Option<LogDamage>,
    /// The cause for which the start has discarded history, and the oldest revision that remains.
    pub discarded_history: Option<(String, Revision)>,
    /// The sizes of the parts of the log.
    pub log_extents: Vec<Extent>,
    /// The history that is in files.
    pub history: Option<HistoryStatistics>,
}

impl Replica {
    /// Makes a replica.
    ///
    /// # Errors
    /// When the restored state is inconsistent or the settings are invalid: the node must not start.
    pub fn new(start: Start) -> Result<Replica, RestoreError> {
        let Start {
            settings,
            restored,
            mut found,
            seed,
            now,
        } = start;
        settings.raft.validate()?;
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut out = Outbox::default();
        let phase = match restored {
            None => {
                let new_node = NewNode::new(&settings, now);
                Phase::NewNode(Box::new(new_node))
            }
            Some(restored) => {
                let mut running = RunningNode::new(settings.clone(), restored, rng.u64(..), now)?;
                running.shared.promises.restart();
                running.log_found(std::mem::take(&mut found.log_extents));
                if let Some(history) = &found.history {
                    running.history_found(history);
                }
                log_restart(&running.shared, &mut out);
                Phase::Running(Box::new(running))
            }
        };
        let mut replica = Replica {
            settings,
            rng,
            phase,
            is_stopping: false,
            opening_until: None,
            wall_origin_us: None,
            early_space: None,
            reported: Reported::default(),
            rejoin: None,
            donor: Donor::default(),
            has_left: false,
            out,
        };
        replica.note_found(now, found);
        let begins = replica.running().map_or(now, RunningNode::listening_until);
        replica.opening_until = Some(begins.after(replica.settings.leader_wait));
        Ok(replica)
    }

    /// Continues from what the start has found.
    fn note_found(&mut self, now: Time, found: Found) {
        match &mut self.phase {
            Phase::NewNode(new_node) => {
                if let Some(loss) = found.loss {
                    new_node.set_loss(loss);
                }
            }
            Phase::Creating { .. } => {}
            Phase::Running(running) => {
                if let Some(loss) = &found.loss {
                    self.rejoin = Some(RejoinProgress::new(&loss.cause));
                }
                if let Some(damage) = &found.discarded_log {
                    running.discarding.log_discarded(damage);
                }
                if let Some((cause, oldest_kept)) = &found.discarded_history {
                    running.discarding.history_discarded(cause, *oldest_kept);
                }
                let cluster = running.shared.members.current().cluster;
                if let Some(fence) = found
                    .fence
                    .filter(|fence| fence.cluster == cluster && !mutant("fence_forgotten_at_restart"))
                {
                    self.out.log_event(LogEvent::SetAside {
                        reason: fence.explanation.clone(),
                    });
                    running.shared.participation.part = Part::Fenced(fence);
                }
                if let Some(origin) = found.origin {
                    running.set_origin(now, origin);
                }
                if let Some(wait) = running.shared.participation.wait_for_peers() {
                    self.out.push(Output::LogWarning(wait));
                }
                if found.damage != DamageRecord::default() {
                    running.restore_damage(found.damage, &mut self.out);
                }
                if found.is_partly_repaired {
                    running.repair.continue_after_partial_repair();
                }
            }
        }
    }
}

/// Logs the flags that the stored members override, and a quarantine: the log of this process does not contain the
/// message of the process that found it.
fn log_restart(shared: &SharedState, out: &mut Outbox) {
    let (ours, stored) = (&shared.config.introduction, shared.members.current());
    let may_grow = may_grow(shared.members.bootstrap_payload().as_ref());
    let ignored_join =
        (!shared.config.join.is_empty() && shared.is_bootstrapped_alone()).then(|| shared.join_flag());
    let log_events = [
        ignored_flags(ours, stored).filter(|_| !may_grow),
        // A log that has not reached the admission needs no command.
        (stored.member(shared.raft.id()).is_none() && stored.was_removed(ours.identity)).then(|| {
            LogEvent::NotAMember {
                cluster: stored.cluster,
                command: stored.command_to_admit(&ours.name),
            }
        }),
        ignored_join.map(|at| LogEvent::JoinIgnored { at }),
    ];
    for log_event in log_events.into_iter().flatten() {
        out.log_event(log_event);
    }
    if let Some(quarantine) = &shared.quarantine {
        mark("quarantined replica started");
        let explanation = quarantine.report();
        out.log_event(LogEvent::Quarantined { explanation });
    }
}
