//! Metrics of the HTTP thread: connections, and answers by status.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::StatusCode;

use crate::access::Problems;
use crate::metrics::{CallCounts, HttpStatistics, TlsStatistics};

/// Counters, shared by all clones.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    connections: AtomicUsize,
    refused: AtomicU64,
    etcd_calls: CallCounts,
    /// Locked only by the HTTP thread, so there is no contention.
    answers: Mutex<BTreeMap<StatusCode, u64>>,
}

/// An open connection. Dropping it decrements the counter.
#[derive(Debug)]
pub(super) struct Connection(Counts);

impl Counts {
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
    pub(super) fn answered(&self, status: StatusCode) {
        let mut answers = self.0.answers.lock().unwrap_or_else(PoisonError::into_inner);
        *answers.entry(status).or_default() += 1;
    }

    /// The counters of the etcd API.
    pub(super) fn etcd_calls(&self) -> CallCounts {
        self.0.etcd_calls.clone()
    }

    /// The current values.
    pub(super) fn statistics(&self, tls: Option<TlsStatistics>, access: Option<Problems>) -> HttpStatistics {
        let answers = self.0.answers.lock().unwrap_or_else(PoisonError::into_inner);
        HttpStatistics {
            tls,
            access,
            etcd_calls: self.0.etcd_calls.values(),
            connections: self.0.connections.load(Ordering::Relaxed),
            refused: self.0.refused.load(Ordering::Relaxed),
            answers: answers
                .iter()
                .map(|(status, count)| (status.as_u16(), *count))
                .collect(),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
