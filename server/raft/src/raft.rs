//! The node: state shared by all roles, and the current role. Every event enters here and is passed to the
//! role.

use std::time::Duration;

use crate::role::{Candidate, Follower, Next, PreCandidate, Role};
use crate::shared::Shared;
use crate::simulation::{mark, mutant, planted};
use crate::{
    Config, Configuration, Entry, EntryId, EntryKind, Fetch, FetchPurpose, Index, NodeId, Proposal,
    ProposeError, ReadError, ReadId, Ready, RestoreError, Restored, StepDown, Term, Time, Transition,
    WriteNumber,
};

/// Role of a node, for status and logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Requests pre-votes.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Leads the group.
    Leader,
}

/// One Raft group on one node.
///
/// Every call takes the present time, and none blocks. After any other call, call [`Raft::take_ready`] until
/// it is empty.
#[derive(Debug)]
pub struct Raft {
    pub(crate) shared: Shared,
    pub(crate) role: Role,
}

impl Raft {
    /// Creates a node from its durable state, as a follower without a leader. `seed` must be a new random
    /// number at each start. It drives the election time-outs, and the ids by which the node tells the answers to
    /// its reads from those to a former process (R93).
    ///
    /// # Errors
    /// When the durable state is inconsistent (R43, R46) or the settings are invalid.
    pub fn new(
        id: NodeId,
        config: Config,
        restored: Restored,
        seed: u64,
        now: Time,
    ) -> Result<Raft, RestoreError> {
        config.validate()?;
        restored.check()?;
        let mut shared = Shared::new(id, config, restored, seed);
        let is_committed = shared.configurations.latest_index() <= shared.commit()
            || mutant("X24_last_voter_forgets_its_promise");
        let is_alone = shared.configuration() == &Configuration::of_voters([id]);
        // The leader that has appended this configuration can hold a lease until it has committed it (R71).
        if is_alone && (is_committed || !shared.config.leader_leases.are_on()) {
            shared.election_deadline = now;
        } else {
            shared.restart_election_timer(now);
            shared.promise_lease(now);
            planted!("X24_lease_forgotten_at_restart" => shared.forget_promise());
        }
        Ok(Raft {
            shared,
            role: Role::Follower(Follower::default()),
        })
    }

    /// Latest time at which [`Raft::tick`] must be called.
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        let election = self.shared.campaign_at();
        match &self.role {
            Role::Follower(follower) => election.min(follower.next_read_check()),
            Role::PreCandidate(_) | Role::Candidate(_) => election,
            Role::Leader(leader) => leader.next_deadline(&self.shared),
        }
    }

    /// Handles time-outs and heartbeats. Does nothing if none is due.
    pub fn tick(&mut self, now: Time) {
        let is_due = now >= self.shared.campaign_at();
        let next = match &mut self.role {
            Role::Leader(leader) => leader.tick(&mut self.shared, now),
            Role::Follower(follower) => {
                follower.tick(&mut self.shared, now);
                if is_due { Next::PreCampaign } else { Next::Stay }
            }
            // No majority answered in time, perhaps because of a split vote: try again with a new time-out
            // (paper §5.2).
            Role::PreCandidate(_) | Role::Candidate(_) => {
                if is_due {
                    Next::PreCampaign
                } else {
                    Next::Stay
                }
            }
        };
        self.enter(now, next);
    }

    /// Ignores the last `by` of time, in which this node's process did not run, or its clock jumped: it could
    /// not hear the other nodes. Call it before anything else that happens at this moment. Leases are not
    /// affected: they follow the clock.
    pub fn overslept(&mut self, by: Duration) {
        mark("time in which this node did not run is not counted");
        self.shared.overslept(by);
        match &mut self.role {
            Role::Follower(follower) => follower.overslept(by),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(leader) => leader.overslept(by),
        }
    }

    /// Appends a batch to the leader's log, in order, as a whole or not at all. Returns the id of the first
    /// entry; the others follow it.
    ///
    /// # Errors
    /// When this node does not lead, leadership is being transferred, or too many accepted entries are not
    /// committed. A batch is always accepted if there are none.
    ///
    /// # Panics
    /// When the batch is empty or contains a configuration.
    pub fn propose(&mut self, now: Time, proposals: Vec<Proposal>) -> Result<EntryId, ProposeError> {
        assert!(!proposals.is_empty(), "a batch holds at least one proposal");
        assert!(
            proposals
                .iter()
                .all(|proposal| proposal.kind != EntryKind::Configuration),
            "configurations have a call of their own"
        );
        planted!("X29_proposal_stamped_with_a_newer_term" if self.follows() => return Ok(self.append(proposals)));
        match &mut self.role {
            Role::Leader(leader) => leader.propose(&mut self.shared, now, proposals),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => Err(ProposeError::NotLeader {
                leader: self.leader(),
            }),
        }
    }

    /// Makes a leader announce the commit of all entries so far without
    /// [`commit_notice_delay`](crate::Config::commit_notice_delay), because a follower waits for one of them.
    pub fn expedite_commit_notice(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.expedite_commit_notice(&self.shared);
        }
    }

    /// Requests a read index for a batch of reads; the result is in [`Ready::reads`]. Works in every role: a
    /// follower asks the leader.
    ///
    /// # Errors
    /// When no leader is known, or too many batches are waiting.
    pub fn read(&mut self, now: Time, id: ReadId) -> Result<(), ReadError> {
        match &mut self.role {
            Role::Leader(leader) => leader.read(&self.shared, id),
            Role::Follower(follower) => follower.read(&mut self.shared, now, id),
            Role::PreCandidate(_) | Role::Candidate(_) => Err(ReadError::NoLeader),
        }
    }

    /// Notes that all writes up to `number` are durable.
    ///
    /// # Panics
    /// When no such write was handed out.
    pub fn persisted(&mut self, now: Time, number: WriteNumber) {
        let before = self.shared.log.persisted();
        self.shared.finish_writes(now, number);
        let next = match &mut self.role {
            Role::Follower(follower) => {
                follower.persisted(&mut self.shared, before);
                Next::Stay
            }
            Role::PreCandidate(_) => Next::Stay,
            Role::Candidate(candidate) => candidate.persisted(&self.shared),
            Role::Leader(leader) => {
                leader.persisted(&mut self.shared, before);
                Next::Stay
            }
        };
        self.shared.evict();
        self.enter(now, next);
    }

    /// Notes that the state machine has applied everything up to `index`.
    ///
    /// # Panics
    /// When `index` is beyond the entries that were handed out.
    pub fn applied(&mut self, index: Index) {
        self.shared.apply.applied_up_to(index);
        self.shared.evict();
    }

    /// Takes the entries that a [`Fetch`] requested: at least one, without gaps from `fetch.from` on.
    ///
    /// # Panics
    /// When there are none, or they do not start at `fetch.from`: an error while reading the own log is
    /// fatal, never an empty answer (R25).
    pub fn fetched(&mut self, _now: Time, fetch: Fetch, entries: Vec<Entry>) {
        assert!(
            entries.first().is_some_and(|first| first.id.index == fetch.from),
            "a fetch gives entries from {} on, got {:?}",
            fetch.from,
            entries.first().map(|first| first.id)
        );
        if !self.shared.close_fetch(&fetch) {
            return;
        }
        match (fetch.purpose, &mut self.role) {
            (FetchPurpose::Apply, _) => self.shared.apply.take_fetched(&self.shared.log, entries),
            (FetchPurpose::Peer(peer), Role::Leader(leader)) => {
                leader.fetched(&mut self.shared, peer, entries)
            }
            (FetchPurpose::Peer(_), _) => mark("stale fetch dropped"),
        }
    }

    /// Notes that the entries of a [`Fetch`] for a peer no longer exist: after the request, the entries of a
    /// new leader replaced them, or they were compacted. The peer receives what the log holds now.
    ///
    /// # Panics
    /// When the fetch was for [`FetchPurpose::Apply`] and no snapshot was installed since: entries that are
    /// committed and not applied are never removed (R25).
    pub fn fetch_gone(&mut self, fetch: Fetch) {
        let is_open = self.shared.close_fetch(&fetch);
        assert!(
            !is_open || fetch.purpose != FetchPurpose::Apply,
            "committed entries from {} on are gone before they were applied",
            fetch.from
        );
        mark("fetched entries were gone");
    }

    /// Notes that the connection to `peer`'s process was reset: the process may be dead, and unacknowledged
    /// appends are lost.
    pub fn peer_reset(&mut self, now: Time, peer: NodeId) {
        self.shared.patience.forget(peer);
        match &mut self.role {
            Role::Follower(follower) if follower.leader() == Some(peer) => {
                follower.leader_reset(&mut self.shared, now);
            }
            Role::Leader(leader) => leader.peer_reset(peer),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Campaigns at once if there was no leader yet. Meant for the bootstrapping node, as soon as other
    /// members can vote: waiting for a leader that can not exist would only cost time. The campaign starts
    /// with a pre-vote, so it disturbs no leader.
    pub fn campaign_first(&mut self, now: Time) {
        let has_nobody_led = self.last().index == Index::FIRST && self.leader().is_none();
        if has_nobody_led && matches!(self.role, Role::Follower(_) | Role::PreCandidate(_)) {
            // An overdue deadline stays, because the time of a slow vote will still be added to it.
            self.shared.election_deadline = self.shared.election_deadline.min(now);
        }
    }

    /// Notes that another member is running. A node that has neither voted nor heard a leader since its restart
    /// then campaigns early, because the whole cluster may have restarted. The campaign starts with a pre-vote,
    /// so it disturbs no leader.
    pub fn member_appeared(&mut self, now: Time) {
        let shared = &mut self.shared;
        if !shared.is_starting || shared.log.last().index == Index::FIRST {
            return;
        }
        let heartbeat = shared.config.heartbeat_interval;
        // A live leader is heard within two heartbeats. With leases, voters refuse for some time after their
        // start (R71).
        let mut delay = heartbeat * 2;
        if shared.config.leader_leases.are_on() {
            delay += shared.config.min_election_timeout;
        }
        // All nodes see each other at about the same time. They take turns, so that their votes do not split.
        for _ in shared.configuration().voters.range(..shared.id) {
            delay += heartbeat;
        }
        shared.election_deadline = shared.election_deadline.min(now.after(delay));
    }

    /// Returns everything that must happen next. Call it until the result is empty, after any other call.
    ///
    /// A leader sends new entries here, so that several proposals before one call leave as one append.
    pub fn take_ready(&mut self, now: Time) -> Ready {
        if let Role::Leader(leader) = &mut self.role {
            leader.start_due_round(&mut self.shared, now);
            leader.replicate(&mut self.shared, now);
            let next = leader.retire_if_dropped(&mut self.shared, now);
            self.enter(now, next);
        }
        let mut ready = self.shared.take_ready(now);
        if let Role::Leader(leader) = &mut self.role {
            ready.snapshots = leader.snapshots_to_send(self.shared.term());
            ready.leave_joint = leader.joint_to_leave(&self.shared);
        }
        ready
    }

    /// Enters the role that a role asked for, and those that follow from it.
    pub(crate) fn enter(&mut self, now: Time, next: Next) {
        let mut next = next;
        while next != Next::Stay {
            next = match next {
                Next::Stay => Next::Stay,
                Next::PreCampaign => self.become_pre_candidate(now),
                Next::Campaign(campaign) => {
                    self.leave_role(StepDown::HigherTerm);
                    self.role = Role::Candidate(Candidate::campaign(&mut self.shared, now, campaign));
                    Next::Stay
                }
                Next::Lead => {
                    self.become_leader(now);
                    Next::Stay
                }
                Next::StepDown(reason) => {
                    self.follow(now, self.shared.term(), None, reason);
                    Next::Stay
                }
            };
        }
    }

    fn become_pre_candidate(&mut self, now: Time) -> Next {
        self.leave_role(StepDown::HigherTerm);
        let (candidate, next) = PreCandidate::ask(&mut self.shared, now);
        self.role = Role::PreCandidate(candidate);
        next
    }

    fn become_leader(&mut self, now: Time) {
        match std::mem::replace(&mut self.role, Role::Follower(Follower::default())) {
            Role::Candidate(candidate) => {
                self.role = Role::Leader(candidate.into_leader(&mut self.shared, now));
            }
            other => unreachable!("only a candidate wins a vote, not {other:?}"),
        }
    }

    /// Becomes a follower of `leader` in `term`, which is the present one or a higher one (R5). The election
    /// timer continues: a new term alone is no reason to wait longer (R6).
    pub(crate) fn follow(&mut self, now: Time, term: Term, leader: Option<NodeId>, reason: StepDown) {
        let led = matches!(self.role, Role::Leader(_));
        planted!("X03_vote_cleared_on_step_down" if term <= self.shared.term() => self.forget_own_vote());
        self.leave_role(reason);
        if term > self.shared.term() {
            self.shared.enter_term(term);
        }
        if led {
            self.shared.restart_election_timer(now);
        }
        self.role = Role::Follower(Follower::of(leader));
        self.shared.report_follows(leader);
    }

    /// Ends the present role, with an answer to everything that waits for it. Leaves a follower without a
    /// leader.
    fn leave_role(&mut self, reason: StepDown) {
        match std::mem::replace(&mut self.role, Role::Follower(Follower::default())) {
            Role::Follower(follower) => follower.leave(&mut self.shared),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(leader) => {
                let term = self.shared.term();
                self.shared.report(Transition::SteppedDown { term, reason });
                leader.leave(&mut self.shared);
            }
        }
    }

    /// Identity of this node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// Returns whether the present term is durable. No message may show it before that (R5). The core ensures
    /// this for its own messages; callers that send others in its term must check it.
    #[must_use]
    pub fn is_term_durable(&self) -> bool {
        self.shared.is_hard_state_persisted()
    }

    /// Latest known term; durable before any message shows it.
    #[must_use]
    pub fn term(&self) -> Term {
        self.shared.term()
    }

    /// Present role.
    #[must_use]
    pub fn role(&self) -> RoleName {
        match self.role {
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    /// Leader of the current term, if known; this node itself if it leads.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader(),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.shared.id),
        }
    }

    /// Time since the last message of a leader (zero if this node leads); `None`: there was none since the
    /// process started.
    #[must_use]
    pub fn leader_contact(&self, now: Time) -> Option<Duration> {
        match self.role {
            Role::Leader(_) => Some(Duration::ZERO),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                self.shared.leader_contact.map(|contact| now.since(contact))
            }
        }
    }

    /// Last entry that is known to be committed.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.shared.commit()
    }

    /// Returns whether a write that was handed out contains the present commit index.
    #[must_use]
    pub fn is_commit_written(&self) -> bool {
        self.shared.is_commit_written()
    }

    /// Requests a write that stores the commit index, which otherwise waits for the next entries. A write with
    /// entries stores it only up to the entry before them, so a second call can be necessary.
    pub fn write_commit(&mut self) {
        self.shared.write_commit();
    }

    /// Time at which the oldest unfinished write was handed out; `None`: there is none.
    #[must_use]
    pub fn writes_since(&self) -> Option<Time> {
        self.shared.log.oldest_write_started()
    }

    /// Last entry that is durable here.
    #[must_use]
    pub fn persisted_index(&self) -> Index {
        self.shared.log.persisted()
    }

    /// Last entry of the log, durable or not.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.shared.log.last()
    }

    /// Entry after which the log starts. A peer that lacks this entry needs a snapshot.
    #[must_use]
    pub fn base(&self) -> EntryId {
        self.shared.log.base()
    }

    /// Latest configuration in the log, committed or not (thesis 4.1).
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.shared.configuration()
    }

    /// Latest committed configuration: the present one, or the one before it.
    #[must_use]
    pub fn committed_configuration(&self) -> &Configuration {
        self.shared.configurations.committed(self.shared.commit())
    }

    /// Returns whether this leader has committed an entry of its own term, and may thus serve reads and
    /// accept configuration changes (R57, R68). False if this node does not lead.
    #[must_use]
    pub fn has_committed_in_term(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.has_committed_in_term(&self.shared),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }
}
