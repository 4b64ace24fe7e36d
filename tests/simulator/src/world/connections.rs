//! Clients that hold a connection, as those of the etcd API do (R160 to R162).
//!
//! No error makes such a client try another node. It moves only when its connection ends or is not accepted, so the gate
//! alone decides whether it finds a node that works. Some of these clients have a single address, and never move. All are
//! patient: a call waits for a leader, until the client cancels it.

use std::time::Duration;

use raftkv_protocol::ErrorCode;
use raftkv_raft::simulation::mark;
use raftkv_replica::{Gate, Handshake, Output};

use super::machine::Waiting;
use super::{ProcessId, World};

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
}

impl Connection {
    pub(super) fn new(address: usize, has_other_addresses: bool) -> Connection {
        Connection {
            address,
            has_other_addresses,
            open: None,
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

    /// Ends the connections that a poll has sent away.
    pub(super) fn keep_connections(&mut self, id: ProcessId) {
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
}
