//! Facts about the node that other threads read or wait for without a request.

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use raftkv_log::membership::FIRST_EPOCH;
use raftkv_protocol::{AuthError, Header, MemberId, NodeId, Revision};
use raftkv_raft::Term;
use raftkv_replica::{PauseDetector, Restart};
use raftkv_store::Store;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{SharedGate, Stop};
use crate::access::{Admitted, Login, Users};
use crate::metrics::Refusals;
use crate::queues::Clock;
use crate::transport::{NodeContext, Tunnels, members_that_need_users};

/// The node's knowledge of a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Leader {
    /// The event loop has not run yet.
    #[default]
    Unreported,
    Known(Term),
    Missing {
        since: Instant,
        /// Time that requests wait for a leader.
        leader_wait: Duration,
    },
}

/// Length of a time without a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Absence {
    /// Longer than one round of votes: by default half a second.
    Short,
    /// Longer than an election with repeated votes: by default 2.5 s.
    Long,
}

impl Leader {
    /// Time at which the absence reaches this length; `None`: the leader is not missing.
    fn absent_at(self, absence: Absence) -> Option<Instant> {
        match (self, absence) {
            (Leader::Missing { since, leader_wait }, Absence::Short) => Some(since + leader_wait / 5),
            (Leader::Missing { since, leader_wait }, Absence::Long) => Some(since + leader_wait),
            (Leader::Unreported | Leader::Known(_), _) => None,
        }
    }
}

/// The state after the last batch of the event loop. It is published before the answers of that batch.
#[derive(Debug, Default)]
pub(crate) struct NodeState {
    leader: watch::Sender<Leader>,
    pub(crate) users: Arc<Users>,
    /// It is set before the event loop starts.
    pub(crate) context: OnceLock<Arc<NodeContext>>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) refusals: Refusals,
    /// Number of the connections of native clients, and of the nodes that have forwarded a request.
    pub(crate) native_clients: AtomicUsize,
    term: AtomicU64,
    revision: AtomicU64,
    oldest_revision: AtomicU64,
    compacted: AtomicU64,
    member_id: AtomicU64,
    watch_start: Mutex<Option<Header>>,
    pauses: Mutex<Option<(PauseDetector, Clock)>>,
    pub(crate) gate: Arc<SharedGate>,
    /// Begins when the node learns that it was removed from its cluster. Only the end of the process waits for it.
    pub(crate) removal: Stop,
    /// Begins when the data directory has the file that fences the node.
    pub(crate) fence: Stop,
    /// Whether a removal ends the process. It is set before the event loop starts.
    pub(crate) ends_when_removed: AtomicBool,
    pub(crate) leaving: Leaving,
    /// Begins when the event loop has ended.
    pub(crate) end: Stop,
}

/// The reason for which the node must start again, shared by its clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaving(watch::Sender<Option<Restart>>);

impl Leaving {
    /// Any other reason takes the place of [`Restart::Recheck`], which the next survey makes up for.
    pub(crate) fn begin(&self, reason: Restart) {
        self.0.send_modify(|known| {
            *known = known.filter(|known| *known != Restart::Recheck).or(Some(reason));
        });
    }

    pub(crate) fn reason(&self) -> Option<Restart> {
        *self.0.borrow()
    }

    /// Waits until there is a reason.
    pub(crate) async fn begun(&self) {
        // This value is the sender, so the wait cannot fail.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}

impl NodeState {
    /// Returns the refusal of `auth disable`, if that would open a member to strangers. A client that is no
    /// administrator learns nothing here, and is denied later.
    pub(crate) async fn objection_to_disabling(&self, login: &Login) -> Option<AuthError> {
        Admitted::administrator(login.grants()).ok()?;
        let members = members_that_need_users(self.context.get()?).await;
        let names = members.iter().map(ToString::to_string);
        let names = names.reduce(|list, next| format!("{list}, {next}"))?;
        Some(AuthError::Invalid(format!(
            "without users, other machines could read and change all data at {names}: first restart each of these \
             nodes with --access, with --tls-client-certificates required, or with --trusted-network"
        )))
    }

    /// Publishes the term of the known leader, and the numbers of the store. Returns whether the leader has changed.
    pub(super) fn publish(
        &self,
        leader_term: Option<Term>,
        leader_wait: Duration,
        store: Option<&Store>,
    ) -> bool {
        if let Some(store) = store {
            self.compacted.store(store.compacted().0, Ordering::Release);
            self.oldest_revision
                .store(store.oldest_kept().0, Ordering::Release);
        }
        self.leader.send_if_modified(|leader| {
            let new = match (leader_term, *leader) {
                (Some(term), _) => Leader::Known(term),
                (None, Leader::Missing { .. }) => return false,
                (None, _) => Leader::Missing {
                    since: Instant::now(),
                    leader_wait,
                },
            };
            std::mem::replace(leader, new) != new
        })
    }

    pub(super) fn publish_position(&self, term: Term, revision: Revision) {
        self.term.store(term.0, Ordering::Release);
        self.revision.store(revision.0, Ordering::Release);
    }

    /// The header for a native refusal. That protocol names the cluster, the node and the epoch in its handshake.
    pub(crate) fn header(&self) -> Header {
        Header {
            term: self.term.load(Ordering::Acquire),
            revision: Revision(self.revision.load(Ordering::Acquire)),
            cluster: None,
            node: NodeId(0),
            epoch: FIRST_EPOCH,
        }
    }

    pub(super) fn publish_member_id(&self, id: MemberId) {
        self.member_id.store(id.0, Ordering::Release);
    }

    pub(super) fn publish_watch_start(&self, start: Option<Header>) {
        *self.watch_start.lock().unwrap_or_else(PoisonError::into_inner) = start;
    }

    /// See [`Replica::local_watch_start`](raftkv_replica::Replica::local_watch_start). It is also `None` near the limit of
    /// watches.
    pub(crate) fn watch_start(&self) -> Option<Header> {
        *self.watch_start.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn publish_pauses(&self, detector: Option<PauseDetector>, clock: Clock) {
        *self.pauses.lock().unwrap_or_else(PoisonError::into_inner) = detector.zip(Some(clock));
    }

    /// See [`PauseDetector::unread_for`].
    pub(crate) fn unread_for(&self) -> Duration {
        let pauses = *self.pauses.lock().unwrap_or_else(PoisonError::into_inner);
        pauses.map_or(Duration::ZERO, |(detector, clock)| {
            detector.unread_for(clock.now())
        })
    }

    /// The public id of this node; `None`: the event loop has not run yet.
    pub(crate) fn member_id(&self) -> Option<MemberId> {
        Some(MemberId(self.member_id.load(Ordering::Acquire))).filter(|id| id.0 != 0)
    }

    /// The oldest readable revision, as agreed by the members.
    pub(crate) fn oldest_revision(&self) -> Revision {
        Revision(self.oldest_revision.load(Ordering::Acquire))
    }

    /// See [`Store::compacted`].
    pub(crate) fn compacted(&self) -> Revision {
        Revision(self.compacted.load(Ordering::Acquire))
    }

    /// The term of the leader; `None`: no leader is known.
    pub(crate) fn leader_term(&self) -> Option<Term> {
        match *self.leader.borrow() {
            Leader::Known(term) => Some(term),
            Leader::Unreported | Leader::Missing { .. } => None,
        }
    }

    /// The time since which the leader is missing.
    pub(crate) fn leader_missing_since(&self) -> Option<Instant> {
        match *self.leader.borrow() {
            Leader::Missing { since, .. } => Some(since),
            Leader::Unreported | Leader::Known(_) => None,
        }
    }

    /// Waits until no leader is known.
    pub(super) async fn leader_missing(&self) {
        let _ = self
            .leader
            .subscribe()
            .wait_for(|leader| !matches!(leader, Leader::Known(_)))
            .await;
    }

    /// Waits for a leader of a later term than `former`; with `None` for any leader.
    pub(crate) async fn leader_after(&self, former: Option<Term>) {
        let is_later = |leader: &Leader| matches!(leader, Leader::Known(term) if Some(*term) > former);
        // `self` owns the sender, so the channel stays open.
        let _ = self.leader.subscribe().wait_for(is_later).await;
    }

    /// Waits until the node has had no leader for this long. The time counts from the loss of the leader, so
    /// the future may be ready at once.
    pub(crate) async fn leader_absent(&self, absence: Absence) {
        let mut changes = self.leader.subscribe();
        loop {
            let at = changes.borrow_and_update().absent_at(absence);
            let reached = async {
                match at {
                    Some(at) if at <= Instant::now() => {}
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = reached => return,
            }
        }
    }
}
