//! Checks that watches advance (I67).
//!
//! Only a slow client excuses a watch that lags. So when the watch thread has nothing left to do, a watch whose client
//! has consumed all of its events must have got every change that the node has applied. That needs no time limit.

use std::collections::BTreeMap;

use raftkv_protocol::{Answer, PartKind, Response, WatchControl, WatchRequest};

use super::Service;
use crate::world::World;
use crate::world::watch_threads::Order;
use crate::world::watchers::WatchName;

/// What a watch thread has sent on each connection.
#[derive(Default)]
pub(super) struct Deliveries(BTreeMap<WatchName, Delivery>);

struct Delivery {
    wish: WatchRequest,
    /// The revision up to which the watch lacks nothing; `None`: its start, or its snapshot, is incomplete.
    through: Option<u64>,
    /// Credit that the client has yet to return, in bytes.
    used_credit: u64,
    /// Bytes that have not left the queue of the connection.
    queued_bytes: u64,
}

impl Service {
    /// Notes an order to the watch thread of a machine.
    pub(in crate::world) fn note_order(&mut self, slot: usize, order: &Order) {
        let Deliveries(deliveries) = &mut self.nodes[slot].deliveries;
        match order {
            Order::Begin { begin, name, .. } => {
                let delivery = Delivery {
                    wish: begin.request.clone(),
                    through: None,
                    used_credit: 0,
                    queued_bytes: 0,
                };
                deliveries.insert(*name, delivery);
            }
            Order::Control(name, WatchControl::Credit { bytes }) => {
                if let Some(delivery) = deliveries.get_mut(name) {
                    delivery.used_credit = delivery.used_credit.saturating_sub((*bytes).into());
                }
            }
            Order::MemtableFlushed(name, bytes) => {
                if let Some(delivery) = deliveries.get_mut(name) {
                    delivery.queued_bytes = delivery.queued_bytes.saturating_sub(*bytes);
                }
            }
            _ => {}
        }
    }

    /// Notes a response to a watcher, which takes `charged` bytes of the queue of its connection.
    pub(in crate::world) fn note_part(
        &mut self,
        slot: usize,
        name: WatchName,
        response: &Response,
        charged: u64,
    ) {
        let delivery = self.nodes[slot].deliveries.0.get_mut(&name);
        if let (Some(delivery), Ok(Answer::Watch(part))) = (delivery, &response.outcome) {
            delivery.used_credit += part.credit_bytes();
            delivery.queued_bytes += charged;
            if part.kind != PartKind::Snapshot {
                delivery.through = delivery.through.max(Some(part.through.0));
            }
        }
    }
}

impl World {
    pub(super) fn check_deliveries(&mut self, slot: usize) {
        let Some(process) = self.machines[slot]
            .process
            .as_ref()
            .filter(|process| !process.is_poll_arranged)
        else {
            return;
        };
        let store = process.node.store().filter(|store| !store.is_within_entry());
        let Deliveries(deliveries) = &mut self.service.nodes[slot].deliveries;
        // Large parts share one budget, so any connection with a queue can hold up the others.
        let are_queues_empty = deliveries.values().all(|delivery| delivery.queued_bytes == 0);
        let (Some(store), Some(open), true) = (store, process.watches.open_when_idle(), are_queues_empty)
        else {
            return;
        };
        let revision = store.revision().0;
        for name in open {
            let has_credit = |it: &&mut Delivery| it.used_credit == 0 && it.wish.credit_bytes > 0;
            let Some(delivery) = deliveries.get_mut(&name).filter(has_credit) else {
                continue;
            };
            let lacks = match delivery.through {
                None => Some("its start".to_owned()),
                Some(through) if through >= revision => continue,
                Some(through) => {
                    let missing = self
                        .observer
                        .of(slot)
                        .expected(&delivery.wish, through + 1, revision);
                    missing.first().map(|event| format!("{event:?}"))
                }
            };
            delivery.through = Some(revision);
            if let Some(lacks) = lacks {
                let what = format!("has applied revision {revision}, and does not send {name:?} {lacks}");
                self.observer.violate("I67", Some(slot), what);
            }
        }
    }
}
