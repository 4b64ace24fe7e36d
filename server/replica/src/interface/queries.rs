//! What a driver can read of a replica. None of it changes anything.

use raftkv_protocol::{
    Address, ClusterVersion, Header, Member, MemberId, MemberList, NodeId, NodeInfo, Repair, Revision,
    RoleName, Status,
};
use raftkv_raft::{self as raft, Time};
use raftkv_store::{IdempotencyKeys, Store, StoreNumber};

use super::{Phase, Replica};
use crate::io::restart::Restart;
use crate::membership::rejoin::loss::RejoinProgress;
use crate::membership::settings::DifferingSetting;
use crate::running::RunningNode;
use crate::running::alarms::Alarms;
use crate::running::pause_detector::PauseDetector;
use crate::settings::ReplicaSettings;
use crate::state::mode::{Gate, Mode, Outage, SHUTTING_DOWN};
use crate::storage::history_cuts::ShortHistory;
use crate::{Backlog, NodeStatistics, Quarantine, ScrubStatus, Warning};

impl Replica {
    /// Whether the node votes, applies and serves.
    #[must_use]
    pub fn mode(&self) -> Mode {
        let mode = self
            .running()
            .map_or(Mode::UNINITIALIZED, |running| running.shared.mode());
        let outage = self.is_stopping.then_some(Outage::Stopping).or(mode.outage);
        Mode { outage, ..mode }
    }

    /// Whether the node can serve its clients, as of the last poll.
    #[must_use]
    pub fn gate(&self) -> Gate {
        // Before its admission is applied, a node knows neither the data nor who may see it.
        let outage = match self.running().filter(|_| self.knows_cluster()) {
            Some(running) => match self.mode().outage {
                Some(outage) => outage,
                None => return running.gate(),
            },
            None => Outage::Uninitialized,
        };
        let ends_by_itself = matches!(
            outage,
            Outage::Uninitialized | Outage::Restoring | Outage::Suspended | Outage::OldVersion
        );
        match self.opening_until.is_some() && ends_by_itself && !self.is_rejoining() {
            true => Gate::Opening,
            false => Gate::Closed(outage),
        }
    }

    /// Returns whether the node has yet to catch up for the first time. That also ends after a minute without a leader (R162).
    #[must_use]
    pub fn is_starting(&self) -> bool {
        match &self.phase {
            // A removed node only waits for its operator.
            Phase::NewNode(new_node) => !new_node.rejoining.is_removed(),
            Phase::Creating { .. } => true,
            Phase::Running(running) => running.is_starting(),
        }
    }

    /// Returns whether the node was a member, and has lost its log. Its cluster then serves without it.
    fn is_rejoining(&self) -> bool {
        match &self.phase {
            Phase::NewNode(new_node) => new_node.rejoining.cause().is_some(),
            Phase::Creating { .. } | Phase::Running(_) => self.rejoin.is_some(),
        }
    }

    /// The message for clients and operators about an outage.
    pub(super) fn explain(&self, now: Time, outage: Outage) -> String {
        match &self.phase {
            _ if outage == Outage::Stopping => SHUTTING_DOWN.to_owned(),
            Phase::NewNode(new_node) => new_node.explanation(now),
            Phase::Creating { .. } => "the cluster is being formed, retry".to_owned(),
            Phase::Running(_) if outage == Outage::Uninitialized => {
                "this node is joining its cluster, and has not received the data yet; use another node"
                    .to_owned()
            }
            Phase::Running(running) => running.shared.explain(outage),
        }
    }

    /// The settings.
    #[must_use]
    pub fn settings(&self) -> &ReplicaSettings {
        &self.settings
    }

    /// Returns whether the node neither applies nor serves because of damage. A snapshot must then share no files with
    /// the current store.
    #[must_use]
    pub fn is_state_damaged(&self) -> bool {
        self.running()
            .is_some_and(|running| !running.shared.mode().applies)
    }

    /// The latest repair of each kind.
    #[must_use]
    pub fn repairs(&self) -> Vec<Repair> {
        let of_history = self.running().and_then(|running| running.discarding.repair());
        let of_state = self.running().and_then(RunningNode::state_repair);
        of_history
            .into_iter()
            .chain(of_state)
            .chain(self.rejoin_repair())
            .collect()
    }

    fn rejoin_repair(&self) -> Option<Repair> {
        match &self.phase {
            Phase::NewNode(new_node) => new_node.repair(),
            Phase::Creating { .. } | Phase::Running(_) => self.rejoin.as_ref().map(RejoinProgress::repair),
        }
    }

    /// The reason why the node cannot continue with its data directory.
    pub(crate) fn restart(&self) -> Option<Restart> {
        match &self.phase {
            Phase::NewNode(new_node) => new_node.rejoining.restart,
            Phase::Creating { .. } => None,
            Phase::Running(running) => running.restart(),
        }
    }

    /// Returns whether a member has reported the removal of this node, which is final. The driver then sends the
    /// clients elsewhere.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        match &self.phase {
            Phase::NewNode(new_node) => new_node.rejoining.is_removed(),
            Phase::Creating { .. } => false,
            Phase::Running(running) => running.shared.participation.is_removed(),
        }
    }

    /// Dangers to the data. The answer to `Request::NodeInfo` contains their texts.
    #[must_use]
    pub fn warnings(&self, now: Time) -> Vec<Warning> {
        let own = self
            .running()
            .into_iter()
            .flat_map(|running| running.warnings(now));
        own.chain(self.reported.current(now)).collect()
    }

    /// The settings in which this node differs from the other members. They are no [`Warning`], because installed alert rules
    /// page for each new kind of those, and would do so during a rolling change.
    #[must_use]
    pub fn differing_settings(&self, now: Time) -> Vec<DifferingSetting> {
        self.running()
            .map(|running| running.differing_settings(now))
            .unwrap_or_default()
    }

    /// The age of the oldest change in this node's history, in whole seconds; `None`: it has none.
    #[must_use]
    pub fn history_seconds(&self, now: Time) -> Option<u64> {
        Some(self.running()?.history_age(now)?.as_secs())
    }

    /// The limit that has made the history shorter than its setting, if any. That is no [`Warning`], because no data is in
    /// danger, and installed alert rules page for each new kind of those.
    #[must_use]
    pub fn short_history(&self, now: Time) -> Option<ShortHistory> {
        self.running()?.short_history(now)
    }

    /// The members with a nearly full disk or with other data.
    #[must_use]
    pub fn alarms(&self, now: Time) -> Alarms {
        self.running()
            .map(|running| running.alarms(now))
            .unwrap_or_default()
    }

    /// The applied state, after a poll, if a watch can begin there without asking the leader. That state may lag, but
    /// contains everything that this node has shown to a client, and its users are known.
    #[must_use]
    pub fn local_watch_start(&self) -> Option<Header> {
        let running = self.running().filter(|_| !self.is_stopping)?;
        running.local_watch_start(&self.out)
    }

    /// What the node knows about its own pauses, after a poll; `None`: it has no log yet.
    #[must_use]
    pub fn pause_detector(&self) -> Option<PauseDetector> {
        self.running().map(|running| running.pause_detector)
    }

    /// Identity of the node's data directory.
    #[must_use]
    pub fn identity(&self) -> NodeId {
        self.settings.introduction.identity
    }

    /// Public id of the node. Before its admission this is its identity.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        let known = self.running().and_then(|running| running.shared.member_id());
        known.unwrap_or_else(|| self.identity().into())
    }

    /// The committed members and reservations.
    #[must_use]
    pub fn member_list(&self) -> MemberList {
        self.running()
            .map(|running| running.shared.member_list())
            .unwrap_or_default()
    }

    /// The consensus core, if the node belongs to a cluster; for status and the simulator's observer.
    #[must_use]
    pub fn raft(&self) -> Option<&raft::Raft> {
        self.running().map(|running| &running.shared.raft)
    }

    /// The term of the leader; `None`: no leader is known, or this learner has not heard it for a while.
    #[must_use]
    pub fn leader_term(&self, now: Time) -> Option<raft::Term> {
        let shared = &self.running()?.shared;
        shared.has_leader(now).then(|| shared.raft.term())
    }

    /// The store, if the node belongs to a cluster.
    #[must_use]
    pub fn store(&self) -> Option<&Store> {
        self.running().map(|running| &running.shared.store)
    }

    /// Progress of the scrub, if the node belongs to a cluster.
    #[must_use]
    pub fn scrub(&self) -> Option<ScrubStatus> {
        self.running().map(|running| running.scrub_progress())
    }

    /// Finding that made this replica stop serving, if it has diverged.
    #[must_use]
    pub fn quarantine(&self) -> Option<&Quarantine> {
        self.running()
            .and_then(|running| running.shared.quarantine.as_ref())
    }

    /// Number of the store that [`Replica::store`] returns. It changes as soon as a snapshot is received
    /// completely.
    #[must_use]
    pub fn store_number(&self) -> Option<StoreNumber> {
        self.running().map(|running| running.shared.store_number)
    }

    /// Returns whether the node has caught up with a leader since its start and its last snapshot.
    pub fn has_caught_up(&self) -> bool {
        self.running()
            .is_some_and(|running| running.starting.has_caught_up())
    }

    /// Returns whether the node has a log, and has applied its own admission.
    #[must_use]
    pub fn knows_cluster(&self) -> bool {
        self.running()
            .is_some_and(|running| running.starting.knows_cluster(&running.shared))
    }

    /// The revision that the node reports about itself; 0: it does not know its cluster yet.
    pub(super) fn revision(&self) -> Revision {
        self.store()
            .filter(|_| self.knows_cluster())
            .map_or(Revision(0), Store::revision)
    }

    /// Returns whether the applied users may decide about local reads.
    #[must_use]
    pub fn knows_users(&self, now: Time) -> bool {
        self.running()
            .is_some_and(|running| running.starting.knows_users(&running.shared, now))
    }

    /// Latest time for which it is proven that the store contains everything acknowledged before.
    #[must_use]
    pub fn fresh_as_of(&self) -> Option<Time> {
        self.running()?.shared.fresh_as_of
    }

    /// Returns whether the graceful shutdown has started and all pending requests are answered.
    #[must_use]
    pub fn is_shut_down(&self) -> bool {
        self.is_stopping && self.out.waiting() == 0
    }

    /// Returns whether leadership is being transferred because of a graceful shutdown. It is worth a short
    /// wait.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.is_stopping
            && self
                .running()
                .is_some_and(|running| running.shared.could_hand_over())
    }

    /// Role, leader, indices, members, and readiness.
    #[must_use]
    pub fn status(&self, now: Time) -> Status {
        match &self.phase {
            Phase::Running(running) => Status {
                revision: self.revision(),
                ..running.status(now)
            },
            Phase::NewNode(_) | Phase::Creating { .. } => Status {
                name: self.settings.introduction.name.clone(),
                role: RoleName::Learner,
                leader: None,
                term: 0,
                commit_index: 0,
                applied_index: 0,
                revision: self.revision(),
                cluster: None,
                version: self.settings.version.clone(),
                members: Vec::new(),
                ready: false,
                not_ready_because: Some(self.explain(now, Outage::Uninitialized)),
            },
        }
    }

    /// The cluster version, the highest one of this build, and the repairs.
    #[must_use]
    pub fn info(&self) -> NodeInfo {
        let mut info = self
            .running()
            .map_or(NodeInfo::new(None, ClusterVersion::HIGHEST), |running| {
                running.shared.info()
            });
        info.repairs = self.repairs();
        info
    }

    /// The preferred leaders, and the lag of the learners.
    #[must_use]
    pub fn sites(&self, now: Time) -> raftkv_protocol::Sites {
        self.running()
            .map(|running| running.sites(now))
            .unwrap_or_default()
    }

    /// Collects the statistics. This allocates memory, so it is meant for periodic collection and not for
    /// each request.
    #[must_use]
    pub fn statistics(&self, now: Time) -> NodeStatistics {
        NodeStatistics {
            status: self.status(now),
            waiting_requests: self.out.waiting(),
            running: self.running().map(|running| running.statistics(now)),
        }
    }

    /// The work that waits at this node.
    #[must_use]
    pub fn backlog(&self, now: Time) -> Backlog {
        let backlog = self.running().map(|running| running.backlog(now));
        backlog.unwrap_or_default()
    }

    /// The entry for whose lookups all later ones wait, if this node leads: the name of its client, and its start.
    #[must_use]
    pub fn running_entry(&self) -> Option<(Option<&str>, Time)> {
        self.running()?.running_entry()
    }

    /// Present log time, in microseconds; `None` before the node belongs to a cluster.
    #[must_use]
    pub fn log_time_us(&self, now: Time) -> Option<u64> {
        self.running().map(|running| running.shared.log_time_now_us(now))
    }

    /// Statistics of the idempotency keys; `None` until the node belongs to a cluster.
    #[must_use]
    pub fn idempotency_keys(&self, now: Time) -> Option<IdempotencyKeys> {
        Some(self.store()?.idempotency_keys(self.log_time_us(now)?))
    }

    /// The receiver of an [`Output::Forward`](crate::Output::Forward) to this address; `None`: no member is
    /// there.
    #[must_use]
    pub fn receiver_at(&self, address: &Address) -> Option<NodeId> {
        let shared = &self.running()?.shared;
        if shared.leader_address() == Some(address) {
            return shared.raft.leader().map(|leader| NodeId(leader.0));
        }
        let members = shared.members.current();
        let is_there = |member: &&Member| shared.address_of(raft::NodeId(member.identity.0)) == Some(address);
        let there = members.everyone().filter(is_there).map(|member| member.identity);
        // A successor has the address of the member that it replaces, and an announcement is newer than the log.
        there.max_by_key(|member| {
            (
                !members.is_replaced(*member),
                shared.participation.address(*member).is_some(),
            )
        })
    }
}
