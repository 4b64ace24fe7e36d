//! Operators who refer to members by their public ids, as the member calls of etcd do.
//!
//! The operators reserve a place, wait until the machine joins, and promote and remove it with the same care
//! as in `operators.rs`. Their other requests concern URLs and reservations at which no machine runs. These are
//! drawn among so few ids and addresses that many must be refused.

use fastrand::Rng;
use raftkv_protocol::{
    Address, Force, MemberId, MemberTableChange, MemberTableRequest, Promotion, Request, Reservation, Urls,
};
use raftkv_raft::NodeId;

use super::machine::{self, Waiting};
use super::operators::REFIT_US;
use super::{Micros, World};
use crate::operators::MemberTableCall;
use crate::schedule::Remains;

/// First id of the reservations for machines. Lower ones belong to no machine.
const FIRST_MACHINE_ID: u64 = 1000;

fn url(address: &Address) -> String {
    format!("http://{address}")
}

impl World {
    /// Sends a request by public id, if there is one to make.
    pub(super) fn call_member_table(&mut self, call: MemberTableCall, via: usize, patience_us: Micros) {
        let mut leaves = None;
        let request = match call {
            MemberTableCall::List => Some(MemberTableRequest::List),
            MemberTableCall::Join { node, at, promotion } => self
                .change_to_join(node, at, promotion)
                .map(MemberTableRequest::Change),
            MemberTableCall::Leave { node } => {
                leaves = self.command_to_leave(node, Force::No).and(self.member_in(node));
                let id = leaves.and_then(|identity| self.public_id(identity));
                id.map(|id| MemberTableRequest::Change(MemberTableChange::Remove(id)))
            }
            MemberTableCall::Edit { draw } => {
                let change = self.draw_edit(&mut Rng::with_seed(draw.into()));
                change.map(MemberTableRequest::Change)
            }
        };
        let Some(request) = request.filter(|_| self.is_reachable(via)) else {
            return;
        };
        let operation = self.next_operation_id();
        if matches!(call, MemberTableCall::Join { .. } | MemberTableCall::Leave { .. }) {
            self.expect_change(operation, (leaves, None), patience_us);
        }
        let sent = self.observer.member_table_request_sent(via, &request);
        self.operators.member_table_calls.insert(operation, sent);
        self.trace_operation(via, operation, &request);
        let request = Request::MemberTable(request.into());
        self.hand(via, Waiting::Operator(operation), request, patience_us);
    }

    fn public_id(&self, identity: NodeId) -> Option<MemberId> {
        let mut members = self.observer.member_list()?.members.iter();
        Some(members.find(|listed| listed.member.identity.0 == identity.0)?.id)
    }

    /// Returns the next change that makes a machine a voter. One that has lost its disk must be removed first.
    fn change_to_join(&mut self, node: usize, at: usize, promotion: Promotion) -> Option<MemberTableChange> {
        let machine = self.machines.get(node).filter(|machine| !machine.is_left_out)?;
        let is_awaited = self.is_awaited(node);
        let (identity, joins) = (NodeId(machine.identity.0), machine.joins);
        self.machines.get(at)?;
        if let Some(id) = self.public_id(identity) {
            return Some(MemberTableChange::Promote(id));
        }
        if self.observer.was_removed(identity) {
            self.start_anew(node, at);
        } else if joins.is_some() {
            self.join_request_elsewhere(node, at);
        } else if node != at
            && !is_awaited
            && self.observer.is_initialized(at)
            && !self.observer.is_initialized(node)
        {
            // Only a node with `--join` uses a reservation.
            self.kill(node, Remains::PageCache, REFIT_US);
            self.machines[node].joins = Some(at);
        }
        let id = MemberId(FIRST_MACHINE_ID + self.operators.operations);
        let urls = vec![url(&self.machines[node].address)];
        Some(MemberTableChange::Reserve(Reservation::new(id, urls, promotion)))
    }

    /// Draws a change that removes no member, and promotes none.
    fn draw_edit(&self, rng: &mut Rng) -> Option<MemberTableChange> {
        let list = self.observer.member_list()?;
        let stray = MemberId(rng.u64(..4));
        let reserved = rng.choice(&list.reservations).map_or(stray, |one| one.id);
        let listed = rng.choice(&list.members)?;
        let any = [stray, reserved, listed.id][rng.usize(..3)];
        let machine = rng.choice(&self.machines)?;
        let draw_url = |rng: &mut Rng| match rng.u32(..10) {
            0 => "unix://socket:1".to_owned(),
            1 => format!("https://{}", listed.member.address),
            // The address that the machine has after its next move.
            2 if any == listed.id => url(&machine::address(machine.slot, machine.moves + 1)),
            3 => format!("https://STRAY{}:1", rng.u8(..6)),
            _ => format!("http://stray{}:1", rng.u8(..6)),
        };
        let count = [0, 1, 1, 1, 1, 2, 2, 3][rng.usize(..8)];
        let peer_urls: Vec<String> = (0..count).map(|_| draw_url(rng)).collect();
        let promotion = [Promotion::Asked, Promotion::CaughtUp][rng.usize(..2)];
        // A reservation for a machine may be that of a member when the request arrives.
        let unused = if reserved.0 < FIRST_MACHINE_ID {
            reserved
        } else {
            stray
        };
        Some(match rng.u32(..8) {
            0 | 1 => MemberTableChange::Reserve(Reservation::new(stray, peer_urls, promotion)),
            2 => MemberTableChange::Reserve(Reservation::new(listed.id, peer_urls, promotion)),
            3 => MemberTableChange::Promote(unused),
            4 => MemberTableChange::Remove(unused),
            _ => MemberTableChange::Update { id: any, peer_urls },
        })
    }

    /// The URLs of a starting node. It has some in runs with requests by public id.
    pub(super) fn urls(&mut self, slot: usize) -> Urls {
        if self.scenario.plan.operators.member_table_calls_per_minute == 0 {
            return Urls::default();
        }
        let machine = &self.machines[slot];
        let client = format!("http://{}:{}", machine.name, 2379 + machine.life / 2);
        let urls = Urls::new(vec![url(&machine.address)], vec![client]);
        self.observer.advertises(&machine.name, &urls);
        urls
    }

    /// Returns whether a machine can become a member without a further request.
    pub(super) fn is_machine_expected(&self) -> bool {
        let reservations = self
            .observer
            .member_list()
            .into_iter()
            .flat_map(|list| &list.reservations);
        let mut urls = reservations.flat_map(|reservation| &reservation.peer_urls);
        urls.any(|one| {
            self.machines
                .iter()
                .any(|machine| one.ends_with(&*machine.address.0))
        })
    }
}
