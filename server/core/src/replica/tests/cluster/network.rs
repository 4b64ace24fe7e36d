//! Messages between the machines of a test cluster.

use raftkv_protocol::internal::{Message, NodeMessage};
use raftkv_protocol::{Address, PeerMessage};

use super::{Cluster, Delivery, address};
use crate::internal::{Input, Output};
use crate::replica::Event;

impl Cluster {
    pub(super) fn send(&mut self, from: usize, to: &Address, message: Message) {
        let Some(to) = self.machine_at(to) else { return };
        self.senders.push(from);
        let is_cut = self.isolated.contains(&from) || self.isolated.contains(&to);
        if is_cut || self.rng.f64() < self.loss {
            return;
        }
        let delivery = match message {
            Message::Peer(message) => Delivery::Event(Event::Peer(message)),
            Message::Node(message) => Delivery::Message(message),
        };
        self.deliver_after(self.distance, to, delivery);
    }

    /// Sends the messages that the adapter has dropped, as a server would. Old builds do not know them.
    pub(super) fn send_dropped(&mut self, from: usize) {
        let Some(node) = &mut self.machines[from].node else {
            return;
        };
        let is_message = |output: &mut Output| matches!(output, Output::Send { .. });
        let dropped: Vec<_> = node.dropped.extract_if(.., is_message).collect();
        for output in dropped {
            if let Output::Send { to, message } = output
                && !self.involves_old_build(from, &to)
            {
                self.send(from, &to, Message::Node(message));
            }
        }
    }

    pub(super) fn involves_old_build(&self, from: usize, to: &Address) -> bool {
        self.old_builds
            .iter()
            .any(|old| *old == from || address(old + 1) == *to)
    }

    pub(super) fn handle_message(&mut self, machine: usize, message: NodeMessage) {
        if let Some(node) = &mut self.machines[machine].node {
            node.replica.handle(self.now, Input::Message(message));
            self.settle(machine);
        }
    }

    /// Delivers a peer message as if another node had sent it.
    pub(in crate::replica::tests) fn inject(&mut self, to: usize, message: PeerMessage) {
        self.handle(to, Event::Peer(message));
    }
}
