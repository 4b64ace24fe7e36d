//! Checks that a node which cannot serve sends its clients away, as docs/reference/nodes.md says (I66).
//!
//! A node that hears no leader must notice that, and close its gate after the time of an ordinary election. Behind a closed
//! gate, no call or watch may wait in vain. These rules hold during all faults.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::PeerMessage;
use raftkv_raft::{NodeId, RoleName, Term, Time};
use raftkv_replica::{Gate, Input, Output, Patience, Token};

use super::{Call, CallKind};
use crate::observer::Verdict;
use crate::world::World;
use crate::world::machine::Process;

/// Number of election timeouts within which a follower gives up a silent leader. Its timer takes up to five, and a vote
/// adds one.
const NOTICES_WITHIN: u32 = 7;

/// The contact of one process with its leader. The durations leave out the time in which the process did not run.
#[derive(Default)]
pub(super) struct Refusing {
    polled_at: Time,
    /// The term and the leader at the last poll.
    leader: (Term, Option<NodeId>),
    was_leading: bool,
    /// Time since the last message of that leader.
    silence: Duration,
    /// Time for which the node has known that it has no leader.
    leaderless_for: Option<Duration>,
}

impl Refusing {
    pub(super) fn note_input(&mut self, input: &Input) {
        if let Input::Peer(PeerMessage::Raft(message)) = input
            && self.leader.1 == Some(NodeId(message.from.0))
        {
            self.silence = Duration::ZERO;
        }
    }

    /// Notes the writes that a poll has forwarded, or can have proposed.
    pub(super) fn note_proposals(
        &mut self,
        process: &Process,
        outputs: &[Output],
        calls: &mut BTreeMap<Token, Call>,
    ) {
        let leads = process
            .node
            .raft()
            .is_some_and(|raft| raft.role() == RoleName::Leader);
        if std::mem::replace(&mut self.was_leading, leads) || leads {
            calls.values_mut().for_each(|call| call.may_be_proposed = true);
        }
        for output in outputs {
            if let Output::Forward { token, .. } = output
                && let Some(call) = calls.get_mut(token)
            {
                call.may_be_proposed = true;
            }
        }
    }

    /// Checks after a poll that the gate closes in time.
    pub(super) fn check_leaderless(&mut self, process: &Process, now: Time) -> Verdict {
        let (node, settings) = (&process.node, process.node.settings());
        let poll_interval = settings.raft.rest_interval() + settings.raft.heartbeat_interval;
        let awake = now
            .since(std::mem::replace(&mut self.polled_at, now))
            .min(poll_interval);
        let Some(raft) = node.raft().filter(|_| node.mode().outage.is_none()) else {
            (self.silence, self.leaderless_for) = (Duration::ZERO, None);
            return Ok(());
        };
        let leader = (raft.term(), raft.leader());
        let is_new = std::mem::replace(&mut self.leader, leader) != leader;
        if node.leader_term(now).is_none() {
            let time = self
                .leaderless_for
                .map_or(Duration::ZERO, |before| before + awake);
            self.leaderless_for = Some(time);
            let is_late = time > settings.leader_wait + poll_interval && node.gate() == Gate::Open;
            return match is_late {
                true => Err((
                    "I66",
                    format!("has had no leader for {time:?}, and its gate is open"),
                )),
                false => Ok(()),
            };
        }
        self.leaderless_for = None;
        // A node does not campaign before its term is durable.
        let is_exempt = is_new || raft.role() == RoleName::Leader || !process.is_log_idle();
        self.silence = if is_exempt {
            Duration::ZERO
        } else {
            self.silence + awake
        };
        match self.silence > NOTICES_WITHIN * settings.raft.election_timeout + poll_interval {
            true => Err((
                "I66",
                format!("follows a leader that has been silent for {:?}", self.silence),
            )),
            false => Ok(()),
        }
    }
}

impl World {
    /// Checks that a node with a closed gate is not ready, and has ended its calls and watches.
    pub(super) fn check_closed_gate(&mut self, slot: usize) {
        let machine = &self.machines[slot];
        let Some(process) = machine
            .process
            .as_ref()
            .filter(|process| !process.is_poll_arranged)
        else {
            return;
        };
        let (node, gate) = (&process.node, process.node.gate());
        // Calls wait for a node that is about to found its cluster.
        if matches!(gate, Gate::Open | Gate::Opening) {
            return;
        }
        let may_stay = |is_patient: bool| is_patient && gate == Gate::Leaderless;
        // A read that its leader has confirmed can still get its record.
        let may_look_up = self.service.health.busy_until(slot).max(machine.paused_until) >= self.now
            || process.hang.is_some()
            || node.store().is_some_and(|store| store.is_within_entry());
        let waits_in_vain = |call: &Call| match call.kind {
            CallKind::Write => !call.may_be_proposed,
            CallKind::LinearizableGet => !may_look_up,
            CallKind::Renewal | CallKind::OtherRead | CallKind::Watch => false,
        };
        let mut calls = self.service.nodes[slot].calls.iter();
        let call =
            calls.find(|(_, call)| waits_in_vain(call) && !may_stay(call.patience == Patience::Deadline));
        let mut watches = process.watches.open_when_idle().into_iter().flatten();
        let watch = watches.find(|name| !may_stay(self.watchers.is_patient(*name)));
        let what = match (call, watch) {
            (Some((token, call)), _) => format!("lets the {:?} {token:?} wait", call.kind),
            (None, Some(name)) => format!("keeps {name:?} open"),
            (None, None) if node.status(machine.clock.local(self.now)).ready => "is ready".to_owned(),
            (None, None) => return,
        };
        self.observer.violate(
            "I66",
            Some(slot),
            format!("{what}, although its gate is {gate:?}"),
        );
    }
}
