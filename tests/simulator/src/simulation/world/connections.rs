//! Clients that hold a connection, as those of the etcd API do (R160 to R162).
//!
//! No error makes such a client try another node. It moves only when its connection ends or is not accepted, so the gate
//! alone decides whether it finds a node that works. Some of these clients have a single address, and never move. All are
//! patient: a call waits for a leader, until the client cancels it.

use std::time::Duration;

use bytes::Bytes;
use raftkv_core::internal::{Gate, Handshake, Input, Output};
use raftkv_core::replica::Token;
use raftkv_protocol::ErrorCode;
use raftkv_raft::simulation::mark;

use super::machine::Waiting;
use super::{Attempt, ProcessId, World};

/// Time without a leader after which a node that has never caught up accepts connections.
const LONGEST_START: Duration = Duration::from_secs(60);

/// The connection of one client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    /// The machine that the client uses, or tries next.
    pub(super) address: usize,
    has_other_addresses: bool,
    /// The process at the other end.
    open: Option<ProcessId>,
    /// The last attempt that a node has forwarded to its leader.
    forwarded: Option<Attempt>,
}

impl Connection {
    pub(super) fn new(address: usize, has_other_addresses: bool) -> Connection {
        Connection {
            address,
            has_other_addresses,
            open: None,
            forwarded: None,
        }
    }

    /// Ends the connection, and chooses the next of these addresses.
    fn end(&mut self, addresses: &[usize]) {
        self.open = None;
        if self.has_other_addresses {
            let next = addresses.iter().find(|address| **address > self.address);
            self.address = *next.unwrap_or(&addresses[0]);
        }
    }
}

/// A call that its client has cancelled, and that its node has yet to answer.
#[derive(Debug)]
pub(super) struct Cancelled {
    token: Token,
    /// The value of a put that has never left for a leader.
    value: Option<Bytes>,
    /// The last entry of the node's log at that time.
    last_index: u64,
}

impl World {
    /// Returns whether a client has a connection to this machine, or gets one now. Other clients need none.
    pub(super) fn connect(&mut self, client: usize, to: usize) -> bool {
        let (machine, addresses) = (&self.machines[to], self.clients.turn_to.clone());
        let Some(connection) = self.clients.connection(client) else {
            return true;
        };
        let running = machine.process_id().zip(machine.process.as_ref());
        let Some((id, process)) = running else {
            connection.end(&addresses);
            return false;
        };
        if connection.open == Some(id) {
            return true;
        }
        let (node, gate) = (&process.node, process.node.gate());
        if gate.handshake(node.is_starting()) != Handshake::Answer {
            mark("gate: a client got no connection");
            connection.end(&addresses);
            return false;
        }
        (connection.address, connection.open) = (to, Some(id));
        // A node has this time from the moment when it first catches up.
        let uptime = machine.clock.local(self.now).since(process.started);
        if node.fresh_as_of().is_none() && uptime < LONGEST_START {
            let what = format!("accepts a connection {uptime:?} after its start, and has never caught up");
            self.observer.violate("R162", Some(to), what);
        }
        true
    }

    /// Ends the connections that a poll has sent away, and checks that it has passed on no cancelled write.
    pub(super) fn keep_connections(&mut self, id: ProcessId, outputs: &[Output]) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if !self.clients.has_connections {
            return;
        }
        // A node that only lacks a leader keeps its connections.
        if !process.node.gate().admits_clients() {
            let (connections, addresses) = self.clients.connections();
            for connection in connections.filter(|connection| connection.open == Some(id)) {
                mark("gate: a client was sent away");
                connection.end(addresses);
            }
        }
        for output in outputs {
            if let Some(write) = process.cancelled.iter().find(|write| write.is_in(output)) {
                let what = format!("passes on {:?} after its client has cancelled it", write.token);
                self.observer.violate("R161", Some(id.slot), what);
            }
            if let Output::Forward { token, .. } = output
                && let Some(Waiting::Client { client, attempt }) = process.waiting.get(token)
                && let Some(connection) = self.clients.connection(*client)
            {
                connection.forwarded = connection.forwarded.max(Some(*attempt));
            }
        }
        let waiting = &process.waiting;
        process
            .cancelled
            .retain(|write| waiting.contains_key(&write.token));
    }

    /// Checks that a node which merely lacks a leader refuses no patient call.
    pub(super) fn check_patience(&mut self, id: ProcessId, outputs: &[Output]) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        // A fast clock reaches the deadline while the client still waits.
        if process.node.gate() != Gate::Leaderless || self.scenario.plan.clock_bound_ppm().is_none() {
            return;
        }
        for output in outputs {
            if let Output::Answer { token, response } = output
                && let Err(failure) = &response.outcome
                && failure.code == ErrorCode::NoLeader
                && let Some(&Waiting::Client { client, attempt }) = process.waiting.get(token)
                && self.clients.waits_patiently(client, attempt)
            {
                let what = format!("refuses a patient call before its deadline: {failure}");
                self.observer.violate("R160", Some(id.slot), what);
            }
        }
    }

    /// Tells a node that a client has given up a call. A read needs no such care, and simply runs out.
    pub(super) fn cancel(&mut self, to: usize, client: usize, attempt: Attempt) {
        let value = attempt.value(self.scenario.plan.workload.value_bytes);
        let forwarded = self.clients.connection(client).and_then(|one| one.forwarded);
        let Some(id) = self.machines[to].process_id() else {
            return;
        };
        let Some(process) = self.machines[to].process_of(id.life) else {
            return;
        };
        let mut pending = process.waiting.iter();
        let Some((&token, _)) = pending.find(|(_, one)| **one == Waiting::Client { client, attempt }) else {
            return;
        };
        mark("gate: a client cancelled a pending call");
        process.cancelled.push(Cancelled {
            token,
            value: (forwarded < Some(attempt)).then_some(value),
            last_index: process.node.raft().map_or(0, |raft| raft.last().index.get()),
        });
        self.handle(id, Input::Cancelled([token].into()));
    }
}

impl Cancelled {
    /// Returns whether an output takes this write to a leader, or into the log.
    fn is_in(&self, output: &Output) -> bool {
        match (output, &self.value) {
            (Output::Forward { token, .. }, _) => *token == self.token,
            (Output::Write(write), Some(value)) => write.entries.iter().any(|entry| {
                let mut parts = entry.payload.windows(value.len());
                entry.id.index.get() > self.last_index && parts.any(|part| part == value)
            }),
            _ => false,
        }
    }
}
