//! One observer for each cluster of the world. A machine belongs to the observer of the log in its directory.
//!
//! Clients and operators use one cluster, the *chosen* one, which also watches the machines without a log. A recovery or a
//! restore can choose another. An older copy of a directory that is a quorum by itself begins a second history under the same
//! cluster id, so it gets an observer too.

use std::ops::{Deref, DerefMut};

use raftkv_log::membership::Membership;
use raftkv_protocol::{NodeName, RaftMessage, Urls};
use raftkv_raft::{Entry, NodeId};
use raftkv_replica::Restored;

use super::branches::Branches;
use super::view::{Mirrored, NodeView};
use super::{Observer, Recovery, Violation};
use crate::queue::Micros;

/// The slot of `Observer::current` for a machine that another observer watches.
pub(super) const UNWATCHED: usize = usize::MAX;

/// The observers of a run. It dereferences to that of the chosen cluster.
pub(crate) struct Observers {
    all: Vec<Observer>,
    chosen: usize,
}

/// What an observer knew of a directory when it was copied.
#[derive(Clone)]
pub(crate) struct CopiedView {
    observer: usize,
    view: NodeView,
}

/// The entries from which a new cluster continues.
#[derive(Clone)]
pub(crate) struct Inheritance {
    observer: usize,
    log: Vec<Mirrored>,
}

impl Deref for Observers {
    type Target = Observer;

    fn deref(&self) -> &Observer {
        &self.all[self.chosen]
    }
}

impl DerefMut for Observers {
    fn deref_mut(&mut self) -> &mut Observer {
        &mut self.all[self.chosen]
    }
}

impl CopiedView {
    /// Returns whether the node is the only voter that this copy knows of, so that it can elect itself.
    pub(crate) fn is_a_quorum(&self) -> bool {
        let is_alone =
            |voters: &std::collections::BTreeSet<NodeId>| voters.iter().eq([&NodeId(self.view.identity)]);
        // The last configurations may not have been durable.
        let durable = self.view.durable.len() as u64;
        let first = self
            .view
            .configurations
            .partition_point(|(index, _)| *index <= durable);
        let mut possible = self.view.configurations[first.saturating_sub(1)..].iter();
        possible.any(|(_, known)| is_alone(&known.voters) && known.outgoing.as_ref().is_none_or(is_alone))
    }
}

impl Observers {
    pub(crate) fn new(first: Observer) -> Observers {
        Observers {
            all: vec![first],
            chosen: 0,
        }
    }

    fn number_at(&self, slot: usize) -> usize {
        let watching = self.all.iter().position(|observer| observer.is_watched(slot));
        watching.unwrap_or(self.chosen)
    }

    fn number_of(&self, cluster: Option<u64>) -> Option<usize> {
        let is_it = |observer: &Observer| cluster.is_some() && observer.cluster == cluster;
        self.all.iter().position(is_it)
    }

    /// Returns whether a cluster exists, or has existed.
    pub(crate) fn knows(&self, cluster: u64) -> bool {
        self.number_of(Some(cluster)).is_some()
    }

    /// Returns the observer of a machine.
    pub(crate) fn at(&mut self, slot: usize) -> &mut Observer {
        let number = self.number_at(slot);
        &mut self.all[number]
    }

    /// Likewise, for a question.
    pub(crate) fn of(&self, slot: usize) -> &Observer {
        &self.all[self.number_at(slot)]
    }

    /// Returns the observer of a cluster id.
    pub(crate) fn of_cluster(&mut self, cluster: u64) -> &mut Observer {
        let number = self.number_of(Some(cluster)).unwrap_or(self.chosen);
        &mut self.all[number]
    }

    /// Checks a consensus message. An older copy with a history of its own still talks to the members that it has left, so
    /// their observer records its messages too.
    pub(crate) fn sends(&mut self, slot: usize, message: &RaftMessage) {
        self.at(slot).check_sent(slot, message);
        if self.of(slot).is_fork {
            let original = self.of_cluster(message.cluster.0);
            original.note_sent(original.by_identity[&message.from.0], message);
        }
    }

    /// Returns whether a machine has a log of the chosen cluster, or none.
    pub(crate) fn is_chosen(&self, slot: usize) -> bool {
        self.number_at(slot) == self.chosen
    }

    /// Likewise, but any history with the id of that cluster counts.
    pub(crate) fn has_chosen_id(&self, slot: usize) -> bool {
        self.of(slot).cluster == self.cluster
    }

    /// Replaces all observers by one that knows only the branches of the chosen cluster's history.
    pub(crate) fn follow_only_branches(&mut self) {
        let mut next = self.empty_like();
        let of_cluster = self.all.iter().filter(|one| one.cluster == self.cluster);
        next.branches = self.cluster.map(|cluster| Branches::of(cluster, of_cluster));
        (next.elections, next.longest_gap_us) = (self.elections, self.longest_gap_us);
        next.violations = self.violations().to_vec();
        *self = Observers::new(next);
    }

    pub(crate) fn are_of_one_cluster(&self, slot: usize, other: usize) -> bool {
        self.number_at(slot) == self.number_at(other)
    }

    /// Returns whether a recovery or a restore has declared the cluster of this machine dead.
    pub(crate) fn is_superseded(&self, slot: usize) -> bool {
        let cluster = self.of(slot).cluster;
        cluster.is_some_and(|cluster| self.all.iter().any(|one| one.supersedes.contains(&cluster)))
    }

    /// Returns whether the chosen cluster has done that.
    pub(crate) fn is_superseded_by_chosen(&self, slot: usize) -> bool {
        let cluster = self.of(slot).cluster;
        cluster.is_some_and(|cluster| self.supersedes.contains(&cluster))
    }

    /// Returns whether the cluster of a machine has declared this one dead.
    pub(crate) fn has_superseded(&self, slot: usize, cluster: u64) -> bool {
        self.of(slot).supersedes.contains(&cluster)
    }

    pub(crate) fn set_now(&mut self, now: Micros) {
        self.all.iter_mut().for_each(|observer| observer.set_now(now));
    }

    /// Records the URLs with which a process starts. It may later enter any cluster.
    pub(crate) fn advertises(&mut self, name: &NodeName, urls: &Urls) {
        self.all
            .iter_mut()
            .for_each(|observer| observer.note_urls(name, urls));
    }

    /// Returns the violations of the first cluster that has any. A run stops at the first one.
    pub(crate) fn violations(&self) -> &[Violation] {
        let mut each = self.all.iter().map(Observer::violations);
        each.find(|violations| !violations.is_empty()).unwrap_or_default()
    }

    /// Lets one observer watch a machine, with this view.
    fn assign(&mut self, slot: usize, number: usize, view: usize) {
        self.all
            .iter_mut()
            .for_each(|observer| observer.current[slot] = UNWATCHED);
        self.all[number].current[slot] = view;
    }

    /// Adds an observer. Any machine without a log may become one of its members.
    fn add(&mut self, mut observer: Observer) -> usize {
        let present = self.current.iter().filter_map(|view| self.views.get(*view));
        for view in present.filter(|view| !view.is_initialized()) {
            observer.view_of(view.slot, view.identity);
        }
        self.all.push(observer);
        self.all.len() - 1
    }

    /// Records the identity with which a machine starts: a new one, or one that its files have had before.
    pub(crate) fn identity_drawn(&mut self, slot: usize, identity: u64) {
        let is_it = |view: &NodeView| (view.slot, view.identity) == (slot, identity);
        let observer = self.of(slot);
        if observer.branches.is_some() || observer.views.get(observer.current[slot]).is_some_and(is_it) {
            return;
        }
        let with_log = (0..self.all.len()).rev().find_map(|number| {
            let mut views = self.all[number].views.iter();
            Some((
                number,
                views.rposition(|view| is_it(view) && view.is_initialized())?,
            ))
        });
        let views = Vec::from_iter(
            self.all
                .iter_mut()
                .map(|observer| observer.view_of(slot, identity)),
        );
        let (number, view) = with_log.unwrap_or((self.chosen, views[self.chosen]));
        self.assign(slot, number, view);
    }

    /// Hands a machine that gets its first log to the observer of that cluster.
    fn enter(&mut self, slot: usize, number: usize) {
        let observer = self.of(slot);
        if let Some(view) = observer.views.get(observer.current[slot]) {
            let identity = view.identity;
            let view = self.all[number].view_of(slot, identity);
            self.assign(slot, number, view);
        }
    }

    /// Records that a node requests a log. The chosen cluster's observer gets a second cluster that it `may_found` not, and
    /// reports it.
    pub(crate) fn log_asked(&mut self, slot: usize, bootstrap: &Entry, may_found: bool) {
        let cluster = cluster_of(&bootstrap.payload);
        let number = match self.number_of(cluster) {
            Some(known) => known,
            None if may_found && !self.decided.is_empty() => {
                let mut observer = self.empty_like();
                observer.cluster = cluster;
                self.add(observer)
            }
            None => self.chosen,
        };
        self.enter(slot, number);
        self.all[number].log_asked(bootstrap);
    }

    /// Records a start. A node that has rejoined with the state of its former identity finds a log that it has not requested.
    pub(crate) fn started(&mut self, slot: usize, restored: Option<&Restored>, is_placeholder: bool) {
        let flushed = restored.and_then(|restored| restored.state.as_ref()?.checkpoint.configurations.last());
        let cluster = flushed.and_then(|configuration| cluster_of(&configuration.payload));
        if let Some(number) = self
            .number_of(cluster)
            .filter(|_| !self.of(slot).is_initialized(slot))
        {
            self.enter(slot, number);
        }
        if let Some(branches) = &mut self.branches {
            branches.started(slot);
        }
        self.at(slot).started(slot, restored, is_placeholder);
    }

    /// Returns what is known of a machine's directory, if it has a log.
    pub(crate) fn copy(&self, slot: usize) -> Option<CopiedView> {
        let observer = self.number_at(slot);
        let view = self.all[observer].views.get(self.all[observer].current[slot])?;
        let view = NodeView {
            leads: None,
            ..view.clone()
        };
        view.is_initialized().then_some(CopiedView { observer, view })
    }

    /// Records that a further machine gets a copy. Its entries and votes count for no quorum.
    pub(crate) fn put_copy(&mut self, slot: usize, copy: &CopiedView) {
        let views = &mut self.all[copy.observer].views;
        views.push(NodeView {
            slot,
            ..copy.view.clone()
        });
        let view = views.len() - 1;
        self.assign(slot, copy.observer, view);
    }

    /// Records that a node gets an older copy of its own directory, and so forgets its votes and entries.
    pub(crate) fn roll_back(&mut self, slot: usize, copy: &CopiedView) {
        let view = self.current[slot];
        self.votes.retain(|(voter, _), _| *voter != view);
        self.views[view] = NodeView {
            is_rolled_back: true,
            ..copy.view.clone()
        };
        if copy.is_a_quorum() {
            self.forkers.push(copy.view.identity);
            let fork = self.forked(&self.views[view]);
            let view = fork.views.len() - 1;
            let number = self.add(fork);
            self.assign(slot, number, view);
        }
    }

    /// Returns whether a copy was taken in the chosen cluster.
    pub(crate) fn is_of_chosen(&self, copy: &CopiedView) -> bool {
        copy.observer == self.chosen
    }

    /// Returns whether a copy is of a present member, and can win no vote and commit nothing with the help of others. For
    /// that, each other node that it knows of must have stored that the last change of the members is committed. If the
    /// original `is_given_up`, they must also have all that it has promised.
    pub(crate) fn is_outlived(&self, copy: &CopiedView, is_given_up: bool) -> bool {
        let (identity, slot) = (copy.view.identity, copy.view.slot);
        let original = self.views.get(self.current[slot]);
        let Some((original, (changed_at, latest))) = original.zip(self.decided_configurations.last()) else {
            return false;
        };
        let end_of = |log: &[Mirrored]| (log.last().map_or(0, |last| last.term), log.len());
        // An entry of the original's term shows that the election of that term is over.
        let promised = end_of(&original.log).max((original.term, 0));
        let has_outlived = |other: &NodeView| {
            let commit = other.durable_hard_state.map(|state| state.commit.get());
            commit >= Some(*changed_at) && (!is_given_up || end_of(&other.durable) >= promised)
        };
        let since = copy
            .view
            .configurations
            .iter()
            .rev()
            .nth(1)
            .map_or(0, |(index, _)| *index);
        let later = self
            .decided_configurations
            .iter()
            .filter(|(index, _)| *index >= since);
        let known = Vec::from_iter(later.chain(&copy.view.configurations));
        let others = self.current.iter().filter_map(|view| self.views.get(*view));
        let mut others = others.filter(|other| {
            other.identity != identity
                && known
                    .iter()
                    .any(|(_, known)| known.is_member(NodeId(other.identity)))
        });
        self.is_of_chosen(copy)
            && original.identity == identity
            && latest.is_member(NodeId(identity))
            && self.configurations_in_force().len() == 1
            && others.all(has_outlived)
    }

    /// Returns the log of a machine that has just been opened.
    pub(crate) fn log_at(&self, slot: usize) -> Inheritance {
        let observer = self.number_at(slot);
        let log = self.all[observer].views[self.all[observer].current[slot]]
            .log
            .clone();
        Inheritance { observer, log }
    }

    /// Returns the committed entries of the chosen cluster up to this one.
    pub(crate) fn log_up_to(&self, index: u64) -> Inheritance {
        Inheritance {
            observer: self.chosen,
            log: self.decided_log(index),
        }
    }

    /// Records that a recovery or a restore has made a new cluster on a machine. `is_chosen`: it takes over the clients.
    pub(crate) fn recovered(
        &mut self,
        slot: usize,
        from: &Inheritance,
        recovery: &Recovery<'_>,
        is_chosen: bool,
    ) {
        let Some(successor) = self.all[from.observer].successor(slot, &from.log, recovery) else {
            return;
        };
        let number = self.add(successor);
        self.assign(slot, number, 0);
        if is_chosen {
            self.chosen = number;
        }
    }
}

impl Observer {
    /// Returns the view of an identity, which is added if it is new.
    fn view_of(&mut self, slot: usize, identity: u64) -> usize {
        *self.by_identity.entry(identity).or_insert_with(|| {
            self.views.push(NodeView::new(slot, identity));
            self.views.len() - 1
        })
    }
}

/// Returns the cluster in the payload of a configuration.
pub(super) fn cluster_of(payload: &[u8]) -> Option<u64> {
    Some(Membership::decode(payload).ok()?.cluster.0)
}
