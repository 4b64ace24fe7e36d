//! Flags for what a node admits from its own clients. They have no part in replication, so nodes can differ.

use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use raftkv_protocol::MAX_VALUE_BYTES;

use super::{CapacityFlags, time_unit};

/// Limits of requests, with the names and meanings that they have in etcd.
#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "Requests")]
pub(crate) struct LimitFlags {
    /// Maximum size of a write of an etcd client, up to 16777216 (16 MiB). Above 2 MiB it also raises the size
    /// limit of values in all other interfaces.
    #[arg(long, value_name = "BYTES", default_value_t = 1536 << 10, value_parser = up_to(MAX_VALUE_BYTES))]
    pub(crate) max_request_bytes: usize,

    /// Maximum length of each list in a transaction of an etcd client, up to 10000. The lists of a nested
    /// transaction are limited to what the longest outer list leaves.
    #[arg(long, value_name = "COUNT", default_value_t = 128, value_parser = up_to(raftkv_etcd::MAX_LIST_ELEMENTS))]
    pub(crate) max_txn_ops: usize,

    /// Interval at which an idle etcd watch with progress_notify reports its revision, from 100ms to 24h.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = time_unit::milliseconds(100..=86_400_000))]
    pub(crate) watch_progress_notify_interval: u64,

    /// Time without a request after which an HTTP/2 connection gets a ping, from 1s to 24h. Pings keep quiet watches
    /// open through proxies, and find clients that hang. 0: no pings.
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = time_unit::milliseconds(0..=86_400_000))]
    pub(crate) grpc_keepalive_interval: u64,

    /// Time for the answer to such a ping, up to 24h. Then the connection is closed. 0: no pings.
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = time_unit::milliseconds(0..=86_400_000))]
    pub(crate) grpc_keepalive_timeout: u64,

    /// Numbers of threads and connections.
    #[command(flatten)]
    pub(crate) capacity: CapacityFlags,
}

impl LimitFlags {
    /// Interval and time-out of HTTP/2 pings; `None`: none are sent. As in gRPC, the interval is at least a second.
    pub(crate) fn pings(&self) -> Option<(Duration, Duration)> {
        let (interval, timeout) = (self.grpc_keepalive_interval, self.grpc_keepalive_timeout);
        (interval > 0 && timeout > 0).then(|| {
            (
                Duration::from_millis(interval.max(1000)),
                Duration::from_millis(timeout),
            )
        })
    }
}

fn up_to(max: usize) -> RangedU64ValueParser<usize> {
    (1..=max as u64).into()
}

#[cfg(test)]
impl Default for LimitFlags {
    fn default() -> LimitFlags {
        let none = LimitFlags::augment_args(clap::Command::new("limits")).get_matches_from(["limits"]);
        clap::FromArgMatches::from_arg_matches(&none).expect("each flag has a default")
    }
}
