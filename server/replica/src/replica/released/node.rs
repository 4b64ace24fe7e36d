//! A replica behind the released methods.

use std::collections::BTreeMap;

use bytes::Bytes;

use raftkv_protocol::internal::Reason;
#[cfg(doc)]
use raftkv_protocol::{Answer, Request};
use raftkv_protocol::{Header, MemberId, MemberList, NodeId, NodeInfo, Repair, Revision, Status, Urls};
use raftkv_raft::{self as raft, Fetch, RestoreError, Time};

use super::events::{Effect, Event, effect_of, input_of};
use crate::client::ClientKey;
use crate::cold_files::FilesChecked;
use crate::log::LogDamage;
use crate::replica::interface::{Found, Replica, Start};
use crate::replica::shared::input::{Handled, ReadOptions};
use crate::replica::types::mend::{MendJob, Mended};
use crate::replica::types::restart::Restart;
use crate::replica::{
    Backlog, DamageRecord, DataLoss, HistoryDefaults, Input, MemoryDefaults, NodeConfig, NodeStatistics,
    Origin, Output, Quarantine, Restored, ScrubStatus, Token, Warning,
};
use crate::store::history::HistoryRepair;
use crate::store::{Store, StoreNumber};

/// A node of raftkv, with or without a cluster.
#[deprecated(note = "it lacks most messages between nodes; embed `raftkv_server::Server` instead")]
#[derive(Debug)]
pub struct Node {
    #[doc(hidden)]
    pub replica: Replica,
    /// The time of the last call that had one, for those that have none.
    now: Time,
    /// The options of the requests in this batch.
    reads: BTreeMap<Token, ReadOptions>,
    pub(in crate::replica) outputs: Vec<Output>,
    record: Option<DamageRecord>,
    switch: Option<StoreNumber>,
}

impl Node {
    /// Creates a node. `restored` is `None` if there is no log yet. `seed` drives all randomness of the node,
    /// including the id of a new cluster, so the server passes a random one.
    ///
    /// # Errors
    /// When the restored state is inconsistent or the settings are invalid: the node must not start.
    pub fn new(
        config: NodeConfig,
        restored: Option<Restored>,
        seed: u64,
        now: Time,
    ) -> Result<Node, RestoreError> {
        let start = Start {
            settings: config.into(),
            restored,
            found: Found::default(),
            seed,
            now,
        };
        Ok(Node::around(Replica::new(start)?, now))
    }

    pub(in crate::replica) fn around(replica: Replica, now: Time) -> Node {
        Node {
            replica,
            now,
            reads: BTreeMap::new(),
            outputs: Vec::new(),
            record: None,
            switch: None,
        }
    }

    /// Tells the node which limits of history are defaults, and can give way to clients that compact it.
    pub fn set_history_defaults(&mut self, defaults: HistoryDefaults) {
        self.replica
            .change_settings(|settings| settings.history_defaults = defaults);
    }

    /// Tells the node which budgets of memory are defaults, and can shrink for large values and while it is idle.
    pub fn set_memory_defaults(&mut self, defaults: MemoryDefaults) {
        self.replica
            .change_settings(|settings| settings.memory_defaults = defaults);
    }

    /// Tells the node whether it repairs itself, which is the default. It must precede all events and polls.
    pub fn set_repair(&mut self, may_repair: bool) {
        self.replica
            .change_settings(|settings| settings.may_repair = may_repair);
    }

    /// Sets the URLs that the member list shows for this node from cluster version 2 on. Peer URLs count only if
    /// they contain the node's address, and none were set by a reservation or an update.
    pub fn advertise(&mut self, urls: Urls) {
        self.replica.change_settings(|settings| settings.urls = urls);
    }

    /// Tells a node without a log that it has had one, which is damaged. It must precede all events and polls.
    pub fn set_loss(&mut self, loss: DataLoss) {
        self.note_found(|found| found.loss = Some(loss));
    }

    /// Tells the node which restore or recovery has created its data directory. It must precede all events and
    /// polls.
    pub fn set_origin(&mut self, now: Time, origin: Origin) {
        self.now = now;
        self.note_found(|found| found.origin = Some(origin));
    }

    /// Tells the node what its data directory remembers about damage. It must follow [`Node::set_repair`], and precede
    /// all events and polls.
    pub fn set_damage_record(&mut self, mut record: DamageRecord) {
        record.is_read_error |= Reason::ReadError.is_stated_by(&record.cause);
        self.note_found(|found| found.damage = record);
    }

    /// Records that the start has cut a damaged segment. It must precede [`Node::history_given_up`].
    pub fn log_given_up(&mut self, damage: &LogDamage) {
        self.note_found(|found| found.discarded_log = Some(damage.clone()));
    }

    /// Records that the start has given up the history before this revision.
    pub fn history_given_up(&mut self, cause: &str, oldest_kept: Revision) {
        self.note_found(|found| found.discarded_history = Some((cause.to_owned(), oldest_kept)));
    }

    fn note_found(&mut self, fill: impl FnOnce(&mut Found)) {
        let mut found = Found::default();
        fill(&mut found);
        self.replica.note_found(self.now, found);
    }

    /// Names the client of a request for a page, in the batch of that request and before its event. Clients share
    /// the read threads.
    pub fn name_reader(&mut self, token: Token, client: ClientKey) {
        self.reads.entry(token).or_default().client = client;
    }

    /// Lets a linearizable or stale [`Request::Get`] read further keys, in the batch of that request and before its
    /// event. The answer may then be an [`Answer::Range`]: it covers the first `count` of all keys, at least one, and
    /// has the records of those that exist, in the same order.
    pub fn name_further_keys(&mut self, token: Token, keys: Box<[Bytes]>) {
        self.reads.entry(token).or_default().further_keys = Some(keys);
    }

    /// Handles an event. The resulting effects are returned by the next [`Node::poll`].
    pub fn handle(&mut self, now: Time, event: Event) {
        self.now = now;
        let input = input_of(event, |token| self.reads.remove(&token).unwrap_or_default());
        self.pass(input);
    }

    fn pass(&mut self, input: Input) -> Handled {
        self.replica.handle(self.now, input)
    }

    /// Adds a warning of the driver to [`Node::warnings`] until this time, in place of an earlier one of its kind.
    pub fn warn(&mut self, warning: Warning, until: Time) {
        self.pass(Input::Warning { warning, until });
    }

    /// Tells the node whether a watch needs previous records; see [`Store::keep_replaced`].
    pub fn keep_replaced(&mut self, is_wanted: bool) {
        self.pass(Input::KeepReplaced(is_wanted));
    }

    /// Tells the node that a reader has found damage in the store with its [`Node::store_number`]. The job of that
    /// reader needs no answer. `cause` names the file.
    ///
    /// Returns `false` if repairs are off, or the node is the only voter. The driver must then stop the process.
    #[must_use]
    pub fn state_damaged(&mut self, cause: &str) -> bool {
        let cause = cause.to_owned();
        let input = match Reason::ReadError.is_stated_by(&cause) {
            true => Input::StateUnreadable { cause },
            false => Input::StateDamaged { cause },
        };
        self.pass(input) == Handled::Accepted
    }

    /// Replaces the cause of [`Node::state_damaged`] by a more exact one.
    pub fn describe_damage(&mut self, cause: String) {
        self.pass(Input::DamageLocated { cause });
    }

    /// Tells the node that the store of [`Node::take_switch`] is the current one. All later effects refer to it.
    pub fn state_switched(&mut self, now: Time) {
        self.now = now;
        self.pass(Input::StoreSwitched);
    }

    /// Passes on the result of [`History::take_repair`](crate::store::history::History::take_repair), before the
    /// events of the reader that has met the damage.
    pub fn history_repair(&mut self, repair: &HistoryRepair) {
        self.pass(Input::HistoryRepair(repair.clone()));
    }

    /// Reports the damage that [`Effect::Fetch`] has met, in place of an answer. Returns false if no cut can remove it,
    /// because the node has not applied its entries or must not repair itself.
    #[must_use]
    pub fn fetch_damaged(&mut self, fetch: Fetch, damage: LogDamage) -> bool {
        self.pass(Input::FetchDamaged { fetch, damage }) == Handled::Accepted
    }

    /// Handles the result of [`check_and_locate`](crate::cold_files::check_and_locate), like [`Event::FilesChecked`].
    pub fn files_checked(&mut self, now: Time, checked: FilesChecked, of_log: Option<LogDamage>) {
        self.now = now;
        self.pass(Input::FilesChecked { checked, of_log });
    }

    /// Makes the state deviate from the log, like a defect of memory or program. Only for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub fn corrupt_state(&mut self) {
        self.replica.corrupt_state();
    }

    /// Appends one batch of effects to `effects`, for everything that was handled since the last poll.
    pub fn poll(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.now = now;
        self.reads.clear();
        self.replica.poll(now, &mut self.outputs);
        for output in self.outputs.drain(..) {
            match output {
                // No effect carries a mend, so the node copies the state.
                Output::Mend(job) if matches!(*job, MendJob::Begin { .. }) => {
                    let failed = Mended::Failed("its driver cannot do that".to_owned());
                    self.replica.handle(now, Input::Mended(Box::new(failed)));
                }
                Output::RecordDamage(record) => self.record = Some(*record),
                Output::SwitchStore(store) => self.switch = Some(store),
                // For a restart, programs ask `is_superseded` and `is_removed`.
                output => effects.extend(effect_of(output)),
            }
        }
    }

    /// Returns a record to store, after a poll. Records must become durable in order, and before the parts of
    /// snapshots that this poll has passed on.
    pub fn take_damage_record(&mut self) -> Option<DamageRecord> {
        self.record.take()
    }

    /// Returns a received store that the driver must durably make the current one, after a poll. The log stays as it
    /// is. Answered by [`Node::state_switched`].
    pub fn take_switch(&mut self) -> Option<StoreNumber> {
        self.switch.take()
    }

    /// Latest time at which [`Node::poll`] must be called again. It must also be called after each
    /// [`Node::handle`].
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        self.replica.next_deadline()
    }

    /// The latest repair of each kind.
    #[must_use]
    pub fn repairs(&self) -> Vec<Repair> {
        self.replica.repairs()
    }

    /// Returns whether the node cannot continue with its data directory. The driver then stops it, and starts it again:
    /// - with an empty directory, if it was restored and has never served, and a peer has started the cluster;
    /// - with its new identity and without its damaged files, if it was admitted; see [`Node::set_loss`];
    /// - with another identity, if it has no log and its identity has had one;
    /// - like a damaged node, if it has created an empty cluster in place of a member.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.replica
            .restart()
            .is_some_and(|restart| restart != Restart::Removed)
    }

    /// Returns whether a member has reported the removal of this node, which is final. The driver then sends the
    /// clients elsewhere.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.replica.is_removed()
    }

    /// Dangers to the data. The answer to [`Request::NodeInfo`] contains their texts.
    #[must_use]
    pub fn warnings(&self, now: Time) -> Vec<Warning> {
        self.replica.warnings(now)
    }

    /// The applied state, after a poll, if a watch can begin there without asking the leader. That state may lag, but
    /// contains everything that this node has shown to a client, and its users are known.
    #[must_use]
    pub fn local_watch_start(&self) -> Option<Header> {
        self.replica.local_watch_start()
    }

    /// Identity of the node's data directory.
    #[must_use]
    pub fn identity(&self) -> NodeId {
        self.replica.identity()
    }

    /// Public id of the node. Before its admission this is its identity.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.replica.member_id()
    }

    /// The committed members and reservations.
    #[must_use]
    pub fn member_list(&self) -> MemberList {
        self.replica.member_list()
    }

    /// The consensus core, if the node belongs to a cluster; for status and the simulator's observer.
    #[must_use]
    pub fn raft(&self) -> Option<&raft::Raft> {
        self.replica.raft()
    }

    /// The store, if the node belongs to a cluster.
    #[must_use]
    pub fn store(&self) -> Option<&Store> {
        self.replica.store()
    }

    /// Progress of the scrub, if the node belongs to a cluster.
    #[must_use]
    pub fn scrub(&self) -> Option<ScrubStatus> {
        self.replica.scrub()
    }

    /// Finding that made this replica stop serving, if it has diverged.
    #[must_use]
    pub fn quarantine(&self) -> Option<&Quarantine> {
        self.replica.quarantine()
    }

    /// Number of the store that [`Node::store`] returns. It changes as soon as a snapshot is received
    /// completely.
    #[must_use]
    pub fn store_number(&self) -> Option<StoreNumber> {
        self.replica.store_number()
    }

    /// Returns whether the applied users may decide about local reads.
    #[must_use]
    pub fn knows_users(&self, now: Time) -> bool {
        self.replica.knows_users(now)
    }

    /// Latest time for which it is proven that the store contains everything acknowledged before.
    #[must_use]
    pub fn fresh_as_of(&self) -> Option<Time> {
        self.replica.fresh_as_of()
    }

    /// Returns whether the graceful shutdown has started and all pending requests are answered.
    #[must_use]
    pub fn is_shut_down(&self) -> bool {
        self.replica.is_shut_down()
    }

    /// Returns whether leadership is being transferred because of a graceful shutdown. It is worth a short
    /// wait.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.replica.is_handing_over()
    }

    /// Role, leader, indices, members, and readiness.
    #[must_use]
    pub fn status(&self, now: Time) -> Status {
        self.replica.status(now)
    }

    /// The cluster version, the highest one of this build, and the repairs.
    #[must_use]
    pub fn info(&self) -> NodeInfo {
        self.replica.info()
    }

    /// See [`Node::set_repair`].
    #[must_use]
    pub fn may_repair(&self) -> bool {
        self.replica.settings().may_repair
    }

    /// Returns whether the node neither applies nor serves because of damage. A snapshot must then share no files with
    /// the current store.
    #[must_use]
    pub fn is_state_damaged(&self) -> bool {
        self.replica.is_state_damaged()
    }

    /// The work that waits at this node.
    #[must_use]
    pub fn backlog(&self, now: Time) -> Backlog {
        self.replica.backlog(now)
    }

    /// Collects the statistics. This allocates memory, so it is meant for periodic collection and not for
    /// each request.
    #[must_use]
    pub fn statistics(&self, now: Time) -> NodeStatistics {
        self.replica.statistics(now)
    }

    /// Present log time, in microseconds; `None` before the node belongs to a cluster.
    #[must_use]
    pub fn log_time_us(&self, now: Time) -> Option<u64> {
        self.replica.log_time_us(now)
    }
}
