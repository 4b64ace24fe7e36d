//! The return of a node that has lost its data: what its driver knows, and the progress after its admission.

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, PeerMessage, RaftBody, Repair, RepairKind, RepairStep};
use raftkv_store::StoreNumber;

use crate::Input;
use crate::state::shared::SharedState;

/// The damage for which a node starts without its log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataLoss {
    /// The damage, with the name of its file.
    pub cause: String,
    /// The place of the former files.
    pub files: DamagedFiles,
    /// Addresses of members, in addition to those in the flags.
    pub members: Vec<Address>,
    /// Whether the files are intact, and their member was removed or replaced.
    pub was_removed: bool,
    /// What the start could still read of those files.
    pub remains: Option<RemainingFiles>,
}

/// What is readable of the files beside which a node waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemainingFiles {
    /// Their last configuration.
    pub membership: Membership,
    /// Term and index of their last entry.
    pub last: (u64, u64),
    /// Whether nothing suggests that their state has left the history of the cluster.
    pub is_state_trusted: bool,
}

impl DataLoss {
    /// Describes a loss.
    #[must_use]
    pub fn new(cause: impl Into<String>, files: DamagedFiles, members: Vec<Address>) -> DataLoss {
        DataLoss {
            cause: cause.into(),
            files,
            members,
            was_removed: false,
            remains: None,
        }
    }
}

/// The place of the files that a node cannot use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedFiles {
    /// They are untouched, so the node cannot create a log.
    InPlace,
    /// They were moved aside.
    Aside,
}

/// The repair of a node that was admitted.
#[derive(Debug)]
pub(crate) struct RejoinProgress(Repair);

impl RejoinProgress {
    pub(crate) fn new(cause: &str) -> RejoinProgress {
        RejoinProgress(Repair::new(RepairKind::Rejoin, cause, RepairStep::CatchingUp))
    }

    pub(crate) fn repair(&self) -> Repair {
        self.0.clone()
    }

    /// Counts the data in an event.
    pub(crate) fn count(&mut self, event: &Input) {
        let (Input::Peer(PeerMessage::Raft(message)), false) = (event, self.0.step == RepairStep::Done)
        else {
            return;
        };
        let bytes = match &message.body {
            RaftBody::SnapshotPart { part, .. } => {
                self.0.step = RepairStep::Copying;
                part.len()
            }
            RaftBody::Append { entries, .. } => entries.iter().map(|entry| entry.payload.len()).sum(),
            _ => 0,
        };
        self.0.copied_bytes += bytes as u64;
    }

    /// Follows the node, until it serves in the role of the former member.
    pub(crate) fn follow(&mut self, shared: &SharedState, is_ready: impl FnOnce() -> bool) {
        if self.0.step == RepairStep::Done {
            return;
        }
        if shared.store_number != StoreNumber::FIRST {
            self.0.step = RepairStep::CatchingUp;
        }
        if is_ready() {
            self.0.step = RepairStep::Done;
        }
    }
}
