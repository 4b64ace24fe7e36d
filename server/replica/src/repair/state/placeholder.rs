//! The start of a node whose state cannot be opened. It needs only its log and the member list to vote.

use raftkv_log::membership::Membership;
use raftkv_protocol::{ClusterId, NodeId};
use raftkv_raft::EntryId;
use raftkv_store::{Checkpoint, StoreNumber, Tables};

use super::has_other_voter;
use crate::state::members::Members;
use crate::{Restored, RestoredLog, RestoredState};

impl Restored {
    /// Describes a node with this log of `cluster`, whose damaged state is replaced by the empty store `store`.
    /// `copies` are those of [`metadata_copies`](raftkv_store::snapshot::metadata_copies). The driver must report
    /// the damage before the first poll, because the result has no records, leases or users.
    ///
    /// Returns `None` if the member list is unknown, or names no other voter than `identity`.
    #[must_use]
    pub fn without_state(
        log: RestoredLog,
        (cluster, identity): (ClusterId, NodeId),
        store: StoreNumber,
        copies: Vec<Checkpoint>,
    ) -> Option<Restored> {
        // Only a copy that the log continues proves that no configuration lies between the two.
        let fits = |copy: &Checkpoint| holds(&log, copy.applied) && cluster_of(copy) == Some(cluster);
        let newest = copies
            .into_iter()
            .filter(fits)
            .max_by_key(|copy| copy.applied.index);
        let restored = Restored {
            log,
            store,
            state: newest.map(|checkpoint| RestoredState {
                checkpoint,
                tables: Tables::default(),
            }),
            quarantine: None,
        };
        let members = Members::of(&restored).ok()?;
        let is_known = members.first_index() <= restored.committed();
        (is_known && has_other_voter(members.current(), identity)).then_some(restored)
    }
}

fn holds(log: &RestoredLog, id: EntryId) -> bool {
    let run = log.term_runs.iter().rfind(|(first, _)| *first <= id.index);
    id == log.base || (id.index <= log.last.index && run.is_some_and(|(_, term)| *term == id.term))
}

fn cluster_of(copy: &Checkpoint) -> Option<ClusterId> {
    let membership = Membership::decode(&copy.configurations.last()?.payload).ok()?;
    Some(membership.cluster)
}
