//! Strikes that wait for their coverage marks. `../strikes.rs` explains and draws them.

use std::collections::BTreeMap;

use raftkv_protocol::{Answer, PeerMessage, RaftBody};
use raftkv_raft::simulation::{mark, take_marks};
use raftkv_raft::{EntryKind, Transition};
use raftkv_replica::{LogEvent, Output};

use super::{Happening, World};
use crate::schedule::Action;
use crate::strikes::{Strike, Victim};

/// A strike whose step has begun.
struct Waiting {
    /// Number of its step.
    number: usize,
    skips: u32,
    after_us: u64,
}

/// The strikes that wait, by their marks, and the count of all marks so far.
#[derive(Default)]
pub(crate) struct Strikes {
    waiting: BTreeMap<String, Vec<Waiting>>,
    pub(crate) marks: BTreeMap<&'static str, u64>,
}

impl Strikes {
    pub(super) fn wait(&mut self, number: usize, strike: Strike) {
        self.waiting.entry(strike.mark).or_default().push(Waiting {
            number,
            skips: strike.skips,
            after_us: strike.after_us,
        });
    }
}

impl World {
    /// Counts the marks of the last event, which happened at `passer`, and releases the strikes that wait for them.
    pub(crate) fn pass_marks(&mut self, passer: Option<usize>) {
        for (name, count) in take_marks() {
            *self.strikes.marks.entry(name).or_default() += count;
            let Some(waiting) = self.strikes.waiting.get_mut(name) else {
                continue;
            };
            for Waiting { number, after_us, .. } in waiting.extract_if(.., |strike| strike.skips == 0) {
                self.queue
                    .push(self.now + after_us, Happening::Strike { number, passer });
            }
            waiting.iter_mut().for_each(|strike| strike.skips -= 1);
        }
    }

    pub(super) fn strike(&mut self, number: usize, passer: Option<usize>) {
        let Action::Strike(strike) = &self.scenario.steps[number].action else {
            unreachable!("only strikes wait for a mark");
        };
        let leader = self.leader().unwrap_or(0);
        let passer = passer.unwrap_or(leader);
        let victim = match strike.victim {
            Victim::Passer => passer,
            Victim::Leader => leader,
            Victim::After(slots) => (passer + slots) % self.machines.len(),
        };
        let mut action = Action::clone(&strike.action);
        if let Some(node) = action.target() {
            *node = victim;
        }
        self.perform(number, action, victim);
    }
}

/// Marks the ordinary steps of a node. The marks in its own code are mostly for the exceptions.
pub(super) fn mark_step(output: &Output) {
    match output {
        Output::LogEvent(LogEvent::Transition(transition)) => match transition {
            Transition::Campaign { .. } => mark("step: a node campaigns"),
            Transition::Elected { .. } => mark("step: a node is elected"),
            Transition::SteppedDown { .. } => mark("step: a leader steps down"),
            Transition::Follows { .. } => mark("step: a node follows a new leader"),
            Transition::TransferStarted { .. } => mark("step: a transfer begins"),
            _ => {}
        },
        Output::LogEvent(LogEvent::MembersChanged(_)) => mark("step: a configuration is applied"),
        Output::Send {
            message: PeerMessage::Raft(message),
            ..
        } => match message.body {
            RaftBody::PreVoteReply { granted: true, .. } => mark("step: a pre-vote is granted"),
            RaftBody::VoteReply { granted: true } => mark("step: a vote is granted"),
            RaftBody::AppendAccepted { .. } => mark("step: entries are acknowledged"),
            RaftBody::ReadIndexRequest { .. } => mark("step: a follower asks for a read index"),
            RaftBody::TimeoutNow => mark("step: a leader tells its successor to campaign"),
            _ => {}
        },
        Output::Write(write) => match write.entries.last().map(|entry| entry.kind) {
            Some(EntryKind::Configuration) => mark("step: a configuration is written"),
            Some(_) => mark("step: entries are written"),
            None => {}
        },
        Output::Answer { response, .. } if matches!(response.outcome, Ok(Answer::Put { .. })) => {
            mark("step: a put is acknowledged")
        }
        Output::Forward { .. } => mark("step: a request is forwarded"),
        Output::FlushMemtable { .. } => mark("step: a flush begins"),
        Output::CutLog { .. } => mark("step: the compaction of a log begins"),
        Output::TrimHistory { .. } => mark("step: a trim begins"),
        Output::OpenSnapshot(_) => mark("step: a snapshot is opened"),
        Output::TakePart { .. } => mark("step: a part of a snapshot arrives"),
        Output::Install { .. } => mark("step: the installation of a snapshot begins"),
        _ => {}
    }
}
