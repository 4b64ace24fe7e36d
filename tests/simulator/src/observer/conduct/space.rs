//! Checks that a node acts on what it knows about disk space (I51, I54), and only on that (I56).
//!
//! A lack of space excuses a refusal only while the node has evidence of it: a low measurement, a flush or a snapshot
//! that waits for space, a member's report, the leader's refusal of this very request, or the size of that request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{
    ErrorCode, MembershipMessage, PeerMessage, RaftBody, Reason, Response, decode_command,
};
use raftkv_raft::{EntryKind, Index, NodeId, RoleName, Time};
use raftkv_replica::{ForwardOutcome, Gate, Input, Output, PartOutcome, Replica, Token};

use super::requests::Requests;
use super::{Verdict, halves, received};

/// Time for which a leader must follow a report, and for which it may.
const REPORT_BINDS: Duration = Duration::from_secs(4);
const REPORT_HOLDS: Duration = Duration::from_secs(5);

/// Time for which a node may refuse entries before it ends its watches.
const SILENT_AT_MOST: Duration = Duration::from_secs(5);

/// What a process was told about disks.
#[derive(Default)]
pub(super) struct Space {
    /// Whether its last measurement was below an eighth of the reserve, and below the reserve.
    is_at_floor: bool,
    is_below_reserve: bool,
    /// Whether that measurement was less than a quarter above the reserve, and whether it has been short since it had more.
    is_near_reserve: bool,
    is_low: bool,
    /// A put may take a quarter of the free space beyond half of the reserve. `None` before the first measurement.
    largest_put_bytes: Option<u64>,
    does_flush_wait: bool,
    /// The last entry of the snapshot that it receives, and of one that did not fit.
    receives: Option<Index>,
    lacks: Option<Index>,
    /// The members whose last report was a nearly full disk, and the arrival of that report.
    low: BTreeMap<NodeId, Time>,
    /// Whether it has been short of space, had enough, or known of a low member at some time since the last poll.
    was_short: bool,
    had_enough: bool,
    knew_low_member: bool,
    /// The forwarded requests that the leader has refused for lack of space.
    refused: BTreeSet<Token>,
    /// The time since which it has stored none of the entries that continue its log.
    refuses_since: Option<Time>,
    /// Whether it has ended its watches since its gate was last open.
    has_ended_watches: bool,
}

fn is_no_space(response: &Response) -> bool {
    matches!(&response.outcome, Err(failure) if failure.code == ErrorCode::NoSpace && Reason::of(failure).is_none())
}

/// Returns whether these outputs write a put after the entry `last`.
fn writes_put_after(outputs: &[Output], last: Index) -> bool {
    outputs.iter().any(|effect| {
        let Output::Write(write) = effect else {
            return false;
        };
        let is_put = |payload| decode_command(payload).is_ok_and(|command| command.grows_the_store());
        let mut new = write.entries.iter().filter(|entry| entry.id.index > last);
        new.any(|entry| entry.kind == EntryKind::Command && is_put(&entry.payload))
    })
}

impl Space {
    fn is_short(&self) -> bool {
        self.is_low || self.does_flush_wait || self.lacks.is_some()
    }

    /// Notes an input before the node handles it. Returns the end of the log if the input offers the next entry.
    pub(super) fn note(&mut self, node: &Replica, now: Time, input: &Input) -> Option<Index> {
        match input {
            Input::FreeSpace(measurement) => {
                let (free, reserve) = (measurement.free_bytes, node.settings().retention.reserve_bytes);
                (self.is_at_floor, self.is_below_reserve) = (free < reserve / 8, free < reserve);
                self.largest_put_bytes = Some(free.saturating_sub(reserve / 2) / 4);
                self.is_near_reserve = free < reserve + reserve / 4;
            }
            Input::FlushLacksSpace { .. } => self.does_flush_wait = true,
            Input::MemtableFlushed { .. } => self.does_flush_wait = false,
            Input::PartTaken {
                taken: PartOutcome::NoFreeSpace,
                ..
            } => self.lacks = self.receives,
            Input::Forwarded {
                token,
                outcome: ForwardOutcome::Answered(response),
            } if is_no_space(response) => {
                self.refused.insert(*token);
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::FreeSpace(report))) => {
                let member = NodeId(report.identity.0);
                node.raft()
                    .filter(|raft| raft.configuration().is_member(member))?;
                match report.is_low {
                    true => self.low.insert(member, now),
                    false => self.low.remove(&member),
                };
                self.knew_low_member |= report.is_low;
            }
            _ => {}
        }
        self.is_low = self.is_below_reserve || self.is_near_reserve && self.is_short();
        self.was_short |= self.is_short();
        self.had_enough |= !self.is_below_reserve;
        let (raft, message) = (node.raft()?, received(input)?);
        let RaftBody::Append { prev, entries, .. } = &message.body else {
            return None;
        };
        let (last, end) = (raft.last().index, prev.index.saturating_add(entries.len() as u64));
        let is_of_its_leader = message.term == raft.term().0 && raft.leader() == Some(NodeId(message.from.0));
        let continues = is_of_its_leader && (prev.term, prev.index) == (raft.last().term.0, last.get());
        (end > last.get() && (continues || self.is_at_floor)).then_some(last)
    }

    /// Checks what the node has done with the entries after `last`.
    pub(super) fn check_stored(&mut self, node: &Replica, now: Time, last: Option<Index>) -> Verdict {
        let Some((last, raft)) = last.zip(node.raft()) else {
            return Ok(());
        };
        if raft.last().index <= last {
            self.refuses_since.get_or_insert(now);
        } else if self.is_at_floor {
            return Err((
                "I51",
                format!("it stores the entry {} on a full disk", last.next()),
            ));
        }
        Ok(())
    }

    /// Returns whether half of the voters are low: by reports that are younger than `age`, and this node if `is_low`.
    fn is_half_low(&self, node: &Replica, now: Time, age: Duration, is_low: bool) -> bool {
        node.raft().is_some_and(|raft| {
            let has_reported = |voter| self.low.get(&voter).is_some_and(|at| now.since(*at) < age);
            let counts = |voter: &&NodeId| has_reported(**voter) || is_low && **voter == raft.id();
            halves(raft.configuration()).any(|half| 2 * half.iter().filter(counts).count() >= half.len())
        })
    }

    /// Returns whether the node may take a majority for low, and whether it may take any member for that.
    pub(super) fn may_lack_free_space(&self, node: &Replica, now: Time) -> (bool, bool) {
        let is_majority = self.is_half_low(node, now, REPORT_HOLDS, self.was_short);
        (is_majority, self.was_short || self.knew_low_member)
    }

    /// The end of the log, if the node leads voters of which no majority has free space.
    pub(super) fn last_without_free_space(&self, node: &Replica, now: Time) -> Option<Index> {
        let raft = node
            .raft()
            .filter(|raft| raft.role() == RoleName::Leader && !self.low.is_empty())?;
        self.is_half_low(node, now, REPORT_BINDS, false)
            .then(|| raft.last().index)
    }

    /// Checks that each refusal for lack of space has a cause.
    pub(super) fn check_refusals(&mut self, outputs: &[Output], requests: &Requests) -> Verdict {
        for output in outputs {
            if let Output::Answer { token, response } = output
                && is_no_space(response)
            {
                let is_too_large = self
                    .largest_put_bytes
                    .is_some_and(|largest| requests.max_stored_bytes(*token) > largest);
                if !(self.refused.remove(token) || self.was_short || self.knew_low_member || is_too_large) {
                    let what = format!("refuses {token:?} for lack of space, but knows of no full disk");
                    return Err(("I56", what));
                }
            }
        }
        Ok(())
    }

    /// `without_room` is the result of [`Space::last_without_free_space`] before the poll.
    pub(super) fn check(
        &mut self,
        node: &Replica,
        now: Time,
        outputs: &[Output],
        without_free_space: Option<Index>,
    ) -> Verdict {
        if without_free_space.is_some_and(|last| writes_put_after(outputs, last))
            && self.last_without_free_space(node, now).is_some()
        {
            return Err((
                "I51",
                "it accepts a put for which no majority has room".to_owned(),
            ));
        }
        let mut is_installing = false;
        for output in outputs {
            match output {
                Output::Send {
                    message: PeerMessage::Membership(MembershipMessage::FreeSpace(report)),
                    ..
                } if report.is_low && !self.was_short
                    || !report.is_low && self.is_below_reserve && !self.had_enough =>
                {
                    let what = format!("reports {report:?}, against all that it knows of its disk");
                    return Err(("I56", what));
                }
                Output::TakePart { last, .. } => self.receives = Some(last.index),
                Output::Write(write) if !write.entries.is_empty() => self.refuses_since = None,
                Output::Install { .. } | Output::SwitchStore(_) => is_installing = true,
                Output::EndWatches(_) => self.has_ended_watches = true,
                _ => {}
            }
        }
        if is_installing {
            (self.refuses_since, self.does_flush_wait) = (None, false);
        }
        self.does_flush_wait &= !node.is_state_damaged();
        let applied = node.store().and_then(|store| store.applied());
        self.lacks.take_if(|last| Some(*last) <= applied);
        (self.was_short, self.had_enough) = (self.is_short(), !self.is_below_reserve);
        self.knew_low_member = self.low.values().any(|at| now.since(*at) < REPORT_HOLDS);
        self.check_watches(node, now)
    }

    /// A node that cannot store entries has nothing to tell its watchers, so it must send them away.
    fn check_watches(&mut self, node: &Replica, now: Time) -> Verdict {
        let gate = node.gate();
        self.has_ended_watches &= gate != Gate::Open;
        self.refuses_since.take_if(|_| !self.is_low);
        let is_stuck = self.is_at_floor
            || self
                .refuses_since
                .is_some_and(|since| now.since(since) > SILENT_AT_MOST);
        if gate == Gate::Open && is_stuck || gate == Gate::Full && !self.has_ended_watches {
            return Err((
                "I54",
                "its disk is too full for new entries, but its watches stay open".to_owned(),
            ));
        }
        Ok(())
    }
}
