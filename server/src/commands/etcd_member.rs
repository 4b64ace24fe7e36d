//! The name and the address of a node under `server etcd`. To etcd a name is only a label, and a host name equals
//! its address. To raftkv they identify a member, so the node takes those under which its cluster knows it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_ok;
use raftkv_log::disk::RealDisk;
use raftkv_node::data_directory::identity;
use raftkv_protocol::{Address, MemberId, MemberList, NodeId, NodeName, address_in_url};

use super::etcd_directory::lock;
use crate::config::{HostPort, member_name};
use crate::error::ServerError;
use crate::startup::{ServerSettings, etcd_data};
use crate::transport::{PortTls, Tls, survey};

/// Time for which etcd repeats a failed resolution. The name of a new pod appears after its start.
const RESOLUTION_PATIENCE: Duration = Duration::from_secs(30);
const RESOLUTION_PAUSE: Duration = Duration::from_secs(1);

/// Returns whether two addresses are the same after the resolution of their hosts, for which it waits.
pub(super) fn are_same(one: &HostPort, other: &HostPort) -> bool {
    let begin = Instant::now();
    loop {
        match one.resolves_like(other) {
            Err(error) if begin.elapsed() < RESOLUTION_PATIENCE => {
                tracing::warn!(%error, "failed to resolve {one} or {other}; retrying");
                std::thread::sleep(RESOLUTION_PAUSE);
            }
            outcome => return outcome.unwrap_or(false),
        }
    }
}

/// Sets the name and the address for the start.
pub(super) fn identify(settings: &mut ServerSettings) -> Result<(), ServerError> {
    let (config, network) = (&mut settings.storage, &mut settings.network);
    let stored = with_disk(&config.data_dir, identity::load)
        .and_then(Result::ok)
        .flatten();
    if etcd_data::has_file(&config.data_dir, "raftlog") {
        if let Some((_, name)) = stored.filter(|(_, name)| *name != config.name) {
            tracing::warn!(
                "this member keeps the name {name} of its first start, in place of {}",
                config.name
            );
            config.name = name;
        }
        return Ok(());
    }
    let members = &network.endpoints.join;
    if let Some(own) = network.advertise.clone().filter(|_| !members.is_empty()) {
        let tls = PortTls::new(network, None, &Arc::default())?.nodes;
        let node = NewNode {
            name: &config.name,
            address: &own,
            identity: stored.as_ref().map(|(identity, _)| *identity),
        };
        let timeout = settings.requests.bounds.question_timeout();
        if let Some((name, address)) = node.ask(members, tls.as_deref(), timeout)? {
            if name != config.name {
                tracing::warn!(
                    "another member has the name {}, so this one is named {name}",
                    config.name
                );
            }
            (config.name, network.advertise) = (name, Some(address));
        }
    }
    // Without a log the node has never voted, so nothing depends on its former name.
    if let Some((node, _)) = stored.filter(|(_, name)| *name != config.name) {
        let replaced = with_disk(&config.data_dir, |disk| {
            identity::replace(disk, &config.name, node)
        });
        replaced.transpose().map_err(|source| ServerError::Identity {
            directory: config.data_dir.clone(),
            source,
        })?;
    }
    Ok(())
}

/// Uses an existing data directory before the start, which reports it if that is impossible.
fn with_disk<T>(directory: &Path, action: impl FnOnce(&RealDisk) -> T) -> Option<T> {
    let disk = directory.exists().then(|| lock(directory))?.ok()?;
    Some(action(&disk))
}

/// A node that is about to join, as its settings and its directory describe it.
struct NewNode<'a> {
    name: &'a NodeName,
    address: &'a HostPort,
    identity: Option<NodeId>,
}

impl NewNode<'_> {
    /// Asks the members for the place of this node; `None`: none that answers knows one.
    fn ask(
        &self,
        members: &[HostPort],
        tls: Option<&Tls>,
        timeout: Duration,
    ) -> Result<Option<(NodeName, HostPort)>, ServerError> {
        let ask = async |member: &HostPort| {
            let address = Address::from(member);
            let list = tokio::time::timeout(timeout, survey::members(&address, tls)).await;
            let list = list.map_err(drop)?.map_err(drop)?;
            self.place_in(&list).map(|place| (place, list)).ok_or(())
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(ServerError::Threads)?;
        let found = runtime.block_on(select_ok(members.iter().map(|member| Box::pin(ask(member)))));
        let found = found.ok().map(|(found, _)| found);
        // A resolution may still be running.
        runtime.shutdown_background();
        Ok(found.map(|(place, list)| {
            self.warn_of_loopback(&list);
            place
        }))
    }

    /// The name and the address with which the cluster admits this node.
    fn place_in(&self, list: &MemberList) -> Option<(NodeName, HostPort)> {
        let members = || list.members.iter().map(|listed| &listed.member);
        // The node has stopped between its admission and the creation of its log.
        if let Some(member) = members().find(|member| Some(member.identity) == self.identity) {
            return Some((member.name.clone(), member.address.0.parse().ok()?));
        }
        // The node has lost its disk. It may have joined under a longer name.
        let former = list.members.iter().find_map(|listed| {
            let (name, address) = (&listed.member.name, listed.member.address.0.parse().ok()?);
            let is_named = name == self.name || *name == self.longer_name(listed.id);
            (is_named && self.is_at(&address)).then(|| (name.clone(), address))
        });
        if former.is_some() {
            return former;
        }
        let reserved = list.reservations.iter().flat_map(|one| {
            let addresses = one
                .peer_urls
                .iter()
                .filter_map(|url| address_in_url(url)?.parse().ok());
            addresses.map(|address: HostPort| (one.id, address))
        });
        let mut reserved: Vec<_> = reserved.collect();
        // The same text comes first, and needs no resolver.
        reserved.sort_by_key(|(_, address)| address != self.address);
        let (id, address) = reserved.into_iter().find(|(_, address)| self.is_at(address))?;
        match members().any(|member| member.name == *self.name) {
            true => Some((self.longer_name(id), address)),
            false => Some((self.name.clone(), address)),
        }
    }

    fn is_at(&self, address: &HostPort) -> bool {
        match address.is_unspecified() {
            true => *self.address == HostPort::loopback(address.port),
            false => self.address.resolves_like(address).unwrap_or(false),
        }
    }

    /// The name of this node if another member has its own.
    fn longer_name(&self, id: MemberId) -> NodeName {
        member_name(&format!("{}-{id}", self.name))
    }

    fn warn_of_loopback(&self, list: &MemberList) {
        for member in list.members.iter().map(|listed| &listed.member) {
            if !self.address.is_loopback()
                && member
                    .address
                    .0
                    .parse()
                    .is_ok_and(|at: HostPort| at.is_loopback())
            {
                tracing::warn!(
                    "member {} announces {}, which other machines cannot reach: restart it with an address of its \
                     machine in --initial-advertise-peer-urls",
                    member.name,
                    member.address
                );
            }
        }
    }
}
