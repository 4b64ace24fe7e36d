//! Messages between the machines of a test cluster.

use raftkv_protocol::internal::Message;
use raftkv_protocol::{Address, PeerMessage};

use super::{Cluster, Delivery, address};

impl Cluster {
    pub(super) fn send(&mut self, from: usize, to: &Address, message: Message) {
        let message = match self.involves_old_build(from, to) {
            true => message.without_account(),
            false => message,
        };
        let is_new = match &message {
            Message::Peer(message) => message.features() & raftkv_protocol::CLUSTER_VERSIONS != 0,
            Message::Node(_) => true,
        };
        if is_new && self.involves_old_build(from, to) {
            return;
        }
        let Some(to) = self.machine_at(to) else { return };
        self.senders.push(from);
        let is_cut = self.isolated.contains(&from) || self.isolated.contains(&to);
        let is_apart = self.apart.contains(&[from, to]) || self.apart.contains(&[to, from]);
        if is_cut || is_apart || self.deaf == Some(to) || self.rng.f64() < self.loss {
            return;
        }
        let delivery = Delivery::Input(message.into());
        let (far, further) = &self.far;
        let further = *further * u32::from(far.contains(&from) != far.contains(&to));
        self.deliver_after(self.distance + further, to, delivery);
    }

    fn involves_old_build(&self, from: usize, to: &Address) -> bool {
        self.old_builds
            .iter()
            .any(|old| *old == from || address(old + 1) == *to)
    }

    /// Delivers a peer message as if another node had sent it.
    pub(in crate::replica::tests) fn inject(&mut self, to: usize, message: PeerMessage) {
        self.handle(to, Message::from_released(message).into());
    }
}
