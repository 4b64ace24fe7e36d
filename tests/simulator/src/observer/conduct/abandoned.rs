//! Checks that a node neither forwards nor proposes a write once its client has given up (R161). The node knows that from
//! a cancellation, from the deadline, or from its own answer.

use std::collections::{BTreeMap, HashMap};

use raftkv_model::ProposalId;
use raftkv_protocol::{Command, Request, decode_command};
use raftkv_raft::{Entry, EntryId, EntryKind, RoleName, Time};
use raftkv_replica::{Input, Output, Replica, Token};

use super::Verdict;

/// A write that the node has not answered yet.
struct Write {
    proposal: ProposalId,
    deadline: Time,
    is_abandoned: bool,
}

#[derive(Default)]
pub(super) struct Abandoned {
    writes: BTreeMap<Token, Write>,
    /// For each proposal, the end of the log when its latest copy was abandoned.
    ends: HashMap<ProposalId, EntryId>,
}

impl Write {
    fn abandon(&mut self, node: &Replica, ends: &mut HashMap<ProposalId, EntryId>) {
        if !std::mem::replace(&mut self.is_abandoned, true) {
            ends.extend(node.raft().map(|raft| (self.proposal, raft.last())));
        }
    }
}

impl Abandoned {
    pub(super) fn note(&mut self, node: &Replica, input: &Input) {
        match input {
            Input::Request {
                token,
                request: Request::Write(command),
                deadline,
                ..
            } => {
                let write = Write {
                    proposal: ProposalId::of_request(command),
                    deadline: *deadline,
                    is_abandoned: false,
                };
                self.writes.insert(*token, write);
            }
            Input::Cancelled(tokens) => {
                for (_, write) in self.writes.iter_mut().filter(|(token, _)| tokens.contains(token)) {
                    write.abandon(node, &mut self.ends);
                }
            }
            _ => {}
        }
    }

    /// Notes the deadlines that have passed before a poll.
    pub(super) fn expire(&mut self, node: &Replica, now: Time) {
        for write in self.writes.values_mut().filter(|write| write.deadline <= now) {
            write.abandon(node, &mut self.ends);
        }
    }

    pub(super) fn check(&mut self, node: &Replica, outputs: &[Output]) -> Verdict {
        let raft = node.raft().filter(|raft| raft.role() == RoleName::Leader);
        let is_own = |entry: &&Entry| raft.is_some_and(|raft| entry.id.term == raft.term());
        for output in outputs {
            match output {
                Output::Forward { token, .. }
                    if self.writes.get(token).is_some_and(|write| write.is_abandoned) =>
                {
                    return Err((
                        "R161",
                        format!("forwards {token:?} after its client has given up"),
                    ));
                }
                Output::Write(write) => {
                    if let Some(entry) = write
                        .entries
                        .iter()
                        .filter(is_own)
                        .find(|entry| self.is_late(entry))
                    {
                        let what = format!("proposes a write as {} after its client has given up", entry.id);
                        return Err(("R161", what));
                    }
                }
                _ => {}
            }
        }
        for output in outputs {
            if let Output::Answer { token, .. } = output
                && let Some(mut write) = self.writes.remove(token)
            {
                write.abandon(node, &mut self.ends);
            }
        }
        Ok(())
    }

    /// Returns whether an entry was made after the last copy of its write was abandoned.
    fn is_late(&self, entry: &Entry) -> bool {
        let proposal = ProposalId::of(&entry.payload, &entry.stamp);
        let is_after = |end: &EntryId| entry.id.term > end.term || entry.id.index > end.index;
        let is_awaited = |write: &Write| write.proposal == proposal && !write.is_abandoned;
        entry.kind == EntryKind::Command
            && self.ends.get(&proposal).is_some_and(is_after)
            && !self.writes.values().any(is_awaited)
            // A leader makes these itself, and its renewals are those that it has promised before.
            && !matches!(
                decode_command(&entry.payload),
                Ok(Command::RenewLeases { .. } | Command::KeepHistoryFrom { .. })
            )
    }
}
