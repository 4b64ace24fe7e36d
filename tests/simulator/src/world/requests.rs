//! Delivery of requests to a node, from clients, tenants, watchers, operators and other nodes.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Author, ClusterVersion, Request};
use raftkv_raft::simulation::mark;
use raftkv_replica::{Hop, Input, Patience, ReadOptions};
use raftkv_store::client::Client;

use super::machine::Waiting;
use super::tenants::users;
use super::{Micros, World};
use crate::observer::ProposalId;

/// The authors of writes. The name of the first one is empty, so it is anonymous.
const AUTHORS: [&str; 4] = ["", "ann", "bob", "a program with a rather long name"];

impl World {
    /// Passes a request with a time limit to the process of a machine; `None`: no process runs.
    pub(super) fn hand(
        &mut self,
        to: usize,
        waiting: Waiting,
        request: Request,
        patience_us: Micros,
    ) -> Option<()> {
        self.hand_with_keys(to, waiting, (request, None), patience_us)
    }

    /// Like [`World::hand`], with the further keys of a get.
    pub(super) fn hand_with_keys(
        &mut self,
        to: usize,
        waiting: Waiting,
        (mut request, further_keys): (Request, Option<Box<[Bytes]>>),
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
            Waiting::Tenant(name) => self.tenants.is_patient(name),
            _ => false,
        };
        let client = self.identify(waiting, &mut request).key();
        let store = self.machines[to]
            .process
            .as_ref()
            .and_then(|process| process.node.store());
        if let Some(store) = store.filter(|_| hop == Hop::First) {
            let call = match waiting {
                Waiting::Tenant(call) => Some(call),
                _ => None,
            };
            let has_file = self.scenario.plan.workload.mix.has("access files", 4)
                && store.cluster_version() >= ClusterVersion::V2;
            if let Some(call) = call.filter(|_| has_file) {
                users::admit_by_file(&mut request, call);
            }
            users::admit(&mut request, store.auth(), call);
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
            read: ReadOptions { client, further_keys },
        };
        self.handle(id, event);
        Some(())
    }

    /// Names the sender and the author of a request, as a listener does. The author follows from the command, so all its copies
    /// have the same one.
    fn identify(&mut self, waiting: Waiting, request: &mut Request) -> Client {
        let mix = self.scenario.plan.workload.mix;
        let address = match waiting {
            Waiting::Client { client, .. } => [10, 1, 0, client as u8],
            Waiting::Tenant(name) => [10, 2, 0, name.tenant as u8],
            _ => return Client::default(),
        };
        let client = Client::new(None, Some(IpAddr::from(address)));
        let client = Some(client).filter(|_| mix.has("senders", 2));
        if let Request::Write(command) = request {
            let proposal = ProposalId::of_request(command);
            if mix.has("authors", 2) && self.scenario.plan.begins_with_version_2() {
                command.set_author(Author::new(AUTHORS[proposal.number() as usize % AUTHORS.len()]));
            }
            if let Some(client) = &client {
                command.set_sender(client.sender());
            }
            self.observer.author_named(proposal, command.author());
        }
        client.unwrap_or_default()
    }

    /// Tells a node that a client has given up a request.
    pub(super) fn cancel(&mut self, to: usize, waiting: Waiting) {
        let Some((id, process)) = self.machines[to]
            .process_id()
            .zip(self.machines[to].process.as_ref())
        else {
            return;
        };
        if let Some((&token, _)) = process.waiting.iter().find(|(_, one)| **one == waiting) {
            mark("gate: a client cancelled a pending call");
            self.handle(id, Input::Cancelled([token].into()));
        }
    }
}
