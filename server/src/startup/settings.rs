//! The settings of a server as they are meant, with a section for each consumer.
//!
//! Most groups of [`Flags`] reach their consumers whole, so a new flag in one of them needs no change here.

use std::path::PathBuf;
use std::sync::Arc;

use raftkv_log::LogConfig;
use raftkv_protocol::{Address, Introduction, NodeId, NodeName, Urls};
use raftkv_replica::{BOOTSTRAP_WAIT, HistoryDefaults, MemoryDefaults, ReplicaSettings, RetentionConfig};
use raftkv_store::StoreConfig;
use raftkv_store::base::BaseConfig;

use crate::config::{
    Bounds, ConfigError, Flags, LoginFlags, NetworkSettings, RequestSettings, SlowLogFlags, default_data_dir,
};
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
    /// # Errors
    /// When required flags are missing, or flags are malformed or contradict each other.
    pub(crate) fn new(flags: &Flags) -> Result<ServerSettings, ConfigError> {
        let (name, requests) = (flags.name()?, RequestSettings::new(flags));
        Ok(ServerSettings {
            network: NetworkSettings::new(flags, &name)?,
            replica: replica(flags, name.clone(), &requests.bounds),
            storage: storage(flags, name),
            requests,
            logins: flags.logins,
            password_cost: flags.etcd.as_ref().and_then(|etcd| etcd.password_cost),
            slow_log: flags.slow_log,
            stop_with_input: flags.stop_with_input,
            ends_when_removed: flags.etcd.is_some(),
        })
    }

    /// Completes the section of the replica, once the ports are bound and the data directory is open.
    pub(super) fn introduce(&mut self, identity: &Identity, urls: Urls) {
        let own = &mut self.replica.introduction;
        (own.name, own.identity) = (identity.name.clone(), identity.identity);
        (own.address, own.http) = (identity.address.clone(), identity.http.clone());
        own.peers.clone_from(&self.network.peers);
        own.peers.push((own.name.clone(), own.address.clone()));
        own.peers.sort();
        self.replica.join = self.network.endpoints.join.iter().map(Address::from).collect();
        self.replica.urls = urls;
        self.replica.contacts.clone_from(&self.network.contacts);
        // No cluster lists a port that the system has only just chosen.
        if self.network.listen().port != 0 {
            self.replica.bootstrap_wait = BOOTSTRAP_WAIT;
        }
    }
}

impl StorageSettings {
    /// The default settings for this node and directory.
    pub(crate) fn new(name: &str, data_dir: PathBuf) -> StorageSettings {
        StorageSettings {
            name: name.into(),
            data_dir,
            log: LogConfig::default(),
            store: StoreConfig::default(),
            base: BaseConfig::default(),
            reserve_bytes: RetentionConfig::default().reserve_bytes,
            may_repair: true,
            log_listener: None,
        }
    }
}

fn replica(flags: &Flags, name: NodeName, bounds: &Bounds) -> ReplicaSettings {
    let is_default = |name| !flags.sources.is_set(name);
    let introduction = Introduction {
        name,
        identity: NodeId(0),
        address: Address::from(""),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        initialized: None,
    };
    let mut replica = ReplicaSettings {
        raft: flags.raft(),
        // The inbox applies the limit by shares, and needs its reserve.
        max_pending_requests: raftkv_store::shares::ceiling(bounds.max_pending_requests as u64) as usize,
        page_readers: page_readers(),
        leader_wait: bounds.leader_wait,
        store: flags.storage.store(),
        retention: flags.storage.retention(),
        scrub: flags.storage.scrub(),
        history_defaults: HistoryDefaults {
            age: is_default("history-seconds"),
            events: is_default("history-events"),
            bytes: is_default("history-mib"),
            max_files: open_files::for_history(),
            revisions: flags.storage.history_revisions,
        },
        memory_defaults: MemoryDefaults {
            memtables: is_default("overlay-mib"),
            cache: is_default("cache-mib"),
        },
        may_repair: flags.storage.may_repair(),
        // etcd's flags have no such settings, and etcd's scripts decide whether an empty member founds a cluster.
        lacks_peers: is_default("peers") && is_default("join") && flags.etcd.is_none(),
        ..ReplicaSettings::new(introduction)
    };
    replica.shared = super::shared_settings::of(&replica, flags);
    replica
}

fn storage(flags: &Flags, name: NodeName) -> StorageSettings {
    StorageSettings {
        data_dir: flags
            .data_dir
            .clone()
            .unwrap_or_else(|| default_data_dir(&name.0)),
        name,
        log: flags.storage.log(),
        store: flags.storage.store(),
        base: flags.storage.base(),
        reserve_bytes: flags.storage.retention().reserve_bytes,
        may_repair: flags.storage.may_repair(),
        log_listener: None,
    }
}

#[cfg(test)]
mod tests;
