//! Counters of answered requests, by kind, sender and result, with their durations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{ErrorCode, Request};
use raftkv_replica::Hop;

use super::{Durations, Sharded};

/// Kind of a request, as distinguished by metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestKind {
    /// Anything that is written to the log: puts, deletes, transactions, leases and sessions.
    Write,
    /// Read of one key.
    Get,
    /// Read of a range of keys, or a historical read of one key.
    Range,
    /// Start of a watch.
    Watch,
    /// Query about leases.
    Lease,
    /// Change of the membership.
    Member,
    /// Read of a part of a backup.
    Backup,
    /// Status of the node, or of the comparison of stored records.
    Status,
    /// A request that could not be decoded, or was refused before its kind was known.
    Unread,
}

impl RequestKind {
    /// All kinds.
    pub(crate) const ALL: [RequestKind; 9] = [
        RequestKind::Write,
        RequestKind::Get,
        RequestKind::Range,
        RequestKind::Watch,
        RequestKind::Lease,
        RequestKind::Member,
        RequestKind::Backup,
        RequestKind::Status,
        RequestKind::Unread,
    ];

    /// The kind of a request.
    #[must_use]
    pub(crate) fn of(request: &Request) -> RequestKind {
        match request {
            Request::Write(_) => RequestKind::Write,
            Request::Get { .. } => RequestKind::Get,
            Request::Range(_) | Request::History(_) => RequestKind::Range,
            Request::Watch(_) | Request::WatchControl(_) => RequestKind::Watch,
            Request::Lease(_) | Request::LeaseKeys { .. } => RequestKind::Lease,
            Request::Member(_) | Request::RaiseClusterVersion => RequestKind::Member,
            Request::MemberTable(member_table) if member_table.is_change() => RequestKind::Member,
            Request::Backup(_) => RequestKind::Backup,
            Request::Auth(_)
            | Request::Status
            | Request::MemberTable(_)
            | Request::NodeInfo
            | Request::Scrub(_) => RequestKind::Status,
        }
    }

    /// Value of the label `kind`.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            RequestKind::Write => "write",
            RequestKind::Get => "get",
            RequestKind::Range => "range",
            RequestKind::Watch => "watch",
            RequestKind::Lease => "lease",
            RequestKind::Member => "member",
            RequestKind::Backup => "backup",
            RequestKind::Status => "status",
            RequestKind::Unread => "unread",
        }
    }
}

/// Properties of a request that are recorded with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Asking {
    /// Kind of the request.
    pub(crate) kind: RequestKind,
    /// Origin of the request: a client, or another node on behalf of one.
    pub(crate) hop: Hop,
}

/// Result of a request; `None`: success.
pub(super) type Ending = Option<ErrorCode>;

/// Durations and failures of answered requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    /// Durations by kind and by origin (client or node), successful or not.
    took: [[Durations; 2]; RequestKind::ALL.len()],
    /// Number of failures by kind, origin and error code.
    failed: BTreeMap<(RequestKind, &'static str, ErrorCode), u64>,
}

impl Requests {
    /// Records an answered request.
    pub(crate) fn record(&mut self, asking: Asking, failure: Option<ErrorCode>, took: Duration) {
        let Asking { kind, hop } = asking;
        self.took[kind as usize][hop as usize].record(took);
        if let Some(code) = failure {
            *self.failed.entry((kind, sender(hop), code)).or_default() += 1;
        }
    }

    /// Durations by kind and origin, for combinations that occurred.
    pub(super) fn durations(&self) -> impl Iterator<Item = (RequestKind, &'static str, &Durations)> {
        let of_kind = |kind: RequestKind| {
            [Hop::First, Hop::Last].map(|hop| (kind, sender(hop), &self.took[kind as usize][hop as usize]))
        };
        RequestKind::ALL
            .into_iter()
            .flat_map(of_kind)
            .filter(|(_, _, durations)| durations.count() > 0)
    }

    /// Number of requests by kind, origin and result.
    pub(super) fn endings(&self) -> impl Iterator<Item = (RequestKind, &'static str, Ending, u64)> {
        let failed = |kind, from| {
            let of = self
                .failed
                .range((kind, from, ErrorCode::ALL[0])..)
                .take_while(move |((other, sender, _), _)| (*other, *sender) == (kind, from));
            of.map(|((_, _, code), count)| (*code, *count))
        };
        self.durations().flat_map(move |(kind, from, durations)| {
            let all_failed: u64 = failed(kind, from).map(|(_, count)| count).sum();
            let well = (kind, from, None, durations.count() - all_failed);
            let failed = failed(kind, from).map(move |(code, count)| (kind, from, Some(code), count));
            std::iter::once(well).chain(failed)
        })
    }
}

/// The requests that the HTTP threads have refused, which the node never sees. All clones share the counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals(Arc<Sharded<RefusalCounts>>);

/// By kind, whether a node has forwarded the request, and code.
type RefusalCounts = BTreeMap<(RequestKind, bool, ErrorCode), u64>;

impl Refusals {
    pub(crate) fn count(&self, kind: RequestKind, code: ErrorCode) {
        let hop = Hop::First;
        self.count_of(Asking { kind, hop }, code);
    }

    pub(crate) fn count_of(&self, Asking { kind, hop }: Asking, code: ErrorCode) {
        *self.0.own().entry((kind, hop == Hop::First, code)).or_default() += 1;
    }

    /// Adds the refusals to the requests of the node. Like its own ones, they have taken no time.
    pub(crate) fn add_to(&self, requests: &mut Requests) {
        for shard in self.0.all() {
            for (&(kind, is_first, code), &count) in &*shard {
                let hop = if is_first { Hop::First } else { Hop::Last };
                requests.took[kind as usize][hop as usize].record_instant(count);
                *requests.failed.entry((kind, sender(hop), code)).or_default() += count;
            }
        }
    }
}

/// Value of the label `from`.
fn sender(hop: Hop) -> &'static str {
    match hop {
        Hop::First => "client",
        Hop::Last => "node",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_distinguished_by_kind_sender_and_ending() {
        let mut requests = Requests::default();
        let mut record = |kind, hop, failure| {
            requests.record(Asking { kind, hop }, failure, Duration::from_micros(70));
        };
        record(RequestKind::Get, Hop::First, None);
        record(RequestKind::Get, Hop::First, Some(ErrorCode::NoLeader));
        record(RequestKind::Get, Hop::First, Some(ErrorCode::NoLeader));
        record(RequestKind::Get, Hop::First, Some(ErrorCode::Overloaded));
        record(RequestKind::Write, Hop::Last, Some(ErrorCode::NotLeader));
        record(RequestKind::Write, Hop::First, None);
        let endings: Vec<_> = requests.endings().collect();
        assert_eq!(
            endings,
            [
                (RequestKind::Write, "client", None, 1),
                (RequestKind::Write, "node", None, 0),
                (RequestKind::Write, "node", Some(ErrorCode::NotLeader), 1),
                (RequestKind::Get, "client", None, 1),
                (RequestKind::Get, "client", Some(ErrorCode::Overloaded), 1),
                (RequestKind::Get, "client", Some(ErrorCode::NoLeader), 2),
            ]
        );
        let counts = requests.durations().map(|(_, _, durations)| durations.count());
        assert_eq!(counts.sum::<u64>(), 6);
    }
}
