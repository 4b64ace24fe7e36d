//! Messages between the machines of a test cluster.

use raftkv_protocol::{Address, PeerMessage};

use super::{Cluster, Delivery};
use crate::replica::Event;

impl Cluster {
    pub(super) fn send(&mut self, from: usize, to: &Address, message: PeerMessage) {
        let Some(to) = self.machine_at(to) else { return };
        self.senders.push(from);
        let is_cut = self.isolated.contains(&from) || self.isolated.contains(&to);
        if is_cut || self.rng.f64() < self.loss {
            return;
        }
        self.deliver_after(self.distance, to, Delivery::Event(Event::Peer(message)));
    }

    /// Delivers a peer message as if another node had sent it.
    pub(in crate::replica::tests) fn inject(&mut self, to: usize, message: PeerMessage) {
        self.handle(to, Event::Peer(message));
    }
}
