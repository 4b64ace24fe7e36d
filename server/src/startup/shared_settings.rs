//! The settings that the members compare: those for which the leader's value applies, and those that all nodes need alike.
//!
//! Nodes of different releases compare these texts, so a value must keep its spelling.

use std::fmt::Display;

use raftkv_raft::LeaderLeases;
use raftkv_replica::ReplicaSettings;

use crate::config::Flags;

/// The name and the value of each setting. The replica adds the access file.
pub(super) fn of(replica: &ReplicaSettings, flags: &Flags) -> Vec<(String, String)> {
    let (history, defaults) = (replica.retention.history, replica.history_defaults);
    // A default yields to etcd clients that compact, and the same number does not if it was given.
    let limit = |is_default: bool, value: u64| or("the default", (!is_default).then_some(value));
    let leader_leases = match replica.raft.leader_leases {
        LeaderLeases::Off => None,
        LeaderLeases::On { max_clock_drift_ppm } => Some(max_clock_drift_ppm),
    };
    let scrub_hours = replica.scrub.interval.map(|interval| interval.as_secs() / 3600);
    let values = [
        (
            "history-seconds",
            limit(defaults.age, history.max_age_us / 1_000_000),
        ),
        ("history-events", limit(defaults.events, history.max_events)),
        ("history-mib", limit(defaults.bytes, history.max_bytes >> 20)),
        ("history-revisions", or("unset", defaults.revisions)),
        ("scrub-hours", or("off", scrub_hours)),
        (
            "election-timeout-ms",
            replica.raft.election_timeout.as_millis().to_string(),
        ),
        ("leader-leases-max-drift-ppm", or("unset", leader_leases)),
        (
            "login-lifetime-seconds",
            or("unset", flags.logins.login_lifetime_seconds),
        ),
        ("login-idle-seconds", or("unset", flags.logins.login_idle_seconds)),
        ("max-request-bytes", flags.limits.max_request_bytes.to_string()),
        ("max-txn-ops", flags.limits.max_txn_ops.to_string()),
    ];
    values.map(|(name, value)| (name.to_owned(), value)).into()
}

fn or(absent: &str, value: Option<impl Display>) -> String {
    value.map_or(absent.to_owned(), |value| value.to_string())
}
