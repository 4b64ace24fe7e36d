//! Items that only the crates of raftkv use. This module is unstable: any release can change its interface. The bytes
//! and texts that it puts on the wire never change once released.

mod history_cut;
mod holdings;
mod lease_pages;
mod message;
mod pieces;
mod placement;
mod reason;
mod shell;
mod statement;

pub use crate::auth::guard::with_guard;
pub use crate::command::key_terms::{KeyTerms, MAX_KEY_SECONDS};
pub use crate::command::walk::{Part, decode_inner};
pub use crate::frame::SkippedBody;
pub use crate::spans::{common_spans, whole_prefixes};
pub use crate::undo::{
    Exchange, LastChange, UndoBatch, UndoCapacity, UndoEffect, UndoOptions, UndoPlan, UndoReader, UndoStep,
    UndoSubject, undo_permission_check, written_revision,
};
pub use crate::wire::{begin_watch_response, encode_watch_part, peek_request};
pub use history_cut::{HistoryCut, HistoryLimit};
pub use holdings::{Forgetting, Holding, Holdings, HoldingsQuestion, Occupied};
pub use lease_pages::{ArchivedLease, LEASES_PER_PAGE, LeasePage, OwnedPage};
pub use message::{NodeMessage, Promises, Restore};
pub use pieces::{Flush, FoundRows, Pieces, WantedRows};
pub use placement::{Placement, Sites};
pub use reason::Reason;
pub use shell::{is_control, shell_operand, shell_word};
pub use statement::{Account, Condition, Decisions, FenceCause, Occasion, Residence, Statement};

/// Name of the role that permits backups and archiving. It is stored like any other role.
pub const BACKUP_ROLE: &str = "raftkv:backup";
