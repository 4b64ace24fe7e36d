//! The one rule of elections that Raft cannot keep by itself, because it needs the time of day (R109).
//!
//! Raft assumes that a node never forgets its term. A node that starts from an older copy of its data directory has
//! forgotten it. Suppose that A, B and C commit entry 20 in term 5, and then A and B are rolled back to term 4. If they
//! elected a leader for term 5 again, it would write another entry 20 of term 5. C would take that entry for its own, and
//! nobody would ever notice that the logs differ.
//!
//! Therefore the first election after a start uses a term that comes from the time of day, and so exceeds every term
//! that the cluster has used. C then sees the conflict, and keeps its writes.

use raftkv_raft::simulation::planted;
use raftkv_raft::{Index, Term, Time};

use super::shared::SharedState;

/// After a start, the term is at least the time since 1970 in this unit. Elections are rarer.
const TERM_US: u64 = 100_000;

impl SharedState {
    /// Sets the lowest term of the next campaign, if a member has started and no leader was heard since.
    pub(crate) fn skip_forgotten_terms(&mut self, now: Time) {
        let contact = self.raft.leader_contact(now);
        let start = &mut self.participation.start_without_leader;
        start.take_if(|start| contact.is_some_and(|ago| ago < now.since(*start)));
        // The first election of a new cluster has no earlier term to avoid.
        let is_new = self.raft.last().index == Index::FIRST && !self.promises.has_earlier_process;
        let may_have_forgotten = start.is_some() && !is_new;
        planted!("forgotten_terms_used_again" => let may_have_forgotten = false);
        let now_us = self.clock.own_wall_us(now).filter(|_| may_have_forgotten);
        self.raft
            .set_min_campaign_term(Term(now_us.unwrap_or(0) / TERM_US));
    }
}
