//! Errors of the command line: one sentence each, with the arguments to type instead.

use raftkv_protocol::{Address, NodeName};
use thiserror::Error;

use super::{HostPort, InvalidAddress};

const TRUSTED_NETWORK: &str =
    "or set --trusted-network (RAFTKV_TRUSTED_NETWORK=true) if you trust everybody who can connect";

/// The image listens on every interface, and cannot see to whom its ports are published. `packaging/release` names the
/// registry.
fn container_advice() -> String {
    format!(
        ". This runs a container that is published only to its own machine:\n  docker run -e \
         RAFTKV_TRUSTED_NETWORK=true -p 127.0.0.1:8080:8080 -v raftkv:/var/lib/raftkv {}raftkv:{}",
        option_env!("IMAGE_PREFIX").unwrap_or_default(),
        env!("CARGO_PKG_VERSION")
    )
}

/// Missing, contradictory or malformed flags.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum ConfigError {
    #[error("--id is missing: give this node a name, such as `server --id node1 --http :8080`")]
    NoId,
    #[error(
        "{name:?} is not a usable name: a name has 1 to 64 letters, digits, '-', '_' or '.', and begins with a letter or digit"
    )]
    Name { name: String },
    #[error("{flag}: {source}")]
    Address {
        flag: &'static str,
        source: InvalidAddress,
    },
    #[error("{flag}: {source}, or :8080 without a host, which is loopback only (with TLS, every interface)")]
    OwnAddress {
        flag: &'static str,
        source: InvalidAddress,
    },
    #[error("{first} and {second} both name {address}: give each a port of its own")]
    SharedPort {
        first: &'static str,
        second: &'static str,
        address: HostPort,
    },
    #[error(
        "the name {name} does not end in a number up to 58535, so there is no default address: add --listen \
         HOST:PORT, such as --listen 127.0.0.1:7001 (the default of node1)"
    )]
    NoListen { name: NodeName },
    #[error(
        "--peers names {name} without an address, and the name does not end in a number up to 58535: write \
         {name}=HOST:PORT, such as {name}=10.0.0.2:7000 (a bare name like node2 stands for 127.0.0.1:7002)"
    )]
    PeerWithoutAddress { name: NodeName },
    #[error("--peers {address} has no node name: write NAME={address}, with the --id of that node")]
    PeerWithoutName { address: String },
    #[error(
        "--peers names nobody: name the other nodes, such as --peers node2,node3, or omit the flag to run a \
         cluster of one"
    )]
    NoPeers,
    #[error(
        "--peers {peer}: other nodes can not connect to an address without a host: write {name}=HOST:PORT"
    )]
    PeerWithoutHost { peer: String, name: NodeName },
    #[error("--peers names {name} twice, with {first} and {second}: give it one address")]
    PeerTwice {
        name: NodeName,
        first: Address,
        second: Address,
    },
    #[error("{first} and {second} have the same address {address}: each node needs its own")]
    SharedAddress {
        first: NodeName,
        second: NodeName,
        address: Address,
    },
    #[error(
        "--peers gives this node ({name}) the address {listed}, but it is reached at {own}: make them agree (--listen or --advertise)"
    )]
    OwnAddressDiffers {
        name: NodeName,
        listed: Address,
        own: Address,
    },
    #[error(
        "--listen {listen} is every interface, not an address that other nodes can connect to: add \
         --advertise HOST:{}, the address at which they reach this node",
        listen.port
    )]
    UnreachableListen { listen: HostPort },
    #[error(
        "--join and --peers exclude each other: --peers bootstraps a new cluster with those nodes, --join \
         joins a running one"
    )]
    JoinAndPeers,
    #[error(
        "--join {join} is this node itself, or no usable address, and this node is not a member yet: write \
         the --listen address of any member of the running cluster"
    )]
    UselessJoin { join: HostPort },
    #[error(
        "--tls-cert and --tls-key go together, and --tls-ca and --tls-client-certificates go with them: name this node's certificate and its key, both as PEM files (`kvctl certificate node NAME --host HOST` makes them). Addresses with https and the other --tls flags need them too; --tls-peer-cert needs --tls-peer-key, and excludes --tls-peers off"
    )]
    HalfIdentity,
    #[error(
        "--tls-client-certificates required: clients' certificates can not be checked without an authority: \
         name the authority's certificate with --tls-ca"
    )]
    NoAuthority,
    #[error(
        "nodes prove to each other that they are nodes: name the authority that signed their certificates with --tls-ca \
         (beside --tls-peer-ca, it names the authority of clients), or with --tls-peer-ca for --tls-peer-cert"
    )]
    NoAuthorityForNodes,
    #[error(
        "--access without TLS needs a loopback address for --listen, because everybody who reaches that port can \
         act as a node: enable TLS with --tls-cert, --tls-key and --tls-ca, {TRUSTED_NETWORK}"
    )]
    AccessWithoutAuthority,
    #[error(
        "without TLS, other machines could read and change all data at {addresses}: set --tls-cert, --tls-key and \
         --tls-ca, and use neither http:// in --http nor --tls-peers off, {TRUSTED_NETWORK}{}",
        if *is_every_interface { container_advice() } else { String::new() }
    )]
    OpenWithoutTls {
        addresses: String,
        is_every_interface: bool,
    },
    #[error(
        "the cluster has no users, so other machines could read and change all data at {addresses}: require client \
         certificates (--tls-ca, and --tls-client-certificates required) or set --access, at least until `kvctl auth \
         setup` has run, {TRUSTED_NETWORK}"
    )]
    OpenWithoutLogin { addresses: String },
    #[error(
        "--tls-crl lists certificates that an authority has revoked: name the authority with --tls-ca, too"
    )]
    ListWithoutAuthority,
    #[error(
        "--tls-ca would check no certificate, because no port uses TLS: write an address of --http without http://, or \
         remove --tls-ca"
    )]
    UnusedAuthority,
    #[error("{flag} {address} is not an address that others can connect to: write HOST:PORT with both")]
    UnreachableAdvertise { flag: &'static str, address: HostPort },
}
