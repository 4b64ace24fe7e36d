//! Decides which certificates identify nodes. A node can do everything, so key usages are not enough: many
//! authorities give those of a server to clients, too. Hosts are not enough either, because some installers
//! list the hosts of all servers in the certificates of clients.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Address, JoinRequestPath, Member, MembershipMessage, NodeId, NodeName, PeerMessage, VersionMessage,
};
use raftkv_tls::{NodeUse, Signer, Subject};

/// Number of remembered certificates at which those of unknown addresses are forgotten.
const MAX_PRESENTED: usize = 256;

/// The operator's rule for the certificates of nodes.
#[derive(Clone, Debug)]
pub(crate) enum NodeRule {
    /// The default: certificates of known nodes, and all server certificates of an authority that signs only nodes.
    Known,
    /// All server certificates of the peer authority.
    Authority,
    /// Server certificates with these common names. A final `*` matches any ending.
    Names(Vec<String>),
}

/// Rights of a certificate among nodes, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// No rights.
    Client,
    /// May ask to join; see [`KnownNodes::is_open_to_candidates`].
    Candidate,
    /// May send all messages between nodes, but no unchecked requests.
    Peer,
    /// May do everything.
    Node,
}

/// The entry of a certificate's name in the rules for clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listing {
    /// The rules know the name.
    pub(crate) is_listed: bool,
    /// A client with this name is no administrator.
    pub(crate) is_limited: bool,
}

/// The nodes that this node knows, and their certificates.
#[derive(Debug, Default)]
pub(crate) struct KnownNodes {
    /// Nodes of `--peers` and `--join`.
    configured: Vec<(Option<NodeName>, Address)>,
    /// Members by this node's log.
    members: Vec<Member>,
    /// Members that known nodes have reported. This node's log can be behind.
    reported: BTreeMap<NodeId, Member>,
    removed: BTreeSet<NodeId>,
    /// Certificates that this node received when it dialled these addresses.
    presented: BTreeMap<Address, Subject>,
}

impl KnownNodes {
    pub(crate) fn new(peers: &[(NodeName, Address)], join: Option<Address>) -> KnownNodes {
        let peers = peers.iter().cloned().map(|(name, address)| (Some(name), address));
        KnownNodes {
            configured: peers.chain(join.map(|address| (None, address))).collect(),
            ..KnownNodes::default()
        }
    }

    /// Adds the further addresses of `--join`.
    pub(crate) fn add_join_addresses(&mut self, addresses: impl Iterator<Item = Address>) {
        self.configured.extend(addresses.map(|address| (None, address)));
    }

    pub(crate) fn set_members(&mut self, membership: &Membership) {
        self.members = membership.everyone().cloned().collect();
        self.removed = membership.removed.iter().map(|gone| gone.identity).collect();
        self.reported
            .retain(|identity, _| !self.removed.contains(identity));
        let is_gone = |name: &NodeName| {
            membership.removed.iter().any(|gone| gone.name == *name)
                && self.members.iter().all(|member| member.name != *name)
        };
        self.configured
            .retain(|(name, _)| !name.as_ref().is_some_and(is_gone));
    }

    pub(crate) fn note_reported(&mut self, members: Vec<Member>) {
        let present = members
            .into_iter()
            .filter(|member| !self.removed.contains(&member.identity));
        self.reported
            .extend(present.map(|member| (member.identity, member)));
    }

    pub(crate) fn note_presented(&mut self, address: &Address, subject: Subject) {
        if self.presented.len() >= MAX_PRESENTED {
            let known = self.addresses();
            self.presented.retain(|address, _| known.contains(address));
        }
        self.presented.insert(address.clone(), subject);
    }

    pub(crate) fn addresses(&self) -> BTreeSet<Address> {
        self.all().map(|(_, address)| address.clone()).collect()
    }

    fn all(&self) -> impl Iterator<Item = (Option<&NodeName>, &Address)> {
        let members = self.members.iter().chain(self.reported.values());
        let configured = self
            .configured
            .iter()
            .map(|(name, address)| (name.as_ref(), address));
        members
            .map(|member| (Some(&member.name), &member.address))
            .chain(configured)
    }

    /// Returns the rights of `subject` at the node whose certificate is `own`.
    pub(crate) fn standing(
        &self,
        rule: &NodeRule,
        subject: &Subject,
        own: &Subject,
        listing: Option<Listing>,
    ) -> Standing {
        let matches = |pattern: &String| {
            subject.name.as_ref().is_some_and(|name| {
                pattern
                    .strip_suffix('*')
                    .map_or(name == pattern, |start| name.starts_with(start))
            })
        };
        match rule {
            _ if subject.node_use == NodeUse::Excluded => Standing::Client,
            NodeRule::Authority => Standing::Node,
            NodeRule::Names(names) if names.iter().any(matches) => Standing::Node,
            NodeRule::Names(_) => Standing::Client,
            NodeRule::Known => self.default_standing(subject, own, listing),
        }
    }

    fn default_standing(&self, subject: &Subject, own: &Subject, listing: Option<Listing>) -> Standing {
        let presented = || {
            self.all()
                .filter_map(|(_, address)| self.presented.get(address))
                .chain([own])
        };
        // This comes first, so that no line of the access file can split a cluster.
        if subject.signer == Signer::OfNodes
            || presented().any(|node| node.certificate == subject.certificate)
        {
            return Standing::Node;
        }
        if subject.signer == Signer::OfClients {
            return Standing::Client;
        }
        let name = subject.name.as_deref();
        // A client that may do everything could also add itself as a member.
        let is_limited = listing.is_some_and(|listing| listing.is_limited);
        if is_limited && listing.is_some_and(|listing| listing.is_listed) {
            return Standing::Client;
        }
        let of_nodes = self.all().filter_map(|(name, _)| Some(&*name?.0));
        let mut names = of_nodes.chain(presented().filter_map(|node| node.name.as_deref()));
        if subject.node_use < NodeUse::BothEnds {
            Standing::Candidate
        } else if !is_limited || names.any(|known| Some(known) == name) {
            Standing::Node
        } else if subject.node_use == NodeUse::Minted {
            Standing::Peer
        } else {
            Standing::Candidate
        }
    }

    /// Returns whether a candidate may send this message: its own version and join request, or the
    /// announcement of a removed member, which is answered with the removal. The certificate must cover the
    /// address for the answer.
    pub(crate) fn is_open_to_candidates(&self, sender: &Subject, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Membership(MembershipMessage::JoinRequest(request)) => {
                request.way == JoinRequestPath::Direct && sender.covers(&request.introduction.address.0)
            }
            PeerMessage::Membership(MembershipMessage::Announce(announcement)) => {
                self.removed.contains(&announcement.identity) && sender.covers(&announcement.address.0)
            }
            PeerMessage::Membership(MembershipMessage::Version(VersionMessage::NewNode {
                identity, ..
            })) => self.members.iter().all(|member| member.identity != *identity),
            _ => false,
        }
    }
}
