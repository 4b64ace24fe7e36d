//! Members as etcd's tools see them: with public ids and URLs, and with reservations for nodes that do not run yet.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{Address, ClusterId, Member, NodeId, Promotion};

/// Maximum number of reservations in a cluster.
pub const MAX_RESERVATIONS: usize = 16;

/// Maximum number of URLs in each list of a member.
pub const MAX_URLS: usize = 16;

/// Maximum length of a URL.
pub const MAX_URL_BYTES: usize = 512;

/// Public id of a member, which stays the same from its reservation to its removal. A member that had no
/// reservation uses its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(pub u64);

impl From<NodeId> for MemberId {
    fn from(identity: NodeId) -> MemberId {
        MemberId(identity.0)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The place of a node that has not joined yet. It is no part of any quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reservation {
    /// Public id of the future member.
    pub id: MemberId,
    /// The first node that asks to join from the address of one of these URLs becomes the member.
    pub peer_urls: Vec<String>,
    /// Time at which the member becomes a voter.
    pub promotion: Promotion,
}

impl Reservation {
    /// Creates a reservation.
    #[must_use]
    pub fn new(id: MemberId, peer_urls: Vec<String>, promotion: Promotion) -> Reservation {
        Reservation {
            id,
            peer_urls,
            promotion,
        }
    }
}

/// URLs of a member, exactly as they were given. An empty list stands for the member's address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Urls {
    /// URLs for other nodes.
    pub peer: Vec<String>,
    /// URLs for clients.
    pub client: Vec<String>,
}

impl Urls {
    /// Combines both lists.
    #[must_use]
    pub fn new(peer: Vec<String>, client: Vec<String>) -> Urls {
        Urls { peer, client }
    }

    /// Returns whether both lists respect [`MAX_URLS`] and [`MAX_URL_BYTES`].
    #[must_use]
    pub fn are_within_limits(&self) -> bool {
        are_within_limits(&self.peer) && are_within_limits(&self.client)
    }
}

fn are_within_limits(urls: &[String]) -> bool {
    urls.len() <= MAX_URLS && urls.iter().all(|url| url.len() <= MAX_URL_BYTES)
}

/// The `HOST:PORT` of a peer URL; `None` unless the URL is `http://HOST:PORT` or `https://HOST:PORT`.
#[must_use]
pub fn address_in_url(url: &str) -> Option<&str> {
    let address = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"))?;
    let (host, port) = address.rsplit_once(':')?;
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ip) => ip.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host
                    .bytes()
                    .all(|c| c.is_ascii_alphanumeric() || b"-._".contains(&c))
        }
    };
    let is_port = port.bytes().all(|c| c.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port != 0);
    (is_host && is_port).then_some(address)
}

/// Returns whether the list has at least one URL, and only valid peer URLs within the limits.
#[must_use]
pub fn are_peer_urls(urls: &[String]) -> bool {
    !urls.is_empty() && are_within_limits(urls) && urls.iter().all(|url| address_in_url(url).is_some())
}

/// Returns whether one of the URLs has this address. Host names are compared, not resolved.
#[must_use]
pub fn urls_contain(urls: &[String], address: &Address) -> bool {
    let mut addresses = urls.iter().filter_map(|url| address_in_url(url));
    addresses.any(|found| found.eq_ignore_ascii_case(&address.0))
}

/// A member with its public id and URLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedMember {
    /// The member.
    pub member: Member,
    /// Public id of the member.
    pub id: MemberId,
    /// URLs of the member.
    pub urls: Urls,
    /// For a learner: time at which it becomes a voter.
    pub promotion: Promotion,
}

impl ListedMember {
    /// Describes a member.
    #[must_use]
    pub fn new(member: Member, id: MemberId, urls: Urls, promotion: Promotion) -> ListedMember {
        ListedMember {
            member,
            id,
            urls,
            promotion,
        }
    }
}

/// The committed members and reservations. Both lists are empty on a node without a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberList {
    /// The members, including those that are leaving.
    pub members: Vec<ListedMember>,
    /// The reservations, oldest first.
    pub reservations: Vec<Reservation>,
    /// Public id of the leader, if one is known.
    pub leader: Option<MemberId>,
}

impl MemberList {
    /// Returns whether a reservation is unused, or a learner waits for its automatic promotion.
    #[must_use]
    pub fn is_growing(&self) -> bool {
        let waits = |listed: &ListedMember| !listed.member.voter && listed.promotion == Promotion::CaughtUp;
        !self.reservations.is_empty() || self.members.iter().any(waits)
    }
}

/// A request that refers to members by their public ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberTableRequest {
    /// Returns the list of the receiving node, also without a leader.
    List,
    /// Changes the list. Executed by the leader.
    Change(MemberTableChange),
    /// Its answer is [`Answer::Members`](crate::Answer::Members).
    Place(crate::Placement),
}

impl MemberTableRequest {
    /// Returns whether the request can change anything.
    #[must_use]
    pub fn is_change(&self) -> bool {
        !matches!(self, MemberTableRequest::List)
    }
}

/// A change of the members or reservations. Further kinds of changes become variants of [`MemberTableRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberTableChange {
    /// Adds a reservation.
    Reserve(Reservation),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Removes a member or a reservation.
    Remove(MemberId),
    /// Replaces the peer URLs of a member or a reservation.
    Update {
        /// Public id of the member or reservation.
        id: MemberId,
        /// The new URLs.
        peer_urls: Vec<String>,
    },
}

/// Answer to a [`MemberTableRequest`]: the resulting list, or the reason why nothing was changed.
pub type MemberTableAnswer = Result<MemberList, MemberTableError>;

/// Reason why a [`MemberTableChange`] was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberTableError {
    /// A URL is invalid, or a limit of URLs is exceeded.
    #[error("a member needs 1 to {MAX_URLS} peer URLs of the form http://HOST:PORT or https://HOST:PORT")]
    BadUrls,
    /// Another member or reservation has one of the addresses.
    #[error("another member or reservation has this address")]
    UrlExists,
    /// The id is 0 or in use.
    #[error("the id is 0, or belongs to another member or reservation")]
    IdExists,
    /// The limit of reservations is reached.
    #[error("the cluster has {MAX_RESERVATIONS} reservations already; remove one")]
    TooManyReservations,
    /// The id is unknown.
    #[error("no member or reservation has this id")]
    NotFound,
    /// The member to promote is a voter, or was reserved as one.
    #[error("the member is not a learner")]
    NotLearner,
    /// The learner has not started, or lags.
    #[error("the learner has not caught up with the log yet")]
    NotCaughtUp,
    /// The member to remove is the only voter.
    #[error("the member is the only voter")]
    OnlyVoter,
    /// No majority of the resulting voters has responded recently.
    #[error("no majority of the resulting voters has responded recently; start the other nodes first")]
    NoLiveMajority,
}

/// The URLs with which a member was started. It sends them to the leader while the stored ones differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UrlReport {
    /// Cluster of the sender.
    pub cluster: ClusterId,
    /// Identity of the sender.
    pub identity: NodeId,
    /// URLs of the sender.
    pub urls: Urls,
}

impl UrlReport {
    /// Creates a report.
    #[must_use]
    pub fn new(cluster: ClusterId, identity: NodeId, urls: Urls) -> UrlReport {
        UrlReport {
            cluster,
            identity,
            urls,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_url_has_a_scheme_a_host_and_a_port() {
        for (url, address) in [
            ("https://10.0.0.2:2380", Some("10.0.0.2:2380")),
            ("http://Etcd-1.example:1", Some("Etcd-1.example:1")),
            ("http://[::1]:2380", Some("[::1]:2380")),
            ("10.0.0.2:2380", None),
            ("unix://socket:2380", None),
            ("http://host", None),
            ("http://:2380", None),
            ("http://host:0", None),
            ("http://host:+1", None),
            ("http://host:65536", None),
            ("http://host:2380/", None),
            ("http://user@host:2380", None),
            ("http://::1:2380", None),
        ] {
            assert_eq!(address_in_url(url), address, "{url}");
        }
    }

    #[test]
    fn lists_of_peer_urls_are_limited() {
        let url = |bytes: usize| format!("http://{}:1", "h".repeat(bytes - "http://:1".len()));
        assert!(are_peer_urls(&vec![url(MAX_URL_BYTES); MAX_URLS]));
        assert!(!are_peer_urls(&vec![url(20); MAX_URLS + 1]));
        assert!(!are_peer_urls(&[url(MAX_URL_BYTES + 1)]));
        assert!(!are_peer_urls(&[]));
    }
}
