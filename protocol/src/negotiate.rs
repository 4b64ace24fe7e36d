//! Decision of a listener whether to accept a connection. A pure function.

use std::ops::RangeInclusive;

use crate::handshake::{Hello, REQUIRED_FEATURES, Rejection, RejectionCode, Speaker, Welcome, check_release};
use crate::{ClusterId, HistoryEpoch, Limits, NodeId};

/// Availability of the listener for new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// The listener accepts connections.
    Serving,
    /// The listener is shutting down.
    ShuttingDown,
    /// The connection limit is reached.
    Full,
}

/// Proof of the speaker's role by the connection itself, that is by its TLS certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The listener requires no proof and trusts every speaker.
    NotAsked,
    /// The speaker is a node.
    Node,
    /// The speaker is a client or anonymous.
    NoNode,
}

/// State and capabilities of the listener, for [`negotiate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Supported versions; [`PROTOCOL_VERSIONS`](crate::PROTOCOL_VERSIONS).
    pub versions: RangeInclusive<u16>,
    /// Supported features; [`KNOWN_FEATURES`](crate::KNOWN_FEATURES).
    pub features: u64,
    /// Cluster of the listener; `None` before it belongs to one.
    pub cluster: Option<ClusterId>,
    /// Identity of the listener.
    pub node: NodeId,
    /// History epoch of the listener.
    pub epoch: HistoryEpoch,
    /// Size limits for requests.
    pub limits: Limits,
    /// Availability for new connections.
    pub availability: Availability,
    /// Proof of the speaker's role.
    pub proof: Proof,
}

/// Decides whether to accept a connection, and with which version and features. A listener that checks
/// tokens takes [`Hello::authentication`] out of the hello first.
///
/// # Errors
/// The rejection to send to the speaker before the connection is closed.
pub fn negotiate(hello: &Hello, listener: &Listener) -> Result<Welcome, Rejection> {
    check_availability(listener.availability)?;
    let version = common_version(&hello.versions, &listener.versions)?;
    let features = common_features(hello.features, listener.features)?;
    // The surveys of release 0.8.0 speak as forwarders, name no node, and ask for one feature.
    if hello.speaker == Speaker::Peer || (hello.speaker == Speaker::Forwarder && hello.node.is_some()) {
        check_release(hello.features)?;
    }
    check_identity(hello, listener)?;
    check_authentication(hello)?;
    check_proof(hello.speaker, listener.proof)?;
    Ok(Welcome {
        version,
        features,
        cluster: listener.cluster,
        node: listener.node,
        epoch: listener.epoch,
        limits: listener.limits,
    })
}

fn reject<T>(code: RejectionCode, message: impl Into<String>) -> Result<T, Rejection> {
    let message = message.into();
    Err(Rejection { code, message })
}

fn check_availability(availability: Availability) -> Result<(), Rejection> {
    match availability {
        Availability::Serving => Ok(()),
        Availability::ShuttingDown => reject(
            RejectionCode::ShuttingDown,
            "this node is shutting down; connect to another one",
        ),
        Availability::Full => reject(
            RejectionCode::TooManyConnections,
            "this node has reached its connection limit; close some connections, share one among many requests, or connect to \
             another node",
        ),
    }
}

/// Newest version that both sides support.
fn common_version(speaker: &RangeInclusive<u16>, listener: &RangeInclusive<u16>) -> Result<u16, Rejection> {
    let newest = *speaker.end().min(listener.end());
    if speaker.contains(&newest) && listener.contains(&newest) {
        return Ok(newest);
    }
    let message = format!(
        "this node supports protocol versions {} to {}, the other side {} to {}: upgrade the older program, one version \
         at a time",
        listener.start(),
        listener.end(),
        speaker.start(),
        speaker.end()
    );
    reject(RejectionCode::UnsupportedVersion, message)
}

fn common_features(wanted: u64, known: u64) -> Result<u64, Rejection> {
    let missing = wanted & REQUIRED_FEATURES & !known;
    if missing == 0 {
        return Ok(wanted & known);
    }
    let message = format!(
        "the other side requires features {missing:#018x} that this node does not support: upgrade this node, or disable them \
         on the other side"
    );
    reject(RejectionCode::UnknownFeature, message)
}

/// Checks cluster and identity. A listener without a cluster accepts members of any cluster, because it joins
/// one through them. Peers of another cluster are accepted as well: each message names its cluster, and a
/// node that took over a member's address must learn about it.
fn check_identity(hello: &Hello, listener: &Listener) -> Result<(), Rejection> {
    if let (Some(theirs), Some(ours)) = (hello.cluster, listener.cluster)
        && theirs != ours
        && hello.speaker != Speaker::Peer
    {
        let message = format!(
            "this node belongs to cluster {ours}, but the connection is for cluster {theirs}: check the address"
        );
        return reject(RejectionCode::WrongCluster, message);
    }
    if hello.node == Some(listener.node) {
        let message = format!(
            "the other side has the same identity {} as this node: either it dialled its own address, or its data directory \
             is a copy of this node's; never run a copy together with its original",
            listener.node
        );
        return reject(RejectionCode::WrongNode, message);
    }
    Ok(())
}

fn check_authentication(hello: &Hello) -> Result<(), Rejection> {
    match hello.authentication {
        None => Ok(()),
        // Accepting credentials without checking them would wrongly suggest that they are checked.
        Some(_) => reject(
            RejectionCode::Authentication,
            "credentials were sent, but this node has no authentication: connect without credentials, or enable \
             users with `kvctl auth setup`",
        ),
    }
}

/// Requires proof from nodes, because nodes trust each other's messages and forward requests with the
/// permissions of their clients.
fn check_proof(speaker: Speaker, proof: Proof) -> Result<(), Rejection> {
    match (speaker, proof) {
        (Speaker::Client, _) | (_, Proof::NotAsked | Proof::Node) => Ok(()),
        (Speaker::Peer | Speaker::Forwarder, Proof::NoNode) => reject(
            RejectionCode::Authentication,
            "the other side claims to be a node, but does not prove it: it needs a certificate for its host \
             that allows both serverAuth and clientAuth (extended key usage), and that matches --tls-peer-ca \
             and --tls-node-names; without these flags, that of a member, with a name that is not in the file \
             of --access",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_CLUSTER: ClusterId = ClusterId(1);
    const SECOND_CLUSTER: ClusterId = ClusterId(2);
    const SPEAKER: NodeId = NodeId(10);
    const LISTENER: NodeId = NodeId(20);

    fn hello(versions: RangeInclusive<u16>) -> Hello {
        Hello {
            versions,
            ..Hello::new(Speaker::Peer, Some(FIRST_CLUSTER), Some(SPEAKER))
        }
    }

    fn listener(versions: RangeInclusive<u16>) -> Listener {
        Listener {
            versions,
            features: 0,
            cluster: Some(FIRST_CLUSTER),
            node: LISTENER,
            epoch: HistoryEpoch(3),
            limits: Limits::default(),
            availability: Availability::Serving,
            proof: Proof::NotAsked,
        }
    }

    fn refusal(hello: &Hello, listener: &Listener) -> RejectionCode {
        negotiate(hello, listener).unwrap_err().code
    }

    #[test]
    fn the_newest_common_version_is_spoken() {
        for (speaker, here, expected) in [
            (1..=1, 1..=1, Some(1)),
            (1..=2, 2..=3, Some(2)),
            (2..=3, 1..=2, Some(2)),
            (1..=9, 4..=5, Some(5)),
            (1..=1, 2..=3, None),
            (4..=5, 2..=3, None),
        ] {
            match negotiate(&hello(speaker), &listener(here)) {
                Ok(welcome) => assert_eq!(Some(welcome.version), expected),
                Err(rejection) => {
                    assert_eq!(expected, None);
                    assert_eq!(rejection.code, RejectionCode::UnsupportedVersion);
                }
            }
        }
    }

    #[test]
    fn nodes_of_older_releases_are_refused_in_both_directions() {
        const OF_0_7: u64 = crate::BASE_FEATURES & !(1 << 23);
        let hello = |speaker, features| Hello {
            speaker,
            features,
            ..hello(1..=1)
        };
        for speaker in [Speaker::Peer, Speaker::Forwarder] {
            let refusal = negotiate(&hello(speaker, OF_0_7), &listener(1..=1)).unwrap_err();
            assert!(refusal.message.contains("stop all nodes"), "{refusal}");
            assert!(negotiate(&hello(speaker, crate::BASE_FEATURES), &listener(1..=1)).is_ok());
        }
        assert!(negotiate(&hello(Speaker::Client, OF_0_7), &listener(1..=1)).is_ok());
        for (features, is_accepted) in [(OF_0_7, false), (crate::BASE_FEATURES, true)] {
            let listener = Listener {
                features,
                ..listener(1..=1)
            };
            let welcome = negotiate(&hello(Speaker::Peer, crate::KNOWN_FEATURES), &listener).unwrap();
            assert_eq!(welcome.check_release().is_ok(), is_accepted);
        }
    }

    #[test]
    fn unknown_optional_features_are_left_out_and_required_ones_refused() {
        const OPTIONAL: u64 = 1 << 3;
        const REQUIRED: u64 = 1 << 40;
        let with = |wanted, known| {
            let hello = Hello {
                features: wanted,
                speaker: Speaker::Client,
                ..hello(1..=1)
            };
            let listener = Listener {
                features: known,
                ..listener(1..=1)
            };
            negotiate(&hello, &listener).map(|welcome| welcome.features)
        };
        assert_eq!(with(OPTIONAL, 0), Ok(0));
        assert_eq!(with(OPTIONAL | REQUIRED, u64::MAX), Ok(OPTIONAL | REQUIRED));
        assert_eq!(with(0, REQUIRED), Ok(0));
        assert_eq!(
            with(REQUIRED, OPTIONAL).unwrap_err().code,
            RejectionCode::UnknownFeature
        );
    }

    #[test]
    fn requests_for_another_cluster_are_refused_and_its_peers_are_heard() {
        for (speaker, theirs, ours, is_welcome) in [
            (Speaker::Client, Some(FIRST_CLUSTER), Some(FIRST_CLUSTER), true),
            (Speaker::Client, Some(SECOND_CLUSTER), Some(FIRST_CLUSTER), false),
            (
                Speaker::Forwarder,
                Some(SECOND_CLUSTER),
                Some(FIRST_CLUSTER),
                false,
            ),
            (Speaker::Peer, Some(SECOND_CLUSTER), Some(FIRST_CLUSTER), true),
            (Speaker::Forwarder, None, Some(FIRST_CLUSTER), true),
            (Speaker::Peer, Some(FIRST_CLUSTER), None, true),
            (Speaker::Peer, None, None, true),
        ] {
            let mut hello = hello(1..=1);
            (hello.speaker, hello.cluster) = (speaker, theirs);
            let mut listener = listener(1..=1);
            listener.cluster = ours;
            let reply = negotiate(&hello, &listener);
            assert_eq!(reply.is_ok(), is_welcome, "{speaker:?} {theirs:?} {ours:?}");
            if let Err(rejection) = reply {
                assert_eq!(rejection.code, RejectionCode::WrongCluster);
            }
        }
    }

    #[test]
    fn a_copy_of_the_listener_is_refused() {
        let copy = Hello::new(Speaker::Peer, Some(FIRST_CLUSTER), Some(LISTENER));
        assert_eq!(refusal(&copy, &listener(1..=1)), RejectionCode::WrongNode);
    }

    #[test]
    fn credentials_that_nobody_would_check_are_refused() {
        let mut hello = hello(1..=1);
        hello.authentication = Some(b"secret".to_vec());
        assert_eq!(refusal(&hello, &listener(1..=1)), RejectionCode::Authentication);
    }

    #[test]
    fn a_listener_that_stops_or_is_full_says_which() {
        for (availability, expected) in [
            (Availability::ShuttingDown, RejectionCode::ShuttingDown),
            (Availability::Full, RejectionCode::TooManyConnections),
        ] {
            let mut listener = listener(1..=1);
            listener.availability = availability;
            assert_eq!(refusal(&hello(1..=1), &listener), expected);
        }
    }

    #[test]
    fn rejection_codes_keep_their_numbers_and_later_ones_are_carried() {
        let numbers: Vec<u16> = RejectionCode::KNOWN.iter().map(|code| code.number()).collect();
        assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7]);
        for number in 0..=20 {
            assert_eq!(RejectionCode::from_number(number).number(), number);
        }
    }

    #[test]
    fn where_proof_is_asked_only_a_node_may_say_that_it_is_one() {
        for speaker in [Speaker::Client, Speaker::Forwarder, Speaker::Peer] {
            for proof in [Proof::NotAsked, Proof::Node, Proof::NoNode] {
                let hello = Hello {
                    speaker,
                    ..hello(1..=1)
                };
                let listener = Listener {
                    proof,
                    ..listener(1..=1)
                };
                let outcome = negotiate(&hello, &listener).map_err(|rejection| rejection.code);
                let is_refused = outcome == Err(RejectionCode::Authentication);
                let expected = speaker != Speaker::Client && proof == Proof::NoNode;
                assert_eq!(is_refused, expected, "{speaker:?} {proof:?} {outcome:?}");
            }
        }
    }
}
