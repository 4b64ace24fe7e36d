//! Filters, order and limit of a range. The store reads only in the order of keys.

use std::cmp::Ordering;

use bytes::Bytes;
use raftkv_etcd::messages::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};
use raftkv_protocol::{self as native, Order, Shape};

use super::{Result, errors, records};

/// Collects the records that a request asks for.
#[derive(Debug)]
pub(super) struct Selection<'r> {
    request: &'r RangeRequest,
    target: SortTarget,
    is_descending: bool,
    limit: usize,
    kvs: Vec<KeyValue>,
    /// Memory of `kvs`.
    bytes: usize,
    /// The limit has cut off a record.
    is_cut: bool,
}

impl<'r> Selection<'r> {
    /// Checks the request.
    pub(super) fn new(request: &'r RangeRequest) -> Result<Selection<'r>> {
        if request.key.is_empty() {
            return Err(errors::EMPTY_KEY);
        }
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        Ok(Selection {
            request,
            target: SortTarget::of(request.sort_target).ok_or(errors::INVALID_SORT)?,
            is_descending: SortOrder::of(request.sort_order).ok_or(errors::INVALID_SORT)?
                == SortOrder::Descend,
            limit: limit.unwrap_or(usize::MAX),
            kvs: Vec::new(),
            bytes: 0,
            is_cut: false,
        })
    }

    /// Parts of the records that must be read.
    pub(super) fn shape(&self) -> Shape {
        match self.request {
            RangeRequest { count_only: true, .. } => Shape::CountOnly,
            RangeRequest { keys_only: true, .. } if self.target != SortTarget::Value => Shape::KeysOnly,
            _ => Shape::Records,
        }
    }

    /// The order in which the response is simply the start of the range; `None`: all of it must be read.
    pub(super) fn plain_order(&self) -> Option<Order> {
        let request = self.request;
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        let order = if self.is_descending {
            Order::Descending
        } else {
            Order::Ascending
        };
        (self.target == SortTarget::Key && filters == [0; 4] && !request.count_only).then_some(order)
    }

    /// Number of records that are still needed in [`Selection::plain_order`]; `None`: all.
    pub(super) fn missing(&self) -> Option<u32> {
        self.plain_order()?;
        u32::try_from(self.limit.saturating_sub(self.kvs.len())).ok()
    }

    /// Memory of the collected records, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds records, in any order.
    pub(super) fn add(&mut self, records: impl IntoIterator<Item = native::KeyValue>) {
        let request = self.request;
        let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
        let is_sparse = self.plain_order().is_none();
        for mut kv in records.into_iter().map(records::key_value) {
            if !request.count_only
                && is_within(
                    kv.mod_revision,
                    request.min_mod_revision,
                    request.max_mod_revision,
                )
                && is_within(
                    kv.create_revision,
                    request.min_create_revision,
                    request.max_create_revision,
                )
            {
                if is_sparse {
                    // A slice would keep the whole data block, with the records that are not selected.
                    (kv.key, kv.value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
                }
                self.bytes += size(&kv);
                self.kvs.push(kv);
            }
        }
        if self.kvs.len() / 2 >= self.limit {
            self.keep_best();
        }
    }

    fn keep_best(&mut self) {
        self.kvs.sort_by(|a, b| {
            let order = compare(self.target, a, b);
            let order = if self.is_descending {
                order.reverse()
            } else {
                order
            };
            order.then_with(|| a.key.cmp(&b.key))
        });
        if self.kvs.len() > self.limit {
            self.is_cut = true;
            self.bytes -= self.kvs.drain(self.limit..).map(|kv| size(&kv)).sum::<usize>();
        }
    }

    /// Returns the response without its header. `count` is the number of all keys in the range.
    pub(super) fn finish(mut self, count: u64) -> RangeResponse {
        self.keep_best();
        if self.request.keys_only {
            self.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        RangeResponse {
            header: None,
            more: self.is_cut || (self.plain_order().is_some() && count > self.kvs.len() as u64),
            kvs: self.kvs,
            count: count.cast_signed(),
        }
    }
}

fn size(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

fn compare(target: SortTarget, a: &KeyValue, b: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}
