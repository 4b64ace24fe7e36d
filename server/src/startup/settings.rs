//! All settings of a server as one value, with a section for each consumer.
//!
//! ```text
//! flags, variables, TOML, etcd's flags -> Invocation -> Config -> ServerSettings
//!                                             |___________________^
//! ```
//! [`Config`] and [`Flags`](crate::config::Flags) are released, and cannot grow. The groups of [`LimitFlags`] and
//! [`NodeTrustFlags`](crate::config::NodeTrustFlags) can, and reach their consumers whole, so a new flag there needs
//! no change here.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, Introduction, NodeId, NodeName, Urls};

use crate::config::endpoints::Endpoints;
use crate::config::{
    Config, ConfigError, HostPort, Invocation, LimitFlags, LoginFlags, NetworkSettings, RequestSettings,
    SlowLogFlags,
};
use crate::internal::{FOUNDING_WAIT, ReplicaSettings};
use crate::log::LogConfig;
use crate::replica::{HistoryDefaults, MemoryDefaults, NodeConfig};
use crate::store::StoreConfig;
use crate::store::base::BaseConfig;
use crate::transport::{Identity, open_files};
use crate::workers::{LogListener, page_readers};

/// The settings of a server.
#[derive(Clone, Debug)]
pub(crate) struct ServerSettings {
    /// It has no identity and no addresses until [`ServerSettings::introduce`].
    pub(crate) replica: ReplicaSettings,
    pub(crate) storage: StorageSettings,
    pub(crate) network: NetworkSettings,
    pub(crate) requests: RequestSettings,
    pub(crate) logins: LoginFlags,
    /// Cost of bcrypt for new passwords; `None`: the default.
    pub(crate) password_cost: Option<u32>,
    pub(crate) slow_log: SlowLogFlags,
    /// The process ends with its standard input.
    pub(crate) stop_with_input: bool,
    /// The process ends like etcd when the node is removed from its cluster.
    pub(crate) ends_when_removed: bool,
}

/// The settings of a data directory, for a server and for the commands that work on its files.
#[derive(Clone, Debug)]
pub(crate) struct StorageSettings {
    pub(crate) name: NodeName,
    pub(crate) data_dir: PathBuf,
    pub(crate) log: LogConfig,
    pub(crate) store: StoreConfig,
    pub(crate) base: BaseConfig,
    /// Free disk space below which writes are refused.
    pub(crate) reserve_bytes: u64,
    pub(crate) may_repair: bool,
    pub(crate) log_listener: Option<Arc<dyn LogListener>>,
}

impl ServerSettings {
    /// Combines `config` with the settings that it lacks. Without an invocation, those have their defaults.
    ///
    /// # Errors
    /// When a list of addresses is invalid.
    pub(crate) fn new(
        config: &Config,
        invocation: Option<&Invocation>,
    ) -> Result<ServerSettings, ConfigError> {
        let flags = invocation.map_or_else(LimitFlags::default, |given| given.limits);
        let etcd = invocation.and_then(|given| given.etcd.as_ref());
        let mut replica = replica(config, invocation);
        replica.shared = super::shared_settings::of(&replica, &flags);
        Ok(ServerSettings {
            replica,
            storage: storage(config, invocation),
            network: network(config, invocation)?,
            requests: RequestSettings {
                limits: config.limits.for_values_of(flags.max_request_bytes),
                flags,
                bounds: config.bounds,
                proxies: invocation.map_or_else(Arc::default, |given| Arc::new(given.proxies.clone())),
                etcd_metrics: etcd.map(|etcd| etcd.metrics),
                etcd_timeout: invocation
                    .filter(|given| !given.settings.is_set("request-timeout-ms"))
                    .map(|_| Duration::from_secs(5) + 2 * config.raft.election_timeout),
            },
            logins: flags.logins,
            password_cost: etcd.and_then(|etcd| etcd.password_cost),
            slow_log: flags.slow_log,
            stop_with_input: invocation.is_some_and(|given| given.flags.stop_with_input),
            ends_when_removed: etcd.is_some(),
        })
    }

    /// Completes the section of the replica, once the ports are bound and the data directory is open.
    pub(super) fn introduce(&mut self, identity: &Identity, urls: Urls) {
        let own = &mut self.replica.node.introduction;
        (own.name, own.identity) = (identity.name.clone(), identity.identity);
        (own.address, own.http) = (identity.address.clone(), identity.http.clone());
        own.peers.clone_from(&self.network.peers);
        own.peers.push((own.name.clone(), own.address.clone()));
        own.peers.sort();
        let join: Vec<_> = self
            .network
            .endpoints
            .join
            .iter()
            .map(HostPort::to_string)
            .collect();
        self.replica.node.join = (!join.is_empty()).then(|| Address::from(join.join(",").as_str()));
        self.replica.urls = urls;
        self.replica.contacts.clone_from(&self.network.contacts);
        // No cluster lists a port that the system has only just chosen.
        if self.network.listen.port != 0 {
            self.replica.founding_wait = FOUNDING_WAIT;
        }
    }
}

impl StorageSettings {
    /// The default settings for this node and directory.
    pub(crate) fn new(name: &str, data_dir: PathBuf) -> StorageSettings {
        storage(&Config::local(name, data_dir), None)
    }
}

fn replica(config: &Config, invocation: Option<&Invocation>) -> ReplicaSettings {
    // The values of an embedding program never count as defaults.
    let is_default = |name| invocation.is_some_and(|given| !given.settings.is_set(name));
    let (mut history, mut memory) = (HistoryDefaults::default(), MemoryDefaults::default());
    history.age = is_default("history-seconds");
    history.events = is_default("history-events");
    history.bytes = is_default("history-mib");
    history.max_files = invocation.and_then(|_| open_files::for_history());
    history.revisions = invocation.and_then(|given| given.history.history_revisions);
    memory.memtables = is_default("overlay-mib");
    memory.cache = is_default("cache-mib");
    let node = NodeConfig {
        introduction: Introduction {
            name: config.name.clone(),
            identity: NodeId(0),
            address: Address::from(""),
            http: None,
            peers: Vec::new(),
            heard: Vec::new(),
            formed: None,
        },
        join: None,
        raft: config.raft.clone(),
        limits: config.limits,
        // The inbox applies the limit by shares, and needs its reserve.
        max_pending_requests: crate::shares::ceiling(config.bounds.max_pending_requests as u64) as usize,
        page_readers: page_readers(),
        leader_wait: config.bounds.leader_wait,
        store: config.store,
        retention: config.retention,
        scrub: config.scrub,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    ReplicaSettings {
        history_defaults: history,
        memory_defaults: memory,
        may_repair: invocation.is_none_or(|given| given.repair.is_on()),
        // etcd's flags have no such settings, and etcd's scripts decide whether an empty member founds a cluster.
        lacks_peers: is_default("peers")
            && is_default("join")
            && invocation.is_some_and(|given| given.etcd.is_none()),
        ..node.into()
    }
}

fn storage(config: &Config, invocation: Option<&Invocation>) -> StorageSettings {
    StorageSettings {
        name: config.name.clone(),
        data_dir: config.data_dir.clone(),
        log: config.log,
        store: config.store,
        base: config.base.clone(),
        reserve_bytes: config.retention.reserve_bytes,
        may_repair: invocation.is_none_or(|given| given.repair.is_on()),
        log_listener: None,
    }
}

fn network(config: &Config, invocation: Option<&Invocation>) -> Result<NetworkSettings, ConfigError> {
    let etcd = invocation.and_then(|given| given.etcd.as_ref());
    let lists = invocation.map(|given| Endpoints::from_flags(&given.flags, &config.name));
    let mut endpoints = lists.transpose()?.unwrap_or_default();
    // As in the other lists, `config` decides the first address.
    let further = endpoints
        .join
        .into_iter()
        .skip(1)
        .filter(|_| config.join.is_some());
    endpoints.join = config.join.iter().cloned().chain(further).collect();
    let access_with_tls = config.tls.as_ref().and_then(|tls| tls.access.clone());
    Ok(NetworkSettings {
        listen: config.listen.clone(),
        http: config.http.clone(),
        probes: config.probes.clone(),
        advertise: config.advertise.clone(),
        advertise_http: config.advertise_http.clone(),
        peers: config.peers.clone(),
        endpoints,
        contacts: Vec::new(),
        peer_urls: etcd.map(|etcd| etcd.peer_urls.clone()).unwrap_or_default(),
        keeps_address: etcd.is_some_and(|etcd| etcd.keeps_address),
        tls: config.tls.clone(),
        trust: invocation
            .map(|given| given.node_trust.clone())
            .unwrap_or_default(),
        access_file: access_with_tls.or_else(|| config.access_without_tls.clone()),
    })
}

#[cfg(test)]
mod tests;
