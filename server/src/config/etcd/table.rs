//! The rule for each flag of etcd 3.4 to 3.7. `docs/etcd/settings.md` has the same rows.

use Rule::{Ignored, Limit, Missing, OnlyWithData, Translated};

/// The effect of a flag.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// The value is that of this setting of raftkv, up to this maximum.
    Limit(&'static str, usize),
    /// `translate.rs` converts the value, as the text describes.
    Translated(&'static str),
    /// The flag is needless, for this reason.
    Ignored(&'static str),
    /// raftkv lacks the feature. Values other than the listed ones cause a warning.
    Missing(&'static [&'static str], &'static str),
    /// A member ignores the flag. Without data, values other than the listed ones prevent the start.
    OnlyWithData(&'static [&'static str], &'static str),
}

impl Rule {
    pub(super) fn description(self) -> String {
        let unless = |values: &[&str]| match values {
            [] => String::new(),
            _ => format!(" unless `{}`", values.join("`, `")),
        };
        match self {
            Limit(setting, max) => format!("Sets `--{setting}` to the nearest value from 1 to {max}."),
            Translated(text) => format!("{text}."),
            Ignored(reason) => format!("No effect: {reason}."),
            Missing(values, text) => format!("Warning{}: {text}.", unless(values)),
            OnlyWithData(values, text) => format!(
                "A member ignores it. Without data it is refused{}: {text}.",
                unless(values)
            ),
        }
    }
}

const OFF: &[&str] = &["false"];

/// Names of flags with their rule. A final `?` marks a switch, which takes a value only after `=`.
#[rustfmt::skip]
pub(super) const ROWS: &[(&str, Rule)] = &[
    ("config-file", Translated("Reads a YAML file in place of all other flags and variables")),
    ("name", Translated("Sets `--id`; default `default`")),
    ("data-dir", Translated("Sets `--data-dir` to its subdirectory `raftkv`; default `NAME.etcd`")),
    ("wal-dir", Translated("Locates the log of etcd. The log of raftkv is in the data directory")),
    ("lost-members", Translated("Not a flag of etcd. Names, ids or peer URLs of members that the import of etcd's data gives up")),
    ("omit-unsupported?", Translated("Not a flag of etcd. The import of etcd's data leaves out what exceeds the limits of raftkv")),
    ("listen-client-urls listen-client-http-urls", Translated("Sets `--http`. Each address serves gRPC and HTTP")),
    ("advertise-client-urls", Translated("Sets `--advertise-http`")),
    ("listen-metrics-urls", Translated("Sets `--probes`")),
    ("listen-peer-urls", Translated("Sets `--listen`. Of two schemes only the advertised one is served")),
    ("initial-advertise-peer-urls", Translated("Sets `--advertise` to the first URL in alphabetical order")),
    ("initial-cluster initial-cluster-state", Translated("Sets `--peers` with the state `new`, and `--join` with `existing`. Ignored once the node is a member")),
    ("election-timeout", Translated("Sets `--election-timeout-ms` to the nearest value from 300 to 60000. Above 1000, the default of `--request-timeout-ms` becomes 5 s and two election timeouts")),
    ("max-request-bytes", Limit("max-request-bytes", raftkv_protocol::MAX_VALUE_BYTES)),
    ("max-txn-ops", Limit("max-txn-ops", raftkv_etcd::MAX_LIST_ELEMENTS)),
    ("watch-progress-notify-interval experimental-watch-progress-notify-interval", Translated("Sets `--watch-progress-notify-interval`; default 10m")),
    ("grpc-keepalive-interval grpc-keepalive-timeout", Translated("Sets the flag of the same name, up to 24h; default 2h and 20s")),
    ("auto-compaction-mode auto-compaction-retention", Translated("Sets `--history-seconds` or `--history-revisions`")),
    ("quota-backend-bytes", Translated("Sets `--history-mib` to four times the quota. Only `--disk-reserve-mib` limits the data")),
    ("metrics", Translated("`extensive` adds the histogram `grpc_server_handling_seconds`")),
    ("log-level log-format", Translated("Sets the flag of the same name; default `info` and `json`")),
    ("warning-unary-request-duration experimental-warning-unary-request-duration", Translated("Sets `--slow-call`; default 300ms")),
    ("warning-apply-duration experimental-warning-apply-duration", Translated("Sets `--slow-apply`; default 100ms")),
    ("cert-file key-file trusted-ca-file client-crl-file", Translated("Sets `--tls-cert`, `--tls-key`, `--tls-ca` and `--tls-crl`")),
    ("client-cert-auth?", Translated("Sets `--tls-certificate-users`. `--trusted-ca-file` alone already requires certificates")),
    ("peer-cert-file peer-key-file peer-trusted-ca-file peer-crl-file", Translated("Sets `--tls-peer-cert`, `--tls-peer-key`, `--tls-peer-ca` and `--tls-peer-crl`")),
    ("peer-client-cert-auth?", Translated("Requires certificates of peers. `--peer-trusted-ca-file` alone already does")),
    ("peer-cert-allowed-cn peer-cert-allowed-hostname", Translated("Only certificates with one of these common names or hosts are nodes")),
    ("cipher-suites", Translated("Sets `--tls-cipher-suites`")),
    ("tls-min-version", Translated("Sets `--tls-min-version`")),
    ("tls-max-version", Translated("`TLS1.2` turns off TLS 1.3 at the client URLs")),
    ("auto-tls? peer-auto-tls? self-signed-cert-validity", Translated("Uses a self-signed certificate in `fixtures` of the data directory; default 1 year")),
    ("peer-client-cert-file peer-client-key-file", Translated("Sets the certificate for connections to other nodes")),
    ("client-cert-allowed-hostname", Translated("Only certificates with one of these hosts can connect")),
    ("bcrypt-cost", Translated("Sets the cost for the hashes of new passwords, at most 16")),
    ("host-whitelist", Translated("Requests of HTTP/1 without TLS must name one of these hosts")),
    ("enable-grpc-gateway?", Translated("With `false`, the paths of the JSON gateway answer with status 404. raftkv's own HTTP API stays, with the same authentication as gRPC")),
    ("auth-token", Translated("With `jwt`, sets `--login-lifetime-seconds` to its `ttl`; default 5m. The keys are not read. Refused without `priv-key`, because tokens of other issuers are not accepted")),
    ("auth-token-ttl", Translated("Sets `--login-idle-seconds`, except with `jwt`; default 300")),
    ("force-new-cluster?", Translated("Drops the other members, unless the previous start had this setting too")),
    ("proxy", OnlyWithData(&["off"], "clients can connect to any node, or to a TCP load balancer")),
    ("discovery discovery-srv discovery-endpoints", OnlyWithData(&[], "list the members in `--initial-cluster`")),
    ("enable-v2?", Missing(OFF, "the v2 API is not served")),
    ("experimental-enable-v2v3", Missing(&[], "the v2 API is not served")),
    ("enable-distributed-tracing? experimental-enable-distributed-tracing? enable-pprof?", Missing(OFF, "raftkv has no traces or Go profiles; see `/metrics`")),
    ("cors", Missing(&[], "web pages of other origins are always refused")),
    ("log-outputs log-output", Missing(&["default", "stderr"], "log lines go to standard error")),
    ("debug?", Missing(OFF, "use `--log-level`")),
    ("enable-log-rotation?", Missing(OFF, "log lines go to standard error")),
    ("memory-mlock? experimental-memory-mlock?", Missing(OFF, "memory is not locked")),
    ("socket-reuse-port?", Missing(OFF, "two processes cannot share a port")),
    ("unsafe-no-fsync?", Missing(OFF, "writes are always synced")),
    ("strict-reconfig-check? pre-vote? socket-reuse-address?", Missing(&["true"], "this is always on")),
    ("initial-cluster-token", Ignored("a cluster draws its own id, and forms only from nodes with equal lists of members")),
    ("heartbeat-interval initial-election-tick-advance? raft-read-timeout raft-write-timeout", Ignored("the timing follows from the election timeout")),
    ("snapshot-count max-snapshots max-wals snapshot-catchup-entries experimental-snapshot-catchup-entries", Ignored("the log is truncated by size (`--log-tail-mib`)")),
    ("backend-batch-interval backend-batch-limit backend-bbolt-freelist-type experimental-backend-bbolt-freelist-type \
      bootstrap-defrag-threshold-megabytes experimental-bootstrap-defrag-threshold-megabytes \
      compaction-batch-limit experimental-compaction-batch-limit compaction-sleep-interval experimental-compaction-sleep-interval \
      experimental-stop-grpc-service-on-defrag? experimental-txn-mode-write-with-shared-buffer?", Ignored("raftkv does not use bbolt")),
    ("corrupt-check-time experimental-corrupt-check-time compact-hash-check-time experimental-compact-hash-check-time \
      experimental-compact-hash-check-enabled? experimental-initial-corrupt-check?", Ignored("members always compare their state (`--scrub-hours`)")),
    ("experimental-enable-lease-checkpoint? experimental-enable-lease-checkpoint-persist? feature-gates max-learners \
      downgrade-check-time experimental-downgrade-check-time v2-deprecation next-cluster-version-compatible?", Ignored("it controls internals of etcd")),
    ("grpc-keepalive-min-time max-concurrent-streams", Ignored("connections accept all pings and allow 10,000 streams")),
    ("peer-skip-client-san-verification? experimental-peer-skip-client-san-verification?", Ignored("the certificate identifies a node, not its source address")),
    ("client-cert-file client-key-file", Ignored("the gateway needs no connection of its own")),
    ("logger log-package-levels log-rotation-config-json", Ignored("raftkv has its own log lines")),
    ("discovery-token discovery-user discovery-password discovery-cert discovery-key discovery-cacert \
      discovery-fallback discovery-proxy discovery-srv-name discovery-dial-timeout discovery-request-timeout \
      discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport? discovery-insecure-skip-tls-verify? \
      proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout \
      distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate distributed-tracing-service-name \
      experimental-distributed-tracing-address experimental-distributed-tracing-instance-id \
      experimental-distributed-tracing-sampling-rate experimental-distributed-tracing-service-name", Ignored("raftkv lacks the feature that it tunes")),
    ("cluster-active-size? cluster-remove-delay? cluster-sync-interval? config? force? max-result-buffer? max-retry-attempts? peer-election-timeout? \
      peer-heartbeat-interval? retry-interval? snapshot? test.coverprofile? test.outputdir? v? vv?", Ignored("etcd ignores it too")),
];

/// A flag of etcd.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) is_switch: bool,
    pub(super) rule: Rule,
}

pub(super) fn flags() -> impl Iterator<Item = Flag> {
    ROWS.iter().flat_map(|&(names, rule)| {
        names.split_whitespace().map(move |name| Flag {
            name: name.trim_end_matches('?'),
            is_switch: name.ends_with('?'),
            rule,
        })
    })
}

pub(super) fn find(name: &str) -> Option<Flag> {
    flags().find(|flag| flag.name == name)
}
