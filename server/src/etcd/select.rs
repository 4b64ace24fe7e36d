//! Filters, order and limit of a range. The store reads only in the order of keys.

use std::ops::RangeInclusive;

use bytes::Bytes;
use raftkv_etcd::messages::{RangeRequest, RangeResponse, SortOrder, SortTarget};
use raftkv_protocol::{KeyValue, Order, Query, Record, Revision, Shape, SortBy};

use super::{Result, errors, records};

/// Collects the records that a request asks for.
#[derive(Debug)]
pub(super) struct Selection<'r> {
    request: &'r RangeRequest,
    /// Filters and order of the request.
    query: Query,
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
        let mut query = Query::default();
        query.created = filter(request.min_create_revision, request.max_create_revision);
        query.modified = filter(request.min_mod_revision, request.max_mod_revision);
        query.sort_by = match SortTarget::of(request.sort_target).ok_or(errors::INVALID_SORT)? {
            SortTarget::Key => SortBy::Key,
            SortTarget::Version => SortBy::Version,
            SortTarget::Create => SortBy::CreateRevision,
            SortTarget::Mod => SortBy::ModRevision,
            SortTarget::Value => SortBy::Value,
        };
        if SortOrder::of(request.sort_order).ok_or(errors::INVALID_SORT)? == SortOrder::Descend {
            query.order = Order::Descending;
        }
        Ok(Selection {
            request,
            query,
            limit: limit.unwrap_or(usize::MAX),
            kvs: Vec::new(),
            bytes: 0,
            is_cut: false,
        })
    }

    /// The request as a query of the store. One record beyond the limit shows that there are more.
    pub(super) fn query(&self) -> Query {
        let mut query = self.query.clone();
        query.limit = u32::try_from(self.limit.saturating_add(1)).ok();
        query
    }

    /// Parts of the records that must be read.
    pub(super) fn shape(&self) -> Shape {
        match self.request {
            RangeRequest { count_only: true, .. } => Shape::CountOnly,
            RangeRequest { keys_only: true, .. } if self.query.sort_by != SortBy::Value => Shape::KeysOnly,
            _ => Shape::Records,
        }
    }

    /// The order in which the response is simply the start of the range; `None`: all of it must be read.
    pub(super) fn plain_order(&self) -> Option<Order> {
        let query = &self.query;
        let is_filtered = query.created != Query::ANY || query.modified != Query::ANY;
        (query.sort_by == SortBy::Key && !is_filtered && !self.request.count_only).then_some(query.order)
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
    pub(super) fn add(&mut self, records: impl IntoIterator<Item = KeyValue>) {
        let is_sparse = self.plain_order().is_none();
        for mut kv in records {
            if !self.request.count_only && self.query.admits(&kv.record) {
                if is_sparse {
                    // A slice would keep the whole data block, with the records that are not selected.
                    kv.key = Bytes::copy_from_slice(&kv.key);
                    kv.record.value = Bytes::copy_from_slice(&kv.record.value);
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
        self.kvs
            .sort_by(|a, b| self.query.compare((&a.key, &a.record), (&b.key, &b.record)));
        if self.kvs.len() > self.limit {
            self.is_cut = true;
            self.bytes -= self.kvs.drain(self.limit..).map(|kv| size(&kv)).sum::<usize>();
        }
    }

    /// Returns the response without its header. `count` is the number of all keys in the range.
    pub(super) fn finish(mut self, count: u64) -> RangeResponse {
        self.keep_best();
        if self.request.keys_only {
            self.kvs.iter_mut().for_each(|kv| kv.record.value = Bytes::new());
        }
        RangeResponse {
            header: None,
            more: self.is_cut || (self.plain_order().is_some() && count > self.kvs.len() as u64),
            kvs: self.kvs.into_iter().map(records::key_value).collect(),
            count: count.cast_signed(),
        }
    }

    /// Returns the response to the read of one key, without its header.
    pub(super) fn finish_with(self, record: Option<Record>) -> RangeResponse {
        let count = i64::from(record.is_some());
        let selected = record.filter(|record| !self.request.count_only && self.query.admits(record));
        let kv = selected.map(|mut record| {
            if self.request.keys_only {
                record.value = Bytes::new();
            }
            let key = self.request.key.clone();
            records::key_value(KeyValue { key, record })
        });
        RangeResponse {
            header: None,
            more: false,
            kvs: Vec::from_iter(kv),
            count,
        }
    }
}

fn size(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.record.value.len()
}

/// The revisions between two bounds of a request, where 0 stands for no bound.
fn filter(min: i64, max: i64) -> RangeInclusive<Revision> {
    let revision = |bound: i64| Revision(bound.max(0).cast_unsigned());
    revision(min)..=if max == 0 {
        Revision(u64::MAX)
    } else {
        revision(max)
    }
}
