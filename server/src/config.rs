//! Configuration of a node, derived from flags, environment variables and a file.
//!
//! There are two stages with a type each: [`Flags`] holds the values as written, [`Config`] the complete
//! settings. Defaults are filled in between, in one place, and every error is one sentence that says what to
//! type instead. A start converts them into one value with a section for each consumer (`startup/settings.rs`).

mod address;
mod capacity_flags;
pub(crate) mod endpoints;
mod error;
mod etcd;
mod etcd_variables;
mod file;
mod flags;
mod help;
mod history_flags;
mod invocation;
mod limit_flags;
mod login_flags;
mod node_trust;
mod passwords;
mod peers;
mod proxies;
mod repair_flags;
mod sections;
mod settings;
mod slow_log_flags;
mod small_volume;
mod time_unit;

use std::path::PathBuf;
use std::time::Duration;

use raftkv_protocol::{Address, Limits, NodeName};
use raftkv_raft as raft;
use raftkv_tls::{ClientCertificates, TlsFiles};

pub use address::{HostPort, InvalidAddress};
pub use capacity_flags::CapacityFlags;
pub(crate) use capacity_flags::available_cores;
use endpoints::{Endpoint, Endpoints, first_tcp};
pub use error::ConfigError;
pub(crate) use etcd::SUBDIRECTORY as ETCD_SUBDIRECTORY;
pub(crate) use etcd::{EtcdPorts, SelfSigned, member_name};
pub use etcd::{EtcdSettings, InvalidEtcdSetting};
pub use flags::{
    AskClients, Command, DevFlags, Flags, LogFlags, LogFormat, LogLevel, RecoverFlags, RestoreFlags,
    StorageFlags, TlsFlags, parse,
};
pub(crate) use history_flags::HistoryFlags;
pub(crate) use invocation::grammar;
pub use invocation::{Describe, Invocation};
pub use limit_flags::LimitFlags;
pub use login_flags::LoginFlags;
pub use node_trust::{NodeTrustFlags, Switch, TlsVersion};
pub(crate) use passwords::hide_passwords;
pub(crate) use peers::refuse_shared_addresses;
pub(crate) use proxies::Proxies;
pub use repair_flags::RepairFlags;
pub(crate) use sections::{EtcdMetrics, NetworkSettings, RequestSettings};
pub(crate) use settings::{Setting, Source, VARIABLE_PREFIX};
pub use settings::{Settings, Variables};
pub use slow_log_flags::SlowLogFlags;

use crate::log::LogConfig;
use crate::replica::{RetentionConfig, ScrubConfig};
use crate::store::StoreConfig;
use crate::store::base::BaseConfig;
use crate::store::history::HistoryLimits;

/// Lower limit of [`Bounds::node_silence`]: it leaves time for three TCP retransmissions, after 0.2, 0.6 and
/// 1.4 s.
const LEAST_NODE_SILENCE: Duration = Duration::from_secs(2);

/// Default limit of the connections of a port. The limit of open files is nearly always reached first.
const MOST_CONNECTIONS: usize = 1_000_000;

const LEAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const MOST_HEARTBEATS_IN_A_TIMEOUT: u32 = 20;
const MOST_LEADER_WAIT: Duration = Duration::from_millis(2_500);

/// Settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The operator's label for this node.
    pub name: NodeName,
    /// Address to listen on for other nodes and native clients.
    pub listen: HostPort,
    /// Address to serve the HTTP API at; `None`: no HTTP API.
    pub http: Option<HostPort>,
    /// Address of a separate listener for probes and metrics only, without TLS; `None`: they are served at
    /// `http` alone.
    pub probes: Option<HostPort>,
    /// Address to announce to other nodes in place of `listen`.
    pub advertise: Option<HostPort>,
    /// Address to announce to clients in place of `http`.
    pub advertise_http: Option<HostPort>,
    /// The other nodes to bootstrap a cluster with, sorted by name; empty: bootstrap a cluster of one.
    pub peers: Vec<(NodeName, Address)>,
    /// Address of a member of the running cluster to join; `None`: bootstrap one with `peers`.
    pub join: Option<HostPort>,
    /// TLS on both ports and to other nodes; `None`: connections are plain.
    pub tls: Option<TlsConfig>,
    /// File of the clients' permissions, for a node without [`TlsConfig::access`].
    pub access_without_tls: Option<PathBuf>,
    /// Directory of all data of this node.
    pub data_dir: PathBuf,
    /// Limits of connections, queues and waiting times.
    pub bounds: Bounds,
    /// Limits of the size of requests.
    pub limits: Limits,
    /// Settings of consensus.
    pub raft: raft::Config,
    /// Settings of the durable log.
    pub log: LogConfig,
    /// Settings of memtables and the record cache.
    pub store: StoreConfig,
    /// Settings of the LSM store.
    pub base: BaseConfig,
    /// Thresholds for flushes, and the amount of log and history to retain.
    pub retention: RetentionConfig,
    /// Schedule of the comparison of stored records between members.
    pub scrub: ScrubConfig,
}

/// Files of certificates and permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// Certificate and key of this node, and the trusted authorities.
    pub files: TlsFiles,
    /// Whether clients need a certificate; other nodes always do.
    pub clients: ClientCertificates,
    /// File of the clients' permissions; `None`: every client may do everything.
    pub access: Option<PathBuf>,
}

/// Limits of connections, queues and waiting times. Every resource has a limit with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum number of open connections on the native port. Clients beyond it are refused, other nodes
    /// still connect.
    pub max_connections: usize,
    /// Maximum number of open connections on the HTTP port, some 20 KiB each. A further connection replaces
    /// an idle one. The process's limit of open files also limits both ports.
    pub max_http_connections: usize,
    /// Maximum number of open connections on the port for probes. It is separate, so that a busy API does not
    /// block probes.
    pub max_probe_connections: usize,
    /// Maximum number of unanswered requests of one native connection. Further ones stay unread in its
    /// socket.
    pub max_connection_requests: usize,
    /// Maximum size of the unsent answers of one native connection, in bytes. Beyond it answers are not
    /// encoded yet, and nothing more is read from the connection.
    pub max_connection_unsent_bytes: usize,
    /// Maximum number of watches of this node. An idle watch costs some 2 KiB.
    pub max_watches: usize,
    /// Maximum number of watches of one native connection.
    pub max_connection_watches: usize,
    /// Maximum size of the messages queued for one peer, in bytes. Beyond it the oldest are dropped,
    /// heartbeats first.
    pub max_peer_unsent_bytes: usize,
    /// Maximum size of a frame from a peer, in bytes.
    pub max_peer_frame_bytes: usize,
    /// Maximum number of pending requests of this node, over both protocols.
    pub max_pending_requests: usize,
    /// Maximum total size of the pending requests, in bytes. Further requests are refused as overload.
    pub max_pending_bytes: usize,
    /// Time limit for the handshake of a new connection.
    pub handshake_timeout: Duration,
    /// Time limit for the arrival of the body of an HTTP request.
    pub http_body_timeout: Duration,
    /// Timeout of client requests that name none.
    pub request_timeout: Duration,
    /// Time after which a connection to a node is closed if sent data stays unacknowledged. After a network
    /// partition the kernel would otherwise wait for minutes before it sends again.
    pub node_silence: Duration,
    /// Maximum time that a request waits for a leader.
    pub leader_wait: Duration,
    /// Time that a graceful shutdown waits for pending requests.
    pub shutdown_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            max_connections: MOST_CONNECTIONS,
            max_http_connections: MOST_CONNECTIONS,
            max_probe_connections: 64,
            max_connection_requests: 4096,
            max_connection_unsent_bytes: 4 << 20,
            max_watches: 100_000,
            max_connection_watches: 20_000,
            max_peer_unsent_bytes: 48 << 20,
            max_peer_frame_bytes: 64 << 20,
            max_pending_requests: 65_536,
            max_pending_bytes: 256 << 20,
            handshake_timeout: Duration::from_secs(5),
            http_body_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(5),
            node_silence: LEAST_NODE_SILENCE,
            leader_wait: Duration::from_secs(1),
            shutdown_timeout: Duration::from_secs(2),
        }
    }
}

/// The time limits between nodes grow with the election timeout.
impl Bounds {
    /// The longest round trip with which a leader can be elected: the election timeout, but at least a second.
    fn slowest_round_trip(&self) -> Duration {
        self.node_silence / 2
    }

    /// Time limit for a connection to a node: the handshakes of TCP, of TLS and of the protocol.
    pub(crate) fn dial_timeout(&self) -> Duration {
        self.slowest_round_trip() * 3
    }

    /// Time limit for a connection to a node and one answer, on which this node depends.
    pub(crate) fn question_timeout(&self) -> Duration {
        self.dial_timeout() + self.slowest_round_trip()
    }

    /// Like [`Bounds::question_timeout`] for a report to a waiting operator, which can omit a member.
    pub(crate) fn survey_timeout(&self) -> Duration {
        self.slowest_round_trip() * 3 / 2
    }
}

impl Config {
    /// Settings for an embedded node: a cluster of one that listens on loopback ports chosen by the system.
    #[must_use]
    pub fn local(name: &str, data_dir: PathBuf) -> Config {
        Config {
            name: NodeName::from(name),
            listen: HostPort::loopback(0),
            http: Some(HostPort::loopback(0)),
            probes: None,
            advertise: None,
            advertise_http: None,
            peers: Vec::new(),
            join: None,
            tls: None,
            access_without_tls: None,
            data_dir,
            bounds: Bounds::default(),
            limits: Limits::default(),
            raft: raft::Config::default(),
            log: LogConfig::default(),
            store: StoreConfig::default(),
            base: BaseConfig::default(),
            retention: RetentionConfig::default(),
            scrub: ScrubConfig::default(),
        }
    }

    /// Default data directory of a node with this name.
    #[must_use]
    pub fn default_data_dir(name: &str) -> PathBuf {
        PathBuf::from("data").join(name)
    }

    /// Rejects a `--join` address that is this node's own: it would send its join requests to itself for
    /// ever. Call it only for a node that is not a member yet: for a member `--join` has no effect, and all
    /// members may have the same flag.
    ///
    /// # Errors
    /// When `--join` names this node.
    pub fn check_join(&self, own: &Address) -> Result<(), ConfigError> {
        endpoints::check_join(self.join.as_slice(), own)
    }

    /// Derives the settings from the flags.
    ///
    /// # Errors
    /// When required flags are missing, or flags are malformed or contradict each other.
    pub fn from_flags(flags: &Flags) -> Result<Config, ConfigError> {
        Config::with_trust(flags, &NodeTrustFlags::default())
    }

    fn with_trust(flags: &Flags, trust: &NodeTrustFlags) -> Result<Config, ConfigError> {
        let id = flags.id.as_deref().ok_or(ConfigError::NoId)?;
        let name = match trust.etcd {
            Some(_) => member_name(id),
            None => peers::name(id)?,
        };
        let tls = tls(flags, trust)?;
        let endpoints = Endpoints::from_flags(flags, &name)?;
        let listen = endpoints.listen[0].clone();
        let access_without_tls = flags.tls.access.clone().filter(|_| tls.is_none());
        let is_open =
            !trust.has_peer_tls(tls.is_some()) && !endpoints.listen.iter().all(HostPort::is_loopback);
        if flags.tls.access.is_some() && is_open && !trust.trusted_network {
            return Err(ConfigError::AccessWithoutAuthority);
        }
        if !endpoints.join.is_empty() && !flags.peers.is_empty() {
            return Err(ConfigError::JoinAndPeers);
        }
        let first = |list: &[Endpoint]| first_tcp(list).and_then(Endpoint::tcp).cloned();
        let (http, probes) = (first(&endpoints.http), first(&endpoints.probes));
        let advertise = optional_address("--advertise", flags.advertise.as_deref())?;
        if let Some(address) = &advertise {
            endpoints::check_reachable("--advertise", address)?;
        }
        if advertise.is_none() && listen.is_unspecified() {
            return Err(ConfigError::UnreachableListen { listen });
        }
        let own = Address::from(advertise.as_ref().unwrap_or(&listen));
        let election_timeout = Duration::from_millis(flags.election_timeout_ms);
        let mut bounds = Bounds {
            request_timeout: Duration::from_millis(flags.request_timeout_ms),
            node_silence: LEAST_NODE_SILENCE.max(election_timeout * 2),
            leader_wait: leader_wait(election_timeout),
            ..Bounds::default()
        };
        bounds.handshake_timeout = bounds.handshake_timeout.max(bounds.dial_timeout());
        let retention = retention(&flags.storage);
        Ok(Config {
            peers: peers::parse(&flags.peers, &name, &own)?,
            join: endpoints.join.first().cloned(),
            tls,
            access_without_tls,
            data_dir: flags
                .data_dir
                .clone()
                .unwrap_or_else(|| Config::default_data_dir(&name.0)),
            advertise_http: first(&endpoints.advertise_http).filter(|address| !address.is_unspecified()),
            name,
            listen,
            http,
            probes,
            advertise,
            bounds,
            limits: Limits::default(),
            raft: raft::Config {
                heartbeat_interval: heartbeat_interval(election_timeout),
                election_timeout,
                leader_leases: leader_leases(flags.leader_leases_max_drift_ppm),
                ..raft::Config::default()
            },
            log: LogConfig {
                segment_size_bytes: mebibytes(flags.storage.log_segment_mib),
                regrowth_bytes: retention.freeze_log_bytes,
                reserve_bytes: retention.reserve_bytes,
                ..LogConfig::default()
            },
            store: StoreConfig {
                memtables_bytes: mebibytes(flags.storage.overlay_mib),
                cache_bytes: mebibytes(flags.storage.cache_mib),
            },
            base: BaseConfig {
                block_cache_bytes: (mebibytes(flags.storage.cache_mib) / 2)
                    .min(BaseConfig::default().block_cache_bytes),
                index_bytes: mebibytes(flags.storage.cache_mib) * 2,
                // The other three quarters remain for the log and flushes.
                compaction_reserve_bytes: mebibytes(flags.storage.disk_reserve_mib) / 4,
                ..BaseConfig::default()
            },
            retention,
            scrub: ScrubConfig {
                interval: flags.storage.scrub_hours.interval(),
                ..ScrubConfig::default()
            },
        })
    }
}

/// Interval between heartbeats. 50 ms suffice for members of commit 57e2480, which replace a leader after 300
/// ms of silence. With a long election timeout, as chosen for slow networks, heartbeats are less frequent.
fn heartbeat_interval(election_timeout: Duration) -> Duration {
    LEAST_HEARTBEAT_INTERVAL.max(election_timeout / MOST_HEARTBEATS_IN_A_TIMEOUT)
}

/// Long enough for the usual election after a leader has failed silently, and shorter than the silence after
/// which clients regard a server as dead.
fn leader_wait(election_timeout: Duration) -> Duration {
    (election_timeout * 5 / 2).clamp(Bounds::default().leader_wait, MOST_LEADER_WAIT)
}

fn leader_leases(max_drift_ppm: Option<u32>) -> raft::LeaderLeases {
    max_drift_ppm.map_or(raft::LeaderLeases::Off, |max_clock_drift_ppm| {
        raft::LeaderLeases::On { max_clock_drift_ppm }
    })
}

fn mebibytes(mib: u64) -> u64 {
    mib << 20
}

fn retention(flags: &StorageFlags) -> RetentionConfig {
    RetentionConfig {
        // Repeated writes to one key fill only the log, not the memtable. 256 MiB of log (at the default) are
        // replayed in about a second; with less, workloads on few keys would flush more often than any other
        // limit requires (`bench/README.md`).
        freeze_log_bytes: mebibytes(flags.overlay_mib.saturating_mul(4) / 3),
        log_tail_bytes: mebibytes(flags.log_tail_mib),
        history: HistoryLimits {
            max_age_us: flags.history_seconds.saturating_mul(1_000_000),
            max_events: flags.history_events,
            max_bytes: mebibytes(flags.history_mib),
        },
        reserve_bytes: mebibytes(flags.disk_reserve_mib),
        ..RetentionConfig::default()
    }
}

fn optional_address(flag: &'static str, text: Option<&str>) -> Result<Option<HostPort>, ConfigError> {
    text.map(|text| address::parse(flag, text)).transpose()
}

fn tls(flags: &Flags, trust: &NodeTrustFlags) -> Result<Option<TlsConfig>, ConfigError> {
    let TlsFlags {
        tls_cert,
        tls_key,
        tls_ca,
        tls_crl,
        tls_client_certificates,
        access,
    } = &flags.tls;
    if tls_crl.is_some() && tls_ca.is_none() {
        return Err(ConfigError::ListWithoutAuthority);
    }
    let (certificate, key) = match (tls_cert, tls_key) {
        (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
        (None, None) if tls_ca.is_none() && tls_client_certificates.is_none() => return Ok(None),
        _ => return Err(ConfigError::HalfIdentity),
    };
    let has_others = !flags.peers.is_empty() || flags.join.is_some();
    let clients = match (tls_client_certificates, tls_ca) {
        (Some(AskClients::Required), None) => return Err(ConfigError::NoAuthority),
        (_, None) if has_others && !trust.has_separate_ports() => {
            return Err(ConfigError::NoAuthorityForNodes);
        }
        (Some(AskClients::Optional), _) | (None, None) => ClientCertificates::Optional,
        (Some(AskClients::Required) | None, Some(_)) => ClientCertificates::Required,
    };
    let files = TlsFiles {
        certificate: Some(certificate),
        key: Some(key),
        authorities: tls_ca.clone(),
        revoked: tls_crl.clone(),
    };
    Ok(Some(TlsConfig {
        files,
        clients,
        access: access.clone(),
    }))
}

#[cfg(test)]
mod tests;
