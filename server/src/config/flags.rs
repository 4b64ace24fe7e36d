//! Command-line flags, as typed.

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};

use super::{ConfigError, LimitFlags, NodeTrustFlags, peers, time_unit};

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
pub struct Flags {
    #[command(subcommand)]
    #[allow(missing_docs)]
    pub command: Option<Command>,

    /// Name of this node, such as node1. If it ends in a number k, the default of --listen is
    /// 127.0.0.1:(7000+k).
    #[arg(long, value_name = "NAME")]
    pub id: Option<String>,

    /// Address of the HTTP API. Without a host (:8080) it is this machine only, but every interface with
    /// --tls-cert; [::]:8080 is always every interface. Several addresses are separated by commas; each can begin
    /// with http:// or https:// to choose TLS, or be unix://PATH or unixs://PATH. Default: no HTTP API.
    #[allow(
        rustdoc::broken_intra_doc_links,
        reason = "the help shows this text, in which [::] is an address"
    )]
    #[arg(long, value_name = "[HOST]:PORT")]
    pub http: Option<String>,

    /// Address of a separate listener for /healthz, /readyz and /metrics only: for orchestrators and
    /// monitoring systems that have no certificate. They are served at --http, too. It takes a list like
    /// --http, but uses TLS only after https:// or unixs://.
    #[arg(long, value_name = "[HOST]:PORT")]
    pub probes: Option<String>,

    /// Address to listen on for other nodes and native clients (one port for both). Several addresses are
    /// separated by commas; the first is announced.
    #[arg(long, value_name = "[HOST]:PORT")]
    pub listen: Option<String>,

    /// The other nodes of a new cluster, as NAME=HOST:PORT,NAME=HOST:PORT. A NAME alone has the address
    /// that --id gives it. All nodes must list the same set. Ignored once the cluster exists: the stored
    /// membership applies.
    #[arg(long, value_name = "LIST")]
    pub peers: Vec<String>,

    /// Address of a member of a running cluster, to join it. Give the --listen address of any member, or of
    /// several, separated by commas. A new node waits until it is admitted with `kvctl member add NAME`. One that takes
    /// the place of a lost member at another address needs `kvctl member replace NAME`. Ignored once this node is a member.
    #[arg(long, value_name = "HOST:PORT")]
    pub join: Option<String>,

    /// Directory of all data of this node; created if missing. Default: ./data/NAME
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Address to announce to other nodes, if they can not reach --listen.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,

    /// HTTP address to announce to clients, if they can not reach --http. A list of URLs appears unchanged in
    /// the member list of the etcd API.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise_http: Option<String>,

    /// Timeout of requests that do not set their own, in milliseconds. Unless you set it, the etcd API has
    /// etcd's: 5 s and two election timeouts.
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = time_unit::milliseconds(1..=600_000))]
    pub request_timeout_ms: u64,

    /// Election timeout: how long followers wait for the leader before they elect another one, in
    /// milliseconds. If the leader's process ends, they do not wait. Nodes extend the timeout automatically
    /// if messages arrive late. Raise it only where the round trip between nodes takes 100 ms or more, or
    /// packets are lost, such as between regions. Set the same value on all nodes.
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = time_unit::milliseconds(300..=60_000))]
    pub election_timeout_ms: u64,

    /// Enable leader leases, for reads with the consistency leader_lease, which the leader serves alone. The
    /// value is the maximum error of any node's clock rate, in millionths; quartz clocks stay within 200.
    /// With a larger error such reads can be stale. Time while the machine sleeps is counted, but not while a
    /// virtual machine is paused or migrated live: do not use leases there. Set the same value on all nodes,
    /// and change it only while all nodes are stopped.
    #[arg(long, value_name = "PPM", value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pub leader_leases_max_drift_ppm: Option<u32>,

    /// Stop gracefully at the end of standard input: for parent processes whose nodes should end with them.
    #[arg(long, hide = true)]
    pub stop_with_input: bool,

    #[command(flatten)]
    #[allow(missing_docs)]
    pub log: LogFlags,

    #[command(flatten)]
    #[allow(missing_docs)]
    pub tls: TlsFlags,

    #[command(flatten)]
    #[allow(missing_docs)]
    pub storage: StorageFlags,
}

/// Certificates, and the permissions of clients.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "TLS")]
pub struct TlsFlags {
    /// Certificate of this node (PEM, followed by any intermediate ones). It enables TLS on both ports
    /// and between nodes; an address without a host (:8080) is then every interface. The certificate must
    /// cover the host names and IP addresses of this node, and allow use as server and as client; `kvctl
    /// certificate` creates such certificates. Changed files are reloaded automatically.
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// Private key of the certificate (PEM). An elliptic-curve key makes new connections far cheaper for the
    /// node than an RSA key.
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// Certificate authorities that sign the certificates of nodes and clients (PEM).
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,

    /// Certificate revocation lists (PEM or DER), one for each authority. Holders of a revoked certificate
    /// are refused, and disconnected if they are connected. `kvctl certificate revoke` adds to such a list.
    #[arg(long, value_name = "FILE")]
    pub tls_crl: Option<PathBuf>,

    /// Whether clients need a certificate. Default: required if --tls-ca is given
    #[arg(long, value_enum, value_name = "WHEN")]
    pub tls_client_certificates: Option<AskClients>,

    /// File with permissions, as an alternative to the users of the cluster (`kvctl auth setup`), which replace
    /// it once they are enabled. It has lines such as `alice read,write app/ shared/` or `ops admin`, and those
    /// from `kvctl token for-access-file`. Each node checks the file for changes every second; use the same file on all
    /// nodes.
    #[arg(long, value_name = "FILE")]
    pub access: Option<PathBuf>,
}

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AskClients {
    /// Clients need a certificate.
    Required,
    /// Clients need no certificate; other nodes still do.
    Optional,
}

/// Memory and disk space of a node.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Memory and disk")]
pub struct StorageFlags {
    /// Memory for writes that are not flushed to disk yet, in MiB. More memory means less CPU time for each
    /// write, but also more log to replay after a crash: up to a third more than this value, if the same keys
    /// are written again and again. The default shrinks to a half for large values, and an idle node frees it.
    #[arg(long, value_name = "MIB", default_value_t = 192, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub overlay_mib: u64,

    /// Memory for records read from disk, in MiB. In addition, indexes of the data on disk use up to twice as
    /// much, and its cached blocks half as much, up to 32 MiB. With the default, an idle node frees the records.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub cache_mib: u64,

    /// Minimum time that history stays readable, in seconds; it may stay an eighth longer. Time without a
    /// leader does not count. The leader's setting applies to all nodes. Files of older history are deleted
    /// later, as a whole. The default does not apply while etcd clients call Compact.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = time_unit::seconds)]
    pub history_seconds: u64,

    /// Maximum number of changes kept in history. The default is eight times as high for the last 15 minutes,
    /// and does not apply while etcd clients call Compact.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000_000)]
    pub history_events: u64,

    /// Maximum size of history on disk, in MiB. The default is eight times as high for the last 15 minutes,
    /// and does not apply while etcd clients call Compact.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(0..=1 << 30))]
    pub history_mib: u64,

    /// Log to retain so that lagging nodes can catch up without a snapshot, in MiB. A node that lags further
    /// receives a snapshot; until it has caught up, the log may grow to 16 times this value, or to the size
    /// of the snapshot.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
    pub log_tail_mib: u64,

    /// Size of one log file, in MiB. The log is truncated by whole files.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub log_segment_mib: u64,

    /// Free disk space below which writes are refused (no_space), in MiB. Deletes and reads continue. On a
    /// volume below 4 GiB this default shrinks in proportion, like those of --overlay-mib, --log-tail-mib and
    /// --log-segment-mib.
    #[arg(long, value_name = "MIB", default_value_t = 512, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
    pub disk_reserve_mib: u64,

    /// Interval between comparisons of all stored records among the nodes, in hours, or off. They read at
    /// most 1 MiB per second. A node whose records differ from the majority stops serving. The leader's
    /// setting applies to all nodes.
    #[arg(long, value_name = "HOURS", default_value = "24")]
    pub scrub_hours: ScrubHours,
}

/// Interval between comparisons of all stored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubHours {
    /// No comparisons.
    Off,
    /// Hours from the start of one pass to the start of the next.
    Every(NonZeroU32),
}

impl ScrubHours {
    /// The interval as a duration; `None`: no comparisons.
    #[must_use]
    pub fn interval(self) -> Option<Duration> {
        match self {
            ScrubHours::Off => None,
            ScrubHours::Every(hours) => Some(Duration::from_secs(u64::from(hours.get()) * 3600)),
        }
    }
}

impl FromStr for ScrubHours {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ScrubHours, &'static str> {
        match text {
            "off" => Ok(ScrubHours::Off),
            _ => time_unit::hours(text)
                .ok()
                .and_then(|hours| NonZeroU32::new(hours.try_into().ok()?))
                .map(ScrubHours::Every)
                .ok_or("expected a number of hours, at least 1, or off"),
        }
    }
}

/// Format and amount of log lines.
#[derive(Clone, Debug, Args)]
pub struct LogFlags {
    /// Format of the log lines, which are written to standard error.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,

    /// Minimum severity to log. The level info covers startup, shutdown, elections, membership changes, and
    /// everything that needs attention.
    #[arg(long, value_enum, default_value_t = LogLevel::Info)]
    pub log_level: LogLevel,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Minimum severity of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[allow(missing_docs)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// Subcommands of the program.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Run a whole cluster on this machine, for trials and development. Ctrl-C stops it.
    Dev(DevFlags),
    /// Create a cluster of one node from the data directory of a stopped node. Use it after the majority of its
    /// cluster is lost for ever. It keeps all data of this node; data that only the lost nodes had is lost.
    /// With --salvage it also accepts a damaged directory.
    Recover(RecoverFlags),
    /// Fill a data directory from a backup, an archive's extract or a snapshot of etcd. Nodes that restore the
    /// same file and start with the same --peers form one new cluster.
    Restore(RestoreFlags),
}

impl Command {
    /// Checks what clap can not: a restored node needs a name that `server --id` accepts.
    ///
    /// # Errors
    /// When the name is not usable.
    pub fn check(&self) -> Result<(), ConfigError> {
        match self {
            Command::Restore(restore) => peers::name(&restore.id).map(drop),
            Command::Dev(_) | Command::Recover(_) => Ok(()),
        }
    }
}

/// Flags of `server restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreFlags {
    /// Backup file to read, or - for standard input.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    /// Name of the new node.
    #[arg(long, value_name = "NAME")]
    pub id: String,

    /// Data directory to create; it must be empty or missing. Default: ./data/NAME
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// Flags of `server recover`.
#[derive(Clone, Debug, Args)]
pub struct RecoverFlags {
    /// Data directory of the surviving node. Copy it first: this can not be undone.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Required confirmation. The result is a new cluster with a new identity and a new history epoch, which
    /// nodes of the old cluster can never join. Restart those with empty data directories.
    #[arg(long, required = true)]
    pub new_cluster: bool,
}

/// Flags of `server dev`.
#[derive(Clone, Debug, Args)]
pub struct DevFlags {
    /// Number of nodes. Default: the number found in --data-dir, or 3
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: Option<u16>,

    /// HTTP port of node1; the others use the next ones. Default: the first free ports from 8080
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub http_port: Option<u16>,

    /// Port of node1 for kvctl, client libraries and other nodes; the others use the next ones. Default: the
    /// first free ports from 7001
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub port: Option<u16>,

    /// Directory of the nodes' data, which is kept for the next run.
    #[arg(long, value_name = "DIR", default_value = "data/dev")]
    pub data_dir: PathBuf,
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

/// Parses the command line; the first argument is the program's name.
///
/// # Errors
/// When the arguments are invalid, and also for `--help` and `--version`: [`clap::Error::exit`] prints and
/// exits correctly in all cases.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Flags, clap::Error> {
    Flags::try_parse_from(double_dashes(arguments))
}

/// Grammar of [`Flags`] and of the groups of flags beside it.
pub(super) fn all_flags() -> clap::Command {
    let trust = NodeTrustFlags::augment_args(clap::Command::new("trust").next_display_order(None));
    let limits = LimitFlags::augment_args(clap::Command::new("limits").next_display_order(None));
    let repair = super::RepairFlags::augment_args(clap::Command::new("repair").next_display_order(None));
    let proxies = super::Proxies::augment_args(clap::Command::new("proxies").next_display_order(None));
    let history = super::HistoryFlags::augment_args(clap::Command::new("history").next_display_order(None));
    Flags::command()
        .args(history.get_arguments())
        .args(repair.get_arguments())
        .args(trust.get_arguments())
        .args(proxies.get_arguments())
        .args(limits.get_arguments())
}

/// Turns `-id` and `-id=x` into `--id` and `--id=x`, except for values of flags and for arguments after `--`.
/// Unknown names are converted, too: no single-letter flags can be combined, and an error should show the
/// whole word.
pub(super) fn double_dashes(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let names = long_names();
    let mut is_value = true; // the program's name is not converted
    let mut is_verbatim = false;
    let mut normal = Vec::new();
    for argument in arguments {
        let is_literal = std::mem::take(&mut is_value) || is_verbatim;
        let Some(text) = argument.to_str().filter(|_| !is_literal) else {
            normal.push(argument);
            continue;
        };
        is_verbatim = text == "--";
        let bare = text.trim_start_matches('-');
        let dashes = text.len() - bare.len();
        let (name, has_value) = bare
            .split_once('=')
            .map_or((bare, false), |(name, _)| (name, true));
        let known = names.iter().find(|known| known.name == name);
        match known {
            Some(known) if dashes == 1 || dashes == 2 => {
                is_value = known.takes_value && !has_value;
                normal.push(format!("--{bare}").into());
            }
            None if dashes == 1 && is_word(name) => normal.push(format!("--{bare}").into()),
            Some(_) | None => normal.push(argument),
        }
    }
    normal
}

/// Is it longer than a short flag such as `-h`, and not a number?
fn is_word(name: &str) -> bool {
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic())
}

struct LongName {
    name: String,
    /// The next argument can be its value.
    takes_value: bool,
}

fn long_names() -> Vec<LongName> {
    let mut program = all_flags();
    program.build();
    let commands = std::iter::once(&program).chain(program.get_subcommands());
    commands
        .flat_map(clap::Command::get_arguments)
        .filter_map(|argument| {
            Some(LongName {
                name: argument.get_long()?.to_owned(),
                takes_value: argument.get_action().takes_values() && !argument.is_require_equals_set(),
            })
        })
        .collect()
}
