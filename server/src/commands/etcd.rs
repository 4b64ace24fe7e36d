//! `server etcd`: a node with the settings and the data directory of etcd.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftkv_protocol::Address;

use super::etcd_directory::{Directories, lock};
use super::etcd_import::Others;
use super::etcd_member;
use crate::config::{
    Config, EtcdSettings, HostPort, InvalidEtcdSetting, Invocation, refuse_shared_addresses,
};
use crate::data_directory::origin;
use crate::error::ServerError;
use crate::startup::{MoreFlags, etcd_data, run_with};
use crate::transport::PortTls;

/// Failure of `server etcd`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdError {
    /// A setting does not suit a node without data.
    #[error(transparent)]
    Setting(#[from] InvalidEtcdSetting),
    /// The data of etcd cannot be taken over.
    #[error("{} cannot be imported: {source}", file.display())]
    Import {
        /// A file or directory of etcd.
        file: PathBuf,
        /// The cause, and its cure.
        source: io::Error,
    },
    /// The server has not started, or has failed.
    #[error(transparent)]
    Server(#[from] ServerError),
}

/// All settings of the node before it starts.
pub(crate) struct EtcdStart<'a> {
    pub(crate) etcd: &'a EtcdSettings,
    /// Its data directory is a subdirectory of etcd's. It has no peers yet.
    pub(crate) config: Config,
    pub(crate) more: MoreFlags,
}

/// Runs a server until it fails or a signal stops it gracefully.
///
/// # Errors
/// When it can not start, and when it fails.
pub fn run_etcd(invocation: &Invocation, etcd: &EtcdSettings, config: Config) -> Result<(), EtcdError> {
    for note in &etcd.notes {
        tracing::info!("{note}");
    }
    let more = MoreFlags::of(invocation, &config)?;
    let mut start = EtcdStart { etcd, config, more };
    open_etcd_data(&mut start, invocation)?;
    if !has_log(&start.config.data_dir) && start.config.join.is_none() {
        start.use_initial_cluster()?;
    } else if !etcd.is_existing && is_restored(&start.config.data_dir) {
        // The other members may have restored the same file. A member starts with any list.
        if let Err(error) = start.use_initial_cluster() {
            tracing::warn!("this restored node does not look for other members: {error}");
        }
    }
    let listed = etcd.initial_cluster().into_iter().flatten();
    let others = listed.filter(|(name, _)| *name != start.config.name && !etcd.forces_new_cluster);
    start.more.contacts = others.map(|(_, address)| Address::from(&address)).collect();
    etcd_member::identify(&mut start.config, &start.more.endpoints.join, invocation)?;
    Ok(run_with(&invocation.flags, &start.config, &start.more)?)
}

/// Handles the files that are in etcd's directories. No port is bound yet.
fn open_etcd_data(start: &mut EtcdStart<'_>, invocation: &Invocation) -> Result<(), EtcdError> {
    let (outer, own) = (&start.etcd.data_dir, &start.config.data_dir);
    if has_log(outer) {
        let (outer, own) = (outer.display(), own.display());
        let problem = format!(
            "{outer} holds a node that was started with the flags of raftkv: move its files to {own}"
        );
        return Err(InvalidEtcdSetting(problem).into());
    }
    let directories = Arc::new(Directories::new(outer, start.etcd.wal_dir.as_deref(), own));
    let (config, etcd) = (&start.config, start.etcd);
    let others = match etcd.forces_new_cluster {
        true => Others::Dropped,
        false => Others::Meet,
    };
    let mut newest = None;
    let prepared = directories.prepare(config, etcd.forces_new_cluster, |files| {
        let tls = PortTls::new(config, &invocation.node_trust, None, &Arc::default())?.nodes;
        newest = files.take_over(config, tls, (etcd, others))?;
        Ok(())
    });
    prepared.map_err(|error| match error {
        ServerError::Backup { file, source } => EtcdError::Import { file, source },
        other => other.into(),
    })?;
    if let Some(member) = newest {
        start.join(vec![member]);
    }
    start.more.log_listener = Some(directories);
    Ok(())
}

/// Returns whether the directory is that of a member.
fn has_log(directory: &Path) -> bool {
    etcd_data::has_file(directory, "raftlog")
}

/// Returns whether `server restore` has created the directory. The start reports errors.
fn is_restored(directory: &Path) -> bool {
    let Some(Ok(disk)) = has_log(directory).then(|| lock(directory)) else {
        return false;
    };
    let origin = origin::load(&disk).ok().flatten();
    origin.is_some_and(|origin| origin.backup.is_some())
}

impl EtcdStart<'_> {
    /// Lets the node join a running cluster through any of these members.
    pub(crate) fn join(&mut self, members: Vec<HostPort>) {
        self.config.peers.clear();
        self.config.join = members.first().cloned();
        self.more.endpoints.join = members;
    }

    fn use_initial_cluster(&mut self) -> Result<(), InvalidEtcdSetting> {
        let invalid = |problem: String| InvalidEtcdSetting(format!("--initial-cluster: {problem}"));
        if let Some(error) = &self.etcd.first_start {
            return Err(error.clone());
        }
        let name = &self.config.name;
        let mut own = self
            .config
            .advertise
            .as_ref()
            .unwrap_or(&self.config.listen)
            .clone();
        let (listed, others): (Vec<_>, Vec<_>) = self
            .etcd
            .initial_cluster()?
            .into_iter()
            .partition(|(member, _)| member == name);
        match listed.first() {
            None if !others.is_empty() => {
                return Err(invalid(format!("add this node, whose --name is {name}")));
            }
            // For a node that joins, etcd does not compare them.
            Some((_, address)) if !self.etcd.is_existing && !etcd_member::are_same(address, &own) => {
                return Err(invalid(format!(
                    "{name} has the address {address}, but --initial-advertise-peer-urls has {own}"
                )));
            }
            // All members must list the same text.
            Some((_, address)) => {
                own.clone_from(address);
                self.config.advertise = Some(own.clone());
            }
            None => {}
        }
        if !self.etcd.is_existing {
            let peers = others
                .iter()
                .map(|(name, address)| (name.clone(), address.into()));
            let peers: Vec<_> = peers.collect();
            refuse_shared_addresses(&peers, name, &Address::from(&own))
                .map_err(|error| invalid(error.to_string()))?;
            self.config.peers = peers;
        } else if others.is_empty() {
            return Err(invalid(
                "with the state `existing` and no data, it must list a running member".to_owned(),
            ));
        } else {
            self.join(others.into_iter().map(|(_, address)| address).collect());
        }
        Ok(())
    }
}
