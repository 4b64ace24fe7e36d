//! A client that floods the cluster with transactions over a range, and a quiet one beside it (I40).

use std::collections::VecDeque;

use fastrand::Rng;
use raftkv_protocol::{
    CheckedCommand, Command, Compare, Consistency, ErrorCode, Keys, LeaseId, Limits, Op, Previous, Request,
    Response, Sender, Test, Txn,
};
use raftkv_raft::{Index, RoleName, Stamp};

use super::machine::Waiting;
use super::{Happening, Micros, World};
use crate::floods::FloodPlan;
use crate::observer::ProposalId;
use crate::plan::Plan;
use crate::random::{Stream, stream};

/// Interval between the calls of the quiet client, and between the checks.
const STEP_US: Micros = 50_000;

/// Time limit of all requests.
const PATIENCE_US: Micros = 5_000_000;

/// Maximum times of a quiet call, of a call of the flood, and from the commit of an entry to its application.
const QUIET_WITHIN_US: Micros = 250_000;
const FLOOD_WITHIN_US: Micros = 1_500_000;
const APPLIED_WITHIN_US: Micros = 1_000_000;

const FLOODER: Sender = Sender(1);
const QUIET: Sender = Sender(2);

/// A request of either client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FloodCall {
    sent_us: Micros,
    is_quiet: bool,
}

pub(super) struct Floods {
    rng: Rng,
    /// Calls of the flood without an answer, and successful ones.
    open: usize,
    done: u64,
    /// Number of writes so far, which makes each one unique.
    writes: u64,
    /// For each machine, the commit indices that it has not applied, with the time at which they were seen.
    commits: Vec<VecDeque<(Index, Micros)>>,
}

impl Floods {
    pub(super) fn new(plan: &Plan) -> Floods {
        Floods {
            rng: stream(plan.seed, Stream::Floods, 1),
            open: 0,
            done: 0,
            writes: 0,
            commits: vec![VecDeque::new(); plan.nodes],
        }
    }
}

/// A transaction that compares these keys, and changes nothing. One with a range could write, so followers read that too.
fn comparison(keys: Keys<'_>) -> Command<'_> {
    let test = Test::Absent;
    let delete = Op::Delete {
        keys: Keys::One(b"never written"),
        previous: Previous::Unwanted,
    };
    let then = Vec::from_iter(matches!(keys, Keys::Range { .. }).then_some(delete));
    Command::Txn(Txn {
        compare: vec![Compare { keys, test }],
        then,
        ..Txn::default()
    })
}

impl World {
    pub(super) fn arrange_flood(&mut self) {
        if let Some(flood) = self.scenario.plan.flood {
            self.queue.push(flood.from_us, Happening::Flood);
        }
    }

    /// Additional time for which a machine reads the ranges of an entry.
    pub(super) fn scan_us(&self, slot: usize) -> Micros {
        let is_slow =
            |flood: &FloodPlan| flood.is_timed || (flood.from_us..flood.until_us).contains(&self.now);
        let Some(flood) = self.scenario.plan.flood.filter(is_slow) else {
            return 0;
        };
        let process = self.machines[slot].process.as_ref();
        match process
            .and_then(|process| process.node.raft())
            .map(|raft| raft.role())
        {
            Some(RoleName::Leader) => flood.scan_us,
            _ => flood.scan_us * flood.follower_slowness,
        }
    }

    pub(super) fn flood_step(&mut self) {
        let Some(flood) = self.scenario.plan.flood else {
            return;
        };
        if self.now < flood.until_us {
            for _ in self.floods.open..flood.calls {
                self.send_range();
            }
            self.send_quiet_calls();
        }
        if flood.is_timed {
            self.check_backlogs();
        }
        if self.now < flood.until_us + FLOOD_WITHIN_US {
            return self.queue.push(self.now + STEP_US, Happening::Flood);
        }
        let possible = (flood.until_us - flood.from_us) / (flood.scan_us * flood.follower_slowness);
        let Floods { open, done, .. } = self.floods;
        if flood.is_timed && (open > 0 || done < possible / 2) {
            let what = format!(
                "of the flood, {open} calls still wait, and {done} of {possible} possible ones are done"
            );
            self.observer.violate("I40", None, what);
        }
    }

    fn send_range(&mut self) {
        let from = format!("~flood{}", self.floods.writes);
        let keys = Keys::Range {
            from: from.as_bytes(),
            to: Some(b"~g"),
        };
        let request = self.flood_write(&comparison(keys), FLOODER);
        self.floods.open += usize::from(self.hand_to_any(request, false));
    }

    /// Sends a write and a read of the quiet client, and a renewal of the flooding one.
    fn send_quiet_calls(&mut self) {
        let key = format!("~quiet{}", self.floods.writes);
        let ids = vec![LeaseId(1 << 40 | self.floods.writes)];
        let requests = [
            self.flood_write(&comparison(Keys::One(key.as_bytes())), QUIET),
            self.flood_write(&Command::RenewLeases { ids }, FLOODER),
            Request::Get {
                key: key.into(),
                consistency: Consistency::Linearizable,
            },
        ];
        for request in requests {
            self.hand_to_any(request, true);
        }
    }

    fn flood_write(&mut self, command: &Command<'_>, sender: Sender) -> Request {
        let mut command = CheckedCommand::new(command, &Limits::default()).expect("a valid command");
        command.set_sender(sender);
        self.floods.writes += 1;
        self.observer
            .proposal_sent(ProposalId::of(command.encoded(), &Stamp::default()));
        Request::Write(command)
    }

    /// Hands a request to any machine, and returns whether its process runs.
    fn hand_to_any(&mut self, request: Request, is_quiet: bool) -> bool {
        let (to, sent_us) = (self.floods.rng.usize(..self.scenario.plan.nodes), self.now);
        let waiting = Waiting::Flood(FloodCall { sent_us, is_quiet });
        self.machines[to].paused_until <= self.now && self.hand(to, waiting, request, PATIENCE_US).is_some()
    }

    pub(super) fn flood_hears(&mut self, slot: usize, call: FloodCall, response: &Response) {
        let failure = response.outcome.as_ref().err();
        let took_us = self.now - call.sent_us;
        let is_right = if call.is_quiet {
            failure.is_none() && took_us <= QUIET_WITHIN_US
        } else {
            self.floods.open -= 1;
            self.floods.done += u64::from(failure.is_none());
            failure.is_none_or(|failure| failure.code == ErrorCode::Overloaded) && took_us <= FLOOD_WITHIN_US
        };
        if !is_right && self.scenario.plan.flood.is_some_and(|flood| flood.is_timed) {
            let what = format!("{call:?} took {took_us} us, with the failure {failure:?}");
            self.observer.violate("I40", Some(slot), what);
        }
    }

    fn check_backlogs(&mut self) {
        for (slot, commits) in self.floods.commits.iter_mut().enumerate() {
            let node = self.machines[slot].process.as_ref().map(|process| &process.node);
            let Some((raft, store)) = node.and_then(|node| node.raft().zip(node.store())) else {
                continue;
            };
            commits.push_back((raft.commit(), self.now));
            commits.retain(|(index, _)| Some(*index) > store.applied());
            if let Some((index, since_us)) = commits.front()
                && self.now - since_us > APPLIED_WITHIN_US
            {
                let what = format!("entry {index} is committed since {since_us} us, and not applied");
                self.observer.violate("I40", Some(slot), what);
            }
        }
    }
}
