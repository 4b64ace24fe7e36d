//! Holds back the requests that the local state alone would answer, until that state is recent enough.
//!
//! | request | waits until |
//! |---|---|
//! | status, member list | the log is applied up to the stored commit index |
//! | local read, watch from a revision | the node also knows its users (R79) |
//!
//! A node knows its users when it has caught up with a leader since its start and its last snapshot. Without a
//! leader it trusts its own state only if nothing suggests that authentication is enabled: no leader has appeared
//! for a while, the user `root` does not exist, and the rest of the log changes no user.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use raftkv_protocol::{Command, ErrorCode, ROOT, Request, ScrubCommand, WatchStart, decode_inner};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Entry, EntryKind, Fetch, FetchPurpose, Index, Time};

use crate::Output;
use crate::state::outbox::{Asked, Outbox};
use crate::state::shared::SharedState;

/// Size of the entries that one fetch examines.
const FETCH_BYTES: usize = 1 << 20;

/// The knowledge of a node about its users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    /// A leader may still appear until this time.
    Listening(Time),
    /// The entries after the commit index are being read.
    Examining,
    /// No leader has appeared, and the log gives no reason to wait for one.
    Alone,
    NeedsLeader,
    CaughtUp,
}

/// The condition under which a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Replayed,
    UsersKnown,
}

#[derive(Debug)]
struct Held {
    asked: Asked,
    condition: Condition,
}

/// The progress of a node after its start, and the requests that wait for it.
#[derive(Debug)]
pub(crate) struct Starting {
    /// The commit index at the start. Clients may have seen the state up to it.
    stored_commit: Index,
    knowledge: Knowledge,
    held: Vec<Held>,
}

impl Starting {
    pub(crate) fn new(shared: &SharedState, now: Time) -> Starting {
        Starting {
            stored_commit: shared.raft.commit(),
            knowledge: match shared.raft.last().index {
                Index::FIRST => Knowledge::NeedsLeader,
                // A request that arrives at once outlasts this time.
                _ => Knowledge::Listening(now.after(shared.config.leader_wait / 2)),
            },
            held: Vec::new(),
        }
    }

    /// Returns whether the node has caught up with a leader since its start and its last snapshot.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.knowledge == Knowledge::CaughtUp
    }

    /// Returns whether the state, after the replay, includes the entry that has admitted this node. Any earlier state
    /// says nothing about the cluster (R79).
    pub(crate) fn knows_cluster(&self, shared: &SharedState) -> bool {
        let members = shared.members.as_of(shared.applied().max(self.stored_commit));
        members.member(shared.raft.id()).is_some() || members.was_removed(shared.config.introduction.identity)
    }

    /// Returns whether the applied users may decide about local reads.
    pub(crate) fn knows_users(&self, shared: &SharedState, now: Time) -> bool {
        planted!("restart_ignores_changes_of_users_in_the_log" => return self.trusts_applied_users(shared, now));
        let has_met_leader = shared.raft.leader_contact(now).is_some();
        match self.knowledge {
            Knowledge::CaughtUp => true,
            Knowledge::Alone => !has_met_leader,
            Knowledge::Listening(_) | Knowledge::Examining | Knowledge::NeedsLeader => false,
        }
    }

    fn is_replayed(&self, shared: &SharedState) -> bool {
        shared.applied() >= self.stored_commit || mutant("status_answered_during_the_replay")
    }

    /// Notes that a snapshot has replaced the state. The entries after it can change its users.
    pub(crate) fn state_replaced(&mut self) {
        self.knowledge = Knowledge::NeedsLeader;
    }

    /// Returns whether a request has to wait. A status without any time left is a probe, and never waits.
    pub(crate) fn must_wait(&self, shared: &SharedState, now: Time, asked: &Asked) -> bool {
        !self.has_caught_up()
            && condition(&asked.request).is_some_and(|condition| !self.is_met(shared, now, condition))
            && !(matches!(asked.request, Request::Status) && asked.ticket.deadline <= now)
    }

    /// Returns whether the wait is over. A node that serves no data refuses at once.
    fn is_met(&self, shared: &SharedState, now: Time, condition: Condition) -> bool {
        !shared.mode().has_sound_state()
            || match condition {
                Condition::Replayed => self.is_replayed(shared),
                Condition::UsersKnown => self.knows_users(shared, now) || !shared.mode().votes,
            }
    }

    /// Accepts a request that has to wait.
    pub(crate) fn hold(&mut self, asked: Asked) {
        mark("request waits for the start of its node");
        self.held.push(Held {
            condition: condition(&asked.request).expect("only such requests wait"),
            asked,
        });
    }

    /// Follows the progress of the node, and returns the requests whose wait is over. The others end at their
    /// timeout, and at a stop.
    pub(crate) fn poll(
        &mut self,
        shared: &SharedState,
        now: Time,
        (is_caught_up, is_stopping): (bool, bool),
        out: &mut Outbox,
    ) -> Vec<Asked> {
        self.advance(shared, now, is_caught_up, out);
        let mut released = Vec::new();
        for held in std::mem::take(&mut self.held) {
            if self.is_met(shared, now, held.condition) {
                released.push(held.asked);
            } else if is_stopping || now >= self.deadline(shared, &held) {
                let refusal = shared.refusal(ErrorCode::NoLeader, &self.explanation(shared));
                out.answer(held.asked.ticket, refusal);
            } else {
                self.held.push(held);
            }
        }
        released
    }

    fn advance(&mut self, shared: &SharedState, now: Time, is_caught_up: bool, out: &mut Outbox) {
        self.knowledge = match self.knowledge {
            Knowledge::CaughtUp => return,
            _ if is_caught_up => Knowledge::CaughtUp,
            _ if shared.raft.leader_contact(now).is_some() => Knowledge::NeedsLeader,
            Knowledge::Listening(until) if now >= until && self.is_replayed(shared) => {
                // With `root`, one entry that this node has missed can enable authentication.
                match shared.store.auth().user(ROOT).is_some() || shared.has_joined() {
                    true => Knowledge::NeedsLeader,
                    false => examine_after(shared, self.stored_commit, out),
                }
            }
            same => same,
        };
    }

    /// Takes the entries of a fetch for [`own_purpose`]; `None`: a leader has replaced them.
    pub(crate) fn fetched(&mut self, shared: &SharedState, entries: Option<&[Entry]>, out: &mut Outbox) {
        if self.knowledge == Knowledge::Examining {
            self.knowledge = match entries {
                Some(entries @ [.., last]) if !entries.iter().any(changes_users) => {
                    examine_after(shared, last.id.index, out)
                }
                _ => Knowledge::NeedsLeader,
            };
        }
    }

    /// A request waits for a leader only for a short time, and for the progress of the node until its deadline.
    fn deadline(&self, shared: &SharedState, held: &Held) -> Time {
        match self.knowledge == Knowledge::NeedsLeader && shared.raft.leader().is_none() {
            true if held.condition == Condition::UsersKnown => held.asked.ticket.leader_deadline,
            _ => held.asked.ticket.deadline,
        }
    }

    fn explanation(&self, shared: &SharedState) -> String {
        match self.is_replayed(shared) {
            true if shared.raft.leader().is_some() && shared.applied() < shared.raft.commit() => format!(
                "this node is catching up, and has applied {} of {} committed entries; the request changed \
                 nothing, retry or use another node",
                shared.applied(),
                shared.raft.commit()
            ),
            true => {
                "no leader has confirmed yet that this node knows the present users and permissions; the \
                     request changed nothing, retry or use another node"
                    .to_owned()
            }
            false => format!(
                "this node has started, and has applied its log up to entry {} of {}; the request changed \
                 nothing, retry or use another node",
                shared.applied(),
                self.stored_commit
            ),
        }
    }

    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        let listening = match self.knowledge {
            Knowledge::Listening(until) if self.is_replayed(shared) => until,
            _ => Time::NEVER,
        };
        let deadlines = self.held.iter().map(|held| self.deadline(shared, held));
        deadlines.fold(listening, Time::min)
    }
}

/// The purpose of the fetches of this module. The consensus core never fetches for its own node.
pub(crate) fn own_purpose(shared: &SharedState) -> FetchPurpose {
    FetchPurpose::Peer(shared.raft.id())
}

/// Requests the entries after `index`, if there are any.
fn examine_after(shared: &SharedState, index: Index, out: &mut Outbox) -> Knowledge {
    let to = shared.raft.persisted_index();
    if index >= to {
        return Knowledge::Alone;
    }
    mark("end of the log searched for changes of users");
    out.push(Output::Fetch(Fetch {
        purpose: own_purpose(shared),
        from: index.next(),
        to,
        max_bytes: FETCH_BYTES,
    }));
    Knowledge::Examining
}

fn changes_users(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command && matches!(decode_inner(&entry.payload), Ok(Command::Admin(_)))
}

/// The condition of a request; `None`: the log or a leader decides about it, or it shows nothing stored.
fn condition(request: &Request) -> Option<Condition> {
    match request {
        Request::Status => Some(Condition::Replayed),
        Request::MemberTable(member_table) => (!member_table.is_change()).then_some(Condition::Replayed),
        Request::Get { consistency, .. } => consistency.is_local().then_some(Condition::UsersKnown),
        Request::Watch(watch) => {
            matches!(watch.start, WatchStart::Revision(_)).then_some(Condition::UsersKnown)
        }
        // A page of a past revision is read locally at each consistency level.
        Request::Range(_) | Request::History(_) | Request::Backup(_) => Some(Condition::UsersKnown),
        // A scrub names keys only in a quarantine, or for entries that this process has applied.
        Request::Scrub(ScrubCommand::Status) => Some(Condition::Replayed),
        Request::Write(_)
        | Request::Member(_)
        | Request::Lease(_)
        | Request::LeaseKeys { .. }
        | Request::Scrub(ScrubCommand::Start)
        | Request::WatchControl(_)
        | Request::NodeInfo
        | Request::RaiseClusterVersion
        | Request::Auth(_) => None,
    }
}
