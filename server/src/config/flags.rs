//! Command-line flags, as typed.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use raftkv_protocol::NodeName;
use raftkv_raft as raft;

use super::{
    Command, ConfigError, EtcdSettings, LimitFlags, LoginFlags, NodeTrustFlags, Proxies, SlowLogFlags,
    Sources, StorageFlags, member_name, peers, time_unit,
};

const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const MAX_HEARTBEATS_IN_A_TIMEOUT: u32 = 20;

/// A strongly consistent, fault-tolerant key-value store.
///
/// One process is one node. Without --peers or --join it is a cluster of one; with --peers on each node, the
/// nodes bootstrap a cluster as soon as all of them are connected. Clients can send any request to any node.
/// Flags can be written with one dash or two.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "server",
    version,
    max_term_width = 100,
    args_conflicts_with_subcommands = true,
    after_help = EXAMPLES,
)]
pub(crate) struct Flags {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,

    /// Name of this node, such as node1. If it ends in a number k, the default of --listen is
    /// 127.0.0.1:(7000+k).
    #[arg(long, value_name = "NAME")]
    pub(crate) id: Option<String>,

    /// Address of the HTTP API. Without a host (:8080) it is this machine only, but every interface with
    /// --tls-cert; [::]:8080 is always every interface. Several addresses are separated by commas; each can begin
    /// with http:// or https:// to choose TLS, or be unix://PATH or unixs://PATH. Default: no HTTP API.
    #[allow(
        rustdoc::broken_intra_doc_links,
        reason = "the help shows this text, in which [::] is an address"
    )]
    #[arg(long, value_name = "[HOST]:PORT")]
    pub(crate) http: Option<String>,

    /// Address of a separate listener for /healthz, /readyz and /metrics only: for orchestrators and
    /// monitoring systems that have no certificate. They are served at --http, too. It takes a list like
    /// --http, but uses TLS only after https:// or unixs://.
    #[arg(long, value_name = "[HOST]:PORT")]
    pub(crate) probes: Option<String>,

    /// Address to listen on for other nodes and native clients (one port for both). Several addresses are
    /// separated by commas; the first is announced.
    #[arg(long, value_name = "[HOST]:PORT")]
    pub(crate) listen: Option<String>,

    /// The other nodes of a new cluster, as NAME=HOST:PORT,NAME=HOST:PORT. A NAME alone has the address
    /// that --id gives it. All nodes must list the same set. Ignored once the cluster exists: the stored
    /// membership applies.
    #[arg(long, value_name = "LIST")]
    pub(crate) peers: Vec<String>,

    /// Address of a member of a running cluster, to join it. Give the --listen address of any member, or of
    /// several, separated by commas. A new node waits until it is admitted with `kvctl member add NAME`. One that takes
    /// the place of a lost member at another address needs `kvctl member replace NAME`. Ignored once this node is a member.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) join: Option<String>,

    /// Directory of all data of this node; created if missing. Default: ./data/NAME
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Address to announce to other nodes, if they can not reach --listen.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,

    /// HTTP address to announce to clients, if they can not reach --http. A list of URLs appears unchanged in
    /// the member list of the etcd API.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise_http: Option<String>,

    /// Timeout of requests that do not set their own, in milliseconds. Unless you set it, the etcd API has
    /// etcd's: 5 s and two election timeouts.
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = time_unit::milliseconds(1..=600_000))]
    pub(crate) request_timeout_ms: u64,

    /// Election timeout: how long followers wait for the leader before they elect another one, in
    /// milliseconds. If the leader's process ends, they do not wait. Nodes extend the timeout automatically
    /// if messages arrive late. Raise it only where the round trip between nodes takes 100 ms or more, or
    /// packets are lost, such as between regions. Set the same value on all nodes.
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = time_unit::milliseconds(300..=60_000))]
    pub(crate) election_timeout_ms: u64,

    /// Enable leader leases, for reads with the consistency leader_lease, which the leader serves alone. The
    /// value is the maximum error of any node's clock rate, in millionths; quartz clocks stay within 200.
    /// With a larger error such reads can be stale. Time while the machine sleeps is counted, but not while a
    /// virtual machine is paused or migrated live: do not use leases there. Set the same value on all nodes,
    /// and change it only while all nodes are stopped.
    #[arg(long, value_name = "PPM", value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pub(crate) leader_leases_max_drift_ppm: Option<u32>,

    /// Stop gracefully at the end of standard input: for parent processes whose nodes should end with them.
    #[arg(long, hide = true)]
    pub(crate) stop_with_input: bool,

    #[command(flatten)]
    pub(crate) log: LogFlags,

    #[command(flatten)]
    pub(crate) tls: TlsFlags,

    #[command(flatten)]
    pub(crate) storage: StorageFlags,

    #[command(flatten)]
    pub(crate) node_trust: NodeTrustFlags,

    #[command(flatten)]
    pub(crate) proxies: Proxies,

    #[command(flatten)]
    pub(crate) limits: LimitFlags,

    #[command(flatten)]
    pub(crate) logins: LoginFlags,

    #[command(flatten)]
    pub(crate) slow_log: SlowLogFlags,

    /// Name of the program in messages: `raftkv` if it is installed under this name, otherwise `server`.
    #[arg(skip)]
    pub(crate) program: &'static str,

    /// The source of each value. Empty for subcommands that read only their own flags.
    #[arg(skip)]
    pub(crate) sources: Sources,

    /// The settings of `server etcd` that have no flag here; `None`: the program runs with its own flags.
    #[arg(skip)]
    pub(crate) etcd: Option<EtcdSettings>,
}

impl Flags {
    pub(crate) fn name(&self) -> Result<NodeName, ConfigError> {
        let id = self.id.as_deref().ok_or(ConfigError::NoId)?;
        match self.etcd {
            Some(_) => Ok(member_name(id)),
            None => peers::name(id),
        }
    }

    pub(crate) fn raft(&self) -> raft::Config {
        let election_timeout = Duration::from_millis(self.election_timeout_ms);
        let leases = |max_clock_drift_ppm| raft::LeaderLeases::On { max_clock_drift_ppm };
        raft::Config {
            // With a long election timeout, as chosen for slow networks, heartbeats are less frequent.
            heartbeat_interval: MIN_HEARTBEAT_INTERVAL.max(election_timeout / MAX_HEARTBEATS_IN_A_TIMEOUT),
            election_timeout,
            leader_leases: self
                .leader_leases_max_drift_ppm
                .map_or(raft::LeaderLeases::Off, leases),
            ..raft::Config::default()
        }
    }
}

/// Default data directory of a node with this name.
pub(crate) fn default_data_dir(name: &str) -> PathBuf {
    PathBuf::from("data").join(name)
}

/// Certificates, and the permissions of clients.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "TLS")]
pub(crate) struct TlsFlags {
    /// Certificate of this node (PEM, followed by any intermediate ones). It enables TLS on both ports
    /// and between nodes; an address without a host (:8080) is then every interface. The certificate must
    /// cover the host names and IP addresses of this node, and allow use as server and as client; `kvctl
    /// certificate` creates such certificates. Changed files are reloaded automatically.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key of the certificate (PEM). An elliptic-curve key makes new connections far cheaper for the
    /// node than an RSA key.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,

    /// Certificate authorities that sign the certificates of nodes and clients (PEM).
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Certificate revocation lists (PEM or DER), one for each authority. Holders of a revoked certificate
    /// are refused, and disconnected if they are connected. `kvctl certificate revoke` adds to such a list.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_crl: Option<PathBuf>,

    /// Whether clients need a certificate. Default: required if --tls-ca is given
    #[arg(long, value_enum, value_name = "WHEN")]
    pub(crate) tls_client_certificates: Option<AskClients>,

    /// File with permissions, as an alternative to the users of the cluster (`kvctl auth setup`), which replace
    /// it once they are enabled. It has lines such as `alice read,write app/ shared/` or `ops admin`, and those
    /// from `kvctl token for-access-file`. Each node checks the file for changes every second; use the same file on all
    /// nodes.
    #[arg(long, value_name = "FILE")]
    pub(crate) access: Option<PathBuf>,
}

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AskClients {
    /// Clients need a certificate.
    Required,
    /// Clients need no certificate; other nodes still do.
    Optional,
}

/// Format and amount of log lines.
#[derive(Clone, Debug, Args)]
pub(crate) struct LogFlags {
    /// Format of the log lines, which are written to standard error.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,

    /// Minimum severity to log. The level info covers startup, shutdown, elections, membership changes, and
    /// everything that needs attention.
    #[arg(long, value_enum, default_value_t = LogLevel::Info)]
    pub(crate) log_level: LogLevel,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Minimum severity of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

const EXAMPLES: &str = "\
Examples:
  A cluster of three on this machine, in one terminal:
    server dev

  One node, with its data in ./data/node1:
    server --id node1 --http :8080

  Three nodes on this machine, a terminal each:
    server --id node1 --http :8080 --peers node2,node3
    server --id node2 --http :8081 --peers node1,node3
    server --id node3 --http :8082 --peers node1,node2

  The first of three machines, in a network that needs no TLS:
    server --id n1 --listen 10.0.0.1:7001 --http 10.0.0.1:8080 --trusted-network \\
           --peers n2=10.0.0.2:7001,n3=10.0.0.3:7001 --data-dir /var/lib/raftkv

  One more node for a running cluster, admitted with `kvctl member add node4`:
    server --id node4 --http :8083 --join 127.0.0.1:7001

Exit status: 0 after a graceful shutdown (SIGTERM, SIGHUP, Ctrl-C), 2 for invalid arguments, 1 for all other errors.";
