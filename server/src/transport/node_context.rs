//! Data about the node that its connections read directly, on any thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftkv_log::membership::{FIRST_EPOCH, Membership};
use raftkv_protocol::{
    Address, AdmittedSizes, Answer, Availability, ClusterId, HistoryEpoch, Limits, Member, NodeId, NodeName,
    Response, Speaker,
};
use tokio::sync::watch;

use super::Authentication;
use super::inquiry::Inquiries;
use super::last_time::LastTime;
use super::port_tls::PortTls;
use super::tls::Tls;
use crate::access::{AccessFile, Users};
use crate::config::{Bounds, ConfigError, RequestSettings};

/// Maximum number of nodes whose address is remembered; no cluster has that many.
const MAX_KNOWN_PEERS: usize = 256;

const FILE_IGNORED: &str =
    "the file of --access is ignored, because authentication is enabled: remove the flag at the next restart";

const CERTIFICATES_INVALID: &str = "the changed certificate files can not be used, so the previous ones remain in force, \
    and the next start may fail or admit revoked certificates: see the log of the node";

const PORT_UNPROTECTED: &str = "authentication is enabled without TLS, so any program on this machine can pose as a \
    node: set --tls-cert, --tls-key and --tls-ca, or --trusted-network if you trust them all";

/// Identity and settings of this node, and the addresses of others.
#[derive(Debug)]
pub(crate) struct NodeContext {
    pub(crate) identity: NodeId,
    /// Address of the native port as announced to others.
    pub(super) address: Address,
    /// Address of the HTTP API as announced to others.
    pub(crate) http: Option<Address>,
    pub(crate) limits: Limits,
    sizes: AdmittedSizes,
    pub(crate) bounds: Bounds,
    /// TLS settings; `None`: connections are plain.
    pub(crate) tls: Option<Arc<Tls>>,
    /// TLS of both ports; `tls` is that of the native one.
    pub(crate) ports: PortTls,
    /// The rules for clients while authentication is disabled; `None`: they may do everything.
    pub(crate) access: Option<Arc<AccessFile>>,
    pub(crate) users: Arc<Users>,
    pub(super) inquiries: Inquiries,
    /// The last warning about a node that this one has refused for its release.
    pub(super) release_warning: LastTime,
    cluster: watch::Sender<Option<ClusterId>>,
    known: Mutex<Known>,
}

/// The facts that the event loop changes.
#[derive(Debug)]
struct Known {
    epoch: HistoryEpoch,
    peers: BTreeMap<NodeId, Address>,
    members: Vec<Member>,
    is_stopping: bool,
    /// See [`NodeContext::set_former_members`].
    former_members: Vec<NodeId>,
}

/// State of the connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Open {
    Few,
    TooMany,
}

/// Identity of this node as announced to others.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) name: NodeName,
    pub(crate) identity: NodeId,
    pub(crate) address: Address,
    pub(crate) http: Option<Address>,
    pub(crate) cluster: Option<ClusterId>,
}

impl NodeContext {
    pub(crate) fn new(
        identity: Identity,
        requests: &RequestSettings,
        ports: PortTls,
        access: Option<Arc<AccessFile>>,
        users: Arc<Users>,
    ) -> NodeContext {
        NodeContext {
            identity: identity.identity,
            address: identity.address,
            http: identity.http,
            limits: requests.limits,
            sizes: AdmittedSizes::new(&requests.limits, requests.flags.max_request_bytes),
            bounds: requests.bounds,
            tls: ports.nodes.clone(),
            ports,
            access,
            users,
            inquiries: Inquiries::default(),
            release_warning: LastTime::default(),
            cluster: watch::Sender::new(identity.cluster),
            known: Mutex::new(Known {
                epoch: FIRST_EPOCH,
                peers: BTreeMap::new(),
                members: Vec::new(),
                is_stopping: false,
                former_members: Vec::new(),
            }),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the size limits and the problems of files, which the replica does not know, to a description of this node.
    /// A node that refuses all clients for lack of users is not ready.
    pub(crate) fn add_warnings(&self, response: &mut Response) {
        if let Ok(Answer::Status(status)) = &mut response.outcome
            && let Err(error) = self.check_exposure()
        {
            status.ready = false;
            status.not_ready_because = Some(format!(
                "this node serves no clients, and its next start fails: {error}"
            ));
        }
        let Ok(Answer::NodeInfo(info)) = &mut response.outcome else {
            return;
        };
        info.sizes = Some(self.sizes);
        let has_users = self.users.is_enabled();
        match &self.access {
            Some(file) if has_users && file.names_only_root() => {}
            Some(_) if has_users => info.warnings.push(FILE_IGNORED.to_owned()),
            Some(file) => info.warnings.extend(file.warnings()),
            None => {}
        }
        if self.ports.statistics().is_some_and(|tls| tls.reload_failed) {
            info.warnings.push(CERTIFICATES_INVALID.to_owned());
        }
        let expiring = self.users.expiring(self.access.as_deref());
        info.warnings.extend(expiring.map(|tokens| tokens.to_string()));
        if has_users && self.tls.is_none() && !self.ports.exposure.is_trusted {
            info.warnings.push(PORT_UNPROTECTED.to_owned());
        }
    }

    /// Checks the addresses of this node against the users that it knows.
    pub(crate) fn check_exposure(&self) -> Result<(), ConfigError> {
        let is_possible = self.users.may_miss_users() || self.users.is_enabled();
        self.ports.exposure.check(match is_possible {
            true => Authentication::Possible,
            false => Authentication::Disabled,
        })
    }

    /// Cluster of this node; `None`: it belongs to none yet.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.borrow()
    }

    /// Waits until the node belongs to a cluster.
    pub(crate) async fn joined(&self) {
        // `self` owns the sender, so the channel stays open.
        let _ = self.cluster.subscribe().wait_for(Option::is_some).await;
    }

    /// Records that the node has become a member.
    pub(crate) fn join_cluster(&self, membership: &Membership) {
        self.know_members(membership);
        self.cluster.send_replace(Some(membership.cluster));
    }

    /// History epoch of the cluster.
    pub(crate) fn epoch(&self) -> HistoryEpoch {
        self.known().epoch
    }

    /// Names the members from before a restore or recovery. They count as removed, but the nodes of `--peers` with
    /// their names are new ones, whose certificates keep their rights.
    pub(crate) fn set_former_members(&self, identities: Vec<NodeId>) {
        self.known().former_members = identities;
    }

    pub(crate) fn know_members(&self, membership: &Membership) {
        self.known().epoch = membership.epoch;
        if let Some(tls) = &self.tls {
            let (mut membership, former) = (membership.clone(), self.known().former_members.clone());
            membership.removed.retain(|gone| !former.contains(&gone.identity));
            tls.known().set_members(&membership);
        }
        self.known().members.clone_from(&membership.members);
        for member in membership.everyone() {
            self.note_peer(member.identity, &member.address);
        }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.known().members.clone()
    }

    pub(crate) fn other_members(&self) -> Vec<Member> {
        let mut members = self.members();
        members.retain(|member| member.identity != self.identity);
        members
    }

    /// Remembers the address of a node. If there are too many, those of other nodes than the members are forgotten.
    pub(crate) fn note_peer(&self, identity: NodeId, address: &Address) {
        let Known { peers, members, .. } = &mut *self.known();
        if peers.len() >= MAX_KNOWN_PEERS && !peers.contains_key(&identity) {
            peers.retain(|peer, _| members.iter().any(|member| member.identity == *peer));
        }
        peers.insert(identity, address.clone());
    }

    pub(crate) fn peer_address(&self, identity: NodeId) -> Option<Address> {
        self.known().peers.get(&identity).cloned()
    }

    /// Refuses new connections from now on.
    pub(crate) fn begin_stop(&self) {
        self.known().is_stopping = true;
    }

    /// Availability as announced to a new connection.
    pub(crate) fn availability(&self, open: Open, speaker: Speaker) -> Availability {
        match (open, speaker) {
            _ if self.known().is_stopping => Availability::ShuttingDown,
            (Open::TooMany, Speaker::Client) => Availability::Full,
            // Consensus must continue however many clients there are.
            (Open::TooMany, Speaker::Peer | Speaker::Forwarder) | (Open::Few, _) => Availability::Serving,
        }
    }
}

#[cfg(test)]
impl NodeContext {
    /// A node without a cluster, TLS or users.
    pub(super) fn for_tests() -> NodeContext {
        let identity = Identity {
            name: NodeName::from("follower"),
            identity: NodeId(1),
            address: Address::from("127.0.0.1:1"),
            http: None,
            cluster: None,
        };
        let requests = RequestSettings {
            limits: Default::default(),
            flags: Default::default(),
            proxies: Default::default(),
            etcd_metrics: None,
            etcd_timeout: None,
            bounds: Default::default(),
        };
        NodeContext::new(identity, &requests, PortTls::default(), None, Arc::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u64) -> Address {
        Address::from(format!("node{number}:7001").as_str())
    }

    fn with_member(number: u64) -> Membership {
        let member = Member {
            name: NodeName::from("n"),
            identity: NodeId(number),
            address: address(number),
            http: None,
            voter: true,
        };
        Membership::of(ClusterId(1), vec![member])
    }

    #[test]
    fn neither_former_members_nor_strangers_keep_an_address_from_being_known() {
        let context = NodeContext::for_tests();
        for number in 1..=1000 {
            context.know_members(&with_member(number));
            assert_eq!(context.peer_address(NodeId(number)), Some(address(number)));
        }
        for number in 1001..=2000 {
            context.note_peer(NodeId(number), &address(number));
            assert_eq!(context.peer_address(NodeId(number)), Some(address(number)));
        }
        assert_eq!(context.peer_address(NodeId(1000)), Some(address(1000)));
        assert!(context.known().peers.len() <= MAX_KNOWN_PEERS);
    }
}
