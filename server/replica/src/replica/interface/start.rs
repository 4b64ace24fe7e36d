//! The value from which a replica is made.

use raftkv_protocol::Revision;
use raftkv_raft::{RestoreError, Time};

use super::{Phase, Replica};
use crate::log::{Extent, LogDamage};
use crate::replica::formed::Formed;
use crate::replica::peers::standing::loss::RejoinProgress;
use crate::replica::peers::standing::member::ignored_flags;
use crate::replica::peers::standing::newcomer::Newcomer;
use crate::replica::repair::donor::Donor;
use crate::replica::shared::core::Core;
use crate::replica::shared::members::may_grow;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::Part;
use crate::replica::shared::warnings::Reported;
use crate::replica::types::config::ReplicaSettings;
use crate::replica::types::fence::Fence;
use crate::replica::{DamageRecord, DataLoss, LogEvent, Origin, Output, Restored};
use crate::store::history::HistoryStatistics;
use raftkv_raft::simulation::{mark, mutant};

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
    /// Whether this process has just mended that state.
    pub is_mended: bool,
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
                let newcomer = Newcomer::new(&settings, now);
                Phase::Newcomer(Box::new(newcomer))
            }
            Some(restored) => {
                let mut formed = Formed::new(settings.clone(), restored, rng.u64(..), now)?;
                formed.core.promises.restart();
                formed.log_found(std::mem::take(&mut found.log_extents));
                if let Some(history) = &found.history {
                    formed.history_found(history);
                }
                log_restart(&formed.core, &mut out);
                Phase::Formed(Box::new(formed))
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
        let begins = replica.formed().map_or(now, Formed::listening_until);
        replica.opening_until = Some(begins.after(replica.settings.leader_wait));
        Ok(replica)
    }

    /// Continues from what the start has found.
    fn note_found(&mut self, now: Time, found: Found) {
        match &mut self.phase {
            Phase::Newcomer(newcomer) => {
                if let Some(loss) = found.loss {
                    newcomer.set_loss(loss);
                }
            }
            Phase::Creating { .. } => {}
            Phase::Formed(formed) => {
                if let Some(loss) = &found.loss {
                    self.rejoin = Some(RejoinProgress::new(&loss.cause));
                }
                if let Some(damage) = &found.discarded_log {
                    formed.discarding.log_discarded(damage);
                }
                if let Some((cause, oldest_kept)) = &found.discarded_history {
                    formed.discarding.history_discarded(cause, *oldest_kept);
                }
                let cluster = formed.core.members.current().cluster;
                if let Some(fence) = found
                    .fence
                    .filter(|fence| fence.cluster == cluster && !mutant("fence_forgotten_at_restart"))
                {
                    self.out.log_event(LogEvent::SetAside {
                        reason: fence.explanation.clone(),
                    });
                    formed.core.presences.part = Part::Fenced(fence);
                }
                if let Some(origin) = found.origin {
                    formed.set_origin(now, origin);
                }
                if let Some(wait) = formed.core.presences.wait_for_peers() {
                    self.out.push(Output::LogWarning(wait));
                }
                if found.damage != DamageRecord::default() {
                    formed.restore_damage(found.damage, &mut self.out);
                }
                if found.is_mended {
                    formed.repair.continue_after_mend();
                }
            }
        }
    }
}

/// Logs the flags that the stored members override, and a quarantine: the log of this process does not contain the
/// message of the process that found it.
fn log_restart(core: &Core, out: &mut Outbox) {
    let (ours, stored) = (&core.config.introduction, core.members.current());
    let may_grow = may_grow(core.members.bootstrap_payload().as_ref());
    let ignored_join = core
        .config
        .join
        .first()
        .cloned()
        .filter(|_| core.is_bootstrapped_alone());
    let log_events = [
        ignored_flags(ours, stored).filter(|_| !may_grow),
        // A log that has not reached the admission needs no command.
        (stored.member(core.raft.id()).is_none() && stored.was_removed(ours.identity)).then(|| {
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
    if let Some(quarantine) = &core.quarantine {
        mark("quarantined replica started");
        let explanation = quarantine.report();
        out.log_event(LogEvent::Quarantined { explanation });
    }
}
