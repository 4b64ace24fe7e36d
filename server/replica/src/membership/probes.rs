//! Empty entries that test whether nodes can store the log now.
//!
//! Reports and heartbeats describe the past. A voter may have ended since, its log may hang, or it may have stopped storing
//! for lack of space. So a change of the voters enters the log only after its quorum has stored a *probe* (R64).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Configuration, EntryId, EntryKind, Index, Proposal, Stamp, Time};

use super::free_space::is_quorum;
use super::proposals::NotProposed;
use crate::state::shared::SharedState;

/// Appends a probe, unless the log takes no entry now.
pub(super) fn propose_probe(shared: &mut SharedState, now: Time) -> Option<EntryId> {
    // Without a log time it ends no lease. So it need not wait for promises, which stuck work can hold up (R106).
    let probe = Proposal {
        kind: EntryKind::Noop,
        stamp: Stamp::default(),
        payload: Bytes::new(),
    };
    shared.raft.propose(now, vec![probe]).ok()
}

/// Returns whether this leader or another member has stored an entry.
pub(super) fn has_stored(shared: &SharedState, node: raft::NodeId, index: Index) -> bool {
    match node == shared.raft.id() {
        true => shared.raft.persisted_index() >= index,
        false => shared.raft.progress(node).and_then(|peer| peer.matched) >= Some(index),
    }
}

/// The probe for each set of voters that a change waits for, and the time of the last attempt.
#[derive(Debug, Default)]
pub(super) struct Probes(BTreeMap<BTreeSet<raft::NodeId>, (EntryId, Time)>);

impl Probes {
    /// Succeeds when a quorum of `wanted` is `dependable` and has stored its probe. The first attempt appends that, and a
    /// success uses it up.
    pub(super) fn confirm(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        wanted: &Configuration,
        dependable: &BTreeSet<raft::NodeId>,
    ) -> Result<(), NotProposed> {
        let (term, patience) = (shared.raft.term(), shared.config.raft.election_timeout);
        self.0
            .retain(|_, (probe, at)| probe.term == term && now.since(*at) < patience);
        let earlier = self.0.remove(&wanted.voters).map(|(probe, _)| probe);
        planted!("probe_confirmed_by_a_full_disk" => let dependable = &wanted.voters);
        let probe = earlier.or_else(|| propose_probe(shared, now));
        let has_it = |node| probe.is_some_and(|probe| has_stored(shared, node, probe.index));
        if is_quorum(wanted, |node| dependable.contains(&node) && has_it(node)) {
            return Ok(());
        }
        self.0
            .extend(probe.map(|probe| (wanted.voters.clone(), (probe, now))));
        let members = shared.members.current();
        let missing = dependable.iter().filter(|node| !has_it(**node));
        let names = missing.filter_map(|node| Some(members.member(*node)?.name.clone()));
        Err(NotProposed::NotStored(names.collect()))
    }
}
