//! `server etcd`: a node with the settings and the data directory of etcd.

use std::path::Path;
use std::sync::Arc;

use raftkv_node::data_directory::origin;
use raftkv_protocol::{Address, NodeName};

use super::etcd_directory::{Directories, former_members, lock};
use super::etcd_import::Others;
use super::{ProgramError, etcd_member};
use crate::config::{EtcdSettings, HostPort, InvalidEtcdSetting, NetworkSettings, refuse_shared_addresses};
use crate::error::ServerError;
use crate::startup::{self, ServerSettings, etcd_data};
use crate::transport::PortTls;

/// Runs a server until it fails or a signal stops it gracefully.
///
/// # Errors
/// When it can not start, and when it fails.
pub(super) fn run_etcd(etcd: &EtcdSettings, mut settings: ServerSettings) -> Result<(), ProgramError> {
    for note in &etcd.notes {
        tracing::info!("{note}");
    }
    // The data directory is a subdirectory of etcd's, and the node has no peers yet.
    open_etcd_data(etcd, &mut settings)?;
    let (storage, network) = (&settings.storage, &mut settings.network);
    let is_empty = !has_log(&storage.data_dir);
    let is_restored = is_restored(&storage.data_dir) && !(etcd.is_existing && etcd.forces_new_cluster);
    let listed = etcd.initial_cluster().into_iter().flatten();
    let others = listed.filter(|(name, _)| *name != storage.name);
    let others: Vec<_> = others
        .map(|(name, address)| (name, Address::from(&address)))
        .collect();
    if is_empty && network.endpoints.join.is_empty() {
        use_initial_cluster(etcd, &storage.name, network)?;
    } else if is_restored {
        // The other members may have restored the same file. A member starts with any list.
        match use_initial_cluster(etcd, &storage.name, network) {
            Ok(()) => network.peers.clone_from(&others),
            Err(error) => tracing::warn!("this restored node does not use its list of members: {error}"),
        }
    }
    if !etcd.forces_new_cluster {
        network.contacts = others.iter().map(|(_, address)| address.clone()).collect();
        if is_restored || (is_empty && network.endpoints.join.is_empty()) {
            let is_listed =
                |name: &NodeName| *name == storage.name || others.iter().any(|(other, _)| other == name);
            let former = former_members(&storage.data_dir).into_iter();
            let unlisted = former.filter(|member| !is_listed(&member.name));
            network.contacts.extend(unlisted.map(|member| member.address));
        }
    }
    etcd_member::identify(&mut settings)?;
    Ok(startup::run(&settings)?)
}

/// Handles the files that are in etcd's directories. No port is bound yet.
fn open_etcd_data(etcd: &EtcdSettings, settings: &mut ServerSettings) -> Result<(), ProgramError> {
    let (outer, own) = (&etcd.data_dir, &settings.storage.data_dir);
    if has_log(outer) {
        let (outer, own) = (outer.display(), own.display());
        let problem = format!(
            "{outer} holds a node that was started with the flags of raftkv: move its files to {own}"
        );
        return Err(InvalidEtcdSetting(problem).into());
    }
    let directories = Arc::new(Directories::new(outer, etcd.wal_dir.as_deref(), own));
    let others = match etcd.forces_new_cluster {
        true => Others::Dropped,
        false => Others::Meet,
    };
    let mut newest = None;
    let prepared = directories.prepare(&settings.storage, etcd.forces_new_cluster, |files| {
        let tls = PortTls::new(&settings.network, None, &Arc::default())?.nodes;
        newest = files.take_over(settings, tls, (etcd, others))?;
        Ok(())
    });
    prepared.map_err(|error| match error {
        ServerError::Backup { file, source } => ProgramError::Import { file, source },
        other => other.into(),
    })?;
    if let Some(member) = newest {
        join(&mut settings.network, vec![member]);
    }
    settings.storage.log_listener = Some(directories);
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

/// Lets the node join a running cluster through any of these members.
fn join(network: &mut NetworkSettings, members: Vec<HostPort>) {
    network.peers.clear();
    network.endpoints.join = members;
}

fn use_initial_cluster(
    etcd: &EtcdSettings,
    name: &NodeName,
    network: &mut NetworkSettings,
) -> Result<(), InvalidEtcdSetting> {
    let invalid = |problem: String| InvalidEtcdSetting(format!("--initial-cluster: {problem}"));
    if let Some(error) = &etcd.first_start {
        return Err(error.clone());
    }
    let mut own = network.own_address().clone();
    let (listed, others): (Vec<_>, Vec<_>) = etcd
        .initial_cluster()?
        .into_iter()
        .partition(|(member, _)| member == name);
    match listed.first() {
        None if !others.is_empty() => {
            return Err(invalid(format!("add this node, whose --name is {name}")));
        }
        // For a node that joins, etcd does not compare them.
        Some((_, address)) if !etcd.is_existing && !etcd_member::are_same(address, &own) => {
            return Err(invalid(format!(
                "{name} has the address {address}, but --initial-advertise-peer-urls has {own}"
            )));
        }
        // All members must list the same text.
        Some((_, address)) => {
            own.clone_from(address);
            network.advertise = Some(own.clone());
        }
        None => {}
    }
    if !etcd.is_existing {
        let peers = others
            .iter()
            .map(|(name, address)| (name.clone(), address.into()));
        let peers: Vec<_> = peers.collect();
        refuse_shared_addresses(&peers, name, &Address::from(&own))
            .map_err(|error| invalid(error.to_string()))?;
        network.peers = peers;
    } else if others.is_empty() {
        return Err(invalid(
            "with the state `existing` and no data, it must list a running member".to_owned(),
        ));
    } else {
        join(network, others.into_iter().map(|(_, address)| address).collect());
    }
    Ok(())
}
