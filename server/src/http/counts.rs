//! Metrics of the HTTP threads: connections, and answers by status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use axum::http::StatusCode;
use axum::response::Response;

use super::error::Refused;
use crate::etcd::method_names;
use crate::metrics::{CallCounts, HttpStatistics, Refusals, Sharded};

/// Counters, shared by all clones.
#[derive(Clone, Debug)]
pub(super) struct Counts(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    connections: AtomicUsize,
    refused: AtomicU64,
    etcd_calls: CallCounts,
    refusals: Refusals,
    answers: Sharded<BTreeMap<StatusCode, u64>>,
}

/// An open connection. Dropping it decrements the counter.
#[derive(Debug)]
pub(super) struct Connection(Counts);

impl Counts {
    pub(super) fn new(refusals: Refusals) -> Counts {
        Counts(Arc::new(Shared {
            refusals,
            ..Shared::default()
        }))
    }

    /// A connection was opened.
    pub(super) fn connection(&self) -> Connection {
        self.0.connections.fetch_add(1, Ordering::Relaxed);
        Connection(self.clone())
    }

    /// A connection came while the limit was reached.
    pub(super) fn refused(&self) {
        self.0.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// A request was answered.
    pub(super) fn answered(&self, response: &Response) {
        *self.0.answers.own().entry(response.status()).or_default() += 1;
        if let Some(&Refused(kind, code)) = response.extensions().get() {
            self.0.refusals.count(kind, code);
        }
    }

    /// The counters of the requests that have not reached the node.
    pub(super) fn refusals(&self) -> &Refusals {
        &self.0.refusals
    }

    /// The counters of the etcd API.
    pub(super) fn etcd_calls(&self) -> CallCounts {
        self.0.etcd_calls.clone()
    }

    /// The current values.
    pub(super) fn statistics(&self) -> HttpStatistics {
        let mut answers = BTreeMap::new();
        for shard in self.0.answers.all() {
            for (status, count) in &*shard {
                *answers.entry(status.as_u16()).or_default() += count;
            }
        }
        HttpStatistics {
            etcd_calls: self.0.etcd_calls.values(method_names()),
            connections: self.0.connections.load(Ordering::Relaxed),
            refused: self.0.refused.load(Ordering::Relaxed),
            answers: answers.into_iter().collect(),
            ..HttpStatistics::default()
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
