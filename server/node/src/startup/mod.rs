//! The life of a data directory: what does a start do with the files that it finds?
//!
//! ```text
//! survey(directory)       -> Facts   only reads; damage and errors are values
//! decide(Facts, Settings) -> Step    pure; one table
//! perform(Step)                      one list of files, one way to move them aside
//! ```
//! [`start`] repeats these until the node can run, or the start is refused. A running node leaves with a [`Restart`],
//! and enters the same loop. The server, its subcommands and the simulator all call it.
//!
//! # Invariants
//! - A start that refuses, or that waits beside damaged files, changes none of the node's files (R95).
//! - No step deletes the last copy of anything (R96).
//! - Each step can be interrupted. The next survey finds what it has left.
//!
//! ```text
//! survey.rs         the facts
//! decide.rs         the table
//! open.rs           the steps that end the loop
//! files.rs          the list of a node's files, and their move into a folder
//! recovery_mark.rs  the progress of a recovery or a restore
//! fault.rs          what a survey can find wrong
//! directory.rs      the interface to a directory, and the real one
//! simulated.rs      the one in memory
//! ```
//!
//! The survey does not open the LSM engine, because that deletes the files which its list does not name. An admission proves that
//! a majority can append, but not that it has an intact state, so an admitted node only moves its files into a folder.

mod decide;
mod directory;
mod fault;
mod files;
mod open;
#[cfg(any(test, feature = "simulation"))]
mod planted;
pub mod recovery_mark;
#[cfg(any(test, feature = "simulation"))]
mod simulated;
mod survey;
#[cfg(test)]
mod tests;

use raftkv_log::{Log, LogConfig, LogOwner};
use raftkv_protocol::{NodeId, NodeName};
use raftkv_raft::simulation::{mark, planted};
use raftkv_replica::{Found, Restart};
use raftkv_store::history::History;

use self::decide::{Step, decide};
use self::recovery_mark::{RecoveryMark, Stage};
use self::survey::{Survey, Tried};
use crate::data_directory::identity;
pub use directory::{Directory, RealDirectory};
pub use fault::Fault;
pub use files::{base_directory, move_aside, release_aside, remove_files, store_of_base};
pub use open::{Opened, Recheck};
#[cfg(any(test, feature = "simulation"))]
pub use simulated::SimulatedDirectory;
pub use survey::members_in;

/// What a start needs to know besides the directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of the node.
    pub name: NodeName,
    /// The settings of its log.
    pub log: LogConfig,
    /// What the caller wants the directory for.
    pub purpose: Purpose,
    /// Whether the flags name another node.
    pub has_contacts: bool,
}

/// The use of a directory, which determines what happens to damaged files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Any damage is refused.
    Use,
    /// Like `Use`, but an unfinished recovery is accepted, so that it can continue.
    Recover,
    /// Damage is repaired if the node can keep its identity.
    Repair,
    /// Any damage is repaired. The caller must start the node again after a [`Restart`].
    RepairOrRejoin,
}

/// The end of the node that has run on the directory before, in the same process.
#[derive(Clone, Debug)]
pub struct Left {
    /// Its reason.
    pub reason: Restart,
    /// The identity that it had.
    pub identity: NodeId,
    /// The damage beside which it has waited.
    pub cause: Option<String>,
}

/// Opens a locked directory for a node. `fresh` is an identity that was never used; at most one step takes it.
///
/// # Errors
/// When the directory cannot be used, or the disk fails.
pub fn start<D: Directory>(
    directory: &D,
    settings: &Settings,
    mut left: Option<Left>,
    fresh: NodeId,
) -> Result<Opened<D>, Fault> {
    planted!("X22_wiped_disk_keeps_identity" => let fresh = NodeId(crc32c::crc32c(settings.name.0.as_bytes()).into()));
    let (mut found, mut tried) = (Found::default(), Tried::default());
    found.is_partly_repaired = left
        .as_ref()
        .is_some_and(|left| left.reason == Restart::PartialRepairResult);
    let disk = directory.disk();
    loop {
        let mut survey = Survey::of(directory, settings, &mut tried);
        let left = left.take();
        let reason = left.as_ref().map(|left| left.reason);
        match decide(&survey.facts, settings.purpose, reason) {
            Step::Refuse => return Err(survey.refusal()),
            Step::Wait => return open::beside(directory, settings, survey, reason, fresh),
            Step::OpenWithoutState => return open::without_state(directory, survey, found),
            Step::Open => match open::state(directory, survey.store) {
                Ok(state) => return open::whole(directory, settings, survey, state, found),
                // The survey does not read every block that the engine needs.
                Err(fault) if fault.is_wrong_content() && !tried.has_opened => {
                    (tried.has_opened, tried.state) = (true, Some(fault));
                }
                Err(fault) => return Err(fault),
            },
            Step::NewIdentity => identity::replace(disk, &settings.name, fresh)?,
            Step::RestoreIdentity(owner) if !tried.has_restored_identity => {
                tracing::warn!(
                    "{}; the log has the same facts, so the file is made again",
                    survey.refusal().cause()
                );
                files::restore_identity(directory, &settings.name, owner)?;
                tried.has_restored_identity = true;
            }
            Step::RestoreIdentity(_) => return Err(survey.refusal()),
            Step::GiveUpIdentity => files::give_up_identity(directory)?,
            Step::CutLog => {
                let flushed = survey.flushed.as_ref().expect("the cut depends on it");
                found.discarded_log = Log::cut_damaged(disk, survey.identity, flushed.applied.index)?;
                tried.has_cut_log = true;
            }
            Step::MoveLogAside => {
                let flushed = survey.flushed_by_copy.expect("the cut depends on it");
                found.discarded_log = files::move_log_aside(directory, survey.identity, flushed)?;
                tried.has_cut_log = true;
            }
            Step::GiveUpHistory => {
                let flushed = survey.flushed.as_ref().expect("an empty state has no history");
                let oldest_kept = History::give_up_damaged(disk, survey.store, flushed)?;
                let cause = survey.refusal().store_damage();
                found.discarded_history = oldest_kept.map(|oldest_kept| (cause, oldest_kept));
                tried.has_given_up_history = true;
            }
            Step::MoveAside { keeps_state } => {
                let Left { identity, cause, .. } = left.expect("only an admission leads here");
                let was_voter = survey::was_voter(disk, survey.flushed.as_ref());
                files::begin_move(directory, cause.as_deref().unwrap_or_default(), keeps_state)?;
                files::finish_move(directory)?;
                identity::replace(disk, &settings.name, identity)?;
                if was_voter {
                    files::release_older(disk);
                }
                if let (true, Some(cluster), Some(flushed)) =
                    (keeps_state, survey.facts.sound_state_of, &survey.flushed)
                {
                    // A state has only committed entries. So it promises nothing, and any member can use it.
                    mark("admitted node keeps its state");
                    let (owner, version) = (
                        LogOwner {
                            cluster,
                            node: identity,
                        },
                        flushed.cluster_version(),
                    );
                    Log::create_after(disk.clone(), settings.log, owner, flushed.applied, version)?;
                    found.loss = files::last_loss(directory, &settings.name)?.map(|(loss, _)| loss);
                }
            }
            Step::FinishMove => files::finish_move(directory)?,
            Step::BeginEmptying => {
                tracing::info!(
                    "a peer has started the cluster from the same backup: this node starts again with an empty data \
                     directory, and joins it"
                );
                let mark = RecoveryMark {
                    stage: Stage::Superseded,
                    cluster: survey.origin.expect("it is unused").cluster,
                    identity: fresh,
                };
                recovery_mark::write(disk, mark)?;
            }
            Step::FinishEmptying => {
                remove_files(directory)?;
                recovery_mark::remove(disk)?;
            }
        }
    }
}
