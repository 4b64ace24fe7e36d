//! Delivery of requests to a node, from clients, tenants, watchers, operators and other nodes.

use std::time::Duration;

use raftkv_core::internal::{Input, Patience, ReadOptions};
use raftkv_core::replica::Hop;
use raftkv_protocol::Request;

use super::machine::Waiting;
use super::{Micros, World};

impl World {
    /// Passes a request with a time limit to the process of a machine; `None`: no process runs.
    pub(super) fn hand(
        &mut self,
        to: usize,
        waiting: Waiting,
        mut request: Request,
        patience_us: Micros,
    ) -> Option<()> {
        let is_for_its_cluster = match waiting {
            Waiting::Operator(_) => true,
            // The connection of a forwarded request names its receiver.
            Waiting::Node { origin, .. } => self.observer.are_of_one_cluster(origin.slot, to),
            _ => !self.machines[to].is_left_out,
        };
        if !is_for_its_cluster {
            return None;
        }
        let hop = match waiting {
            Waiting::Client { .. }
            | Waiting::Tenant(_)
            | Waiting::Watcher(_)
            | Waiting::Visitor(_)
            | Waiting::Flood(_)
            | Waiting::Operator(_)
            | Waiting::Job(_)
            | Waiting::Script
            | Waiting::Backup(_) => Hop::First,
            Waiting::Node { .. } => Hop::Last,
        };
        let is_patient = match waiting {
            Waiting::Client { client, .. } => self.clients.connection(client).is_some(),
            Waiting::Watcher(name) => self.watchers.is_patient(name),
            _ => false,
        };
        let store = self.machines[to]
            .process
            .as_ref()
            .and_then(|process| process.node.store());
        if let Some(store) = store.filter(|_| hop == Hop::First) {
            let call = match waiting {
                Waiting::Tenant(call) => Some(call),
                _ => None,
            };
            super::tenants::users::admit(&mut request, store.auth(), call);
        }
        let local = self.machines[to].clock.local(self.now);
        let deadline = local.after(Duration::from_micros(patience_us));
        let id = self.machines[to].process_id()?;
        let token = self.machines[to].process_of(id.life)?.token(waiting);
        self.observer.at(to).is_asked(to, token, &request);
        let event = Input::Request {
            token,
            request,
            hop,
            deadline,
            patience: match is_patient {
                true => Patience::Deadline,
                false => Patience::Election,
            },
            read: ReadOptions::default(),
        };
        self.handle(id, event);
        Some(())
    }
}
