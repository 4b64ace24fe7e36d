//! Connections: what all listeners share, and the outgoing connections of this node, to its peers and to the
//! leader to forward requests.
//!
//! Nodes exchange messages that are sent to an address and may be lost, duplicated or late. Each direction
//! has its own connection: a node sends on the one it opened, and reads from the one the other node opened.
//! If the other side's process ends an established connection, in either direction, the node receives
//! `Input::PeerReset`: so a killed leader is noticed long before the
//! election timeout. A connection closed by this side, or lost in a silent network, causes no such event.
//!
//! The transport never sends a message twice, and keeps none for a peer that can not be reached.
//!
//! No connection stays with another node than the intended one. The next attempt resolves the name again, and
//! prefers its other addresses.
//!
//! ```text
//! All connections                               Outgoing connections
//! socket.rs        reads and writes             dial.rs            connects to an address
//! handshake.rs     first frames, both sides     peer_link.rs       messages to a node
//! tls.rs           certificates                 peer_queue.rs      its unsent messages
//! node_context.rs  what the handshake contains  forward_link.rs    requests to the leader
//! open_files.rs    budget of connections        backoff.rs         delays between attempts
//! credentials.rs   identity of a client         inquiry.rs         certificates of members
//! plain_http.rs    answer to misdirected HTTP   survey.rs          status of other members
//! port_tls.rs      the certificates of each port
//! self_signed.rs   those of etcd's --auto-tls
//! connection_limit.rs  the shares of clients in the connections of a port
//! arrival.rs       whether a connection has reached the intended node
//! last_time.rs     the interval between two warnings or inquiries
//! links.rs         when an outgoing link ends
//! liveness.rs      whether the machine of a client has vanished
//! probes.rs        whether silent members run
//! login_survey.rs  whether members let logins expire, or need users
//! top_survey.rs    the load of the other members
//! exposure.rs      whether the node may listen at its addresses
//! tunnels.rs       native connections that arrive at the HTTP port
//! ```

mod arrival;
mod backoff;
mod connection_limit;
mod credentials;
mod dial;
mod exposure;
mod forward_link;
pub(crate) mod handshake;
mod inquiry;
mod last_time;
mod links;
pub(crate) mod liveness;
mod login_survey;
mod node_context;
pub(crate) mod open_files;
mod peer_link;
mod peer_queue;
mod plain_http;
mod port_tls;
mod probes;
mod self_signed;
pub(crate) mod socket;
pub(crate) mod survey;
mod tls;
mod top_survey;
mod tunnels;

pub(crate) use arrival::receiver;
pub(crate) use connection_limit::{Claim, ConnectionLimit, Place, RESERVED, SPARED, Slot, Usage};
pub(crate) use credentials::credentials;
pub(crate) use dial::Dialer;
pub(crate) use exposure::{Authentication, Exposure, Protection, Reachable};
pub(crate) use forward_link::{Forward, ForwardLinks};
pub(crate) use inquiry::inquire;
pub(crate) use login_survey::{members_that_need_users, survey_login_expiry};
pub(crate) use node_context::{Identity, NodeContext};
pub(crate) use open_files::{FileBudget, FilePermit};
pub(crate) use peer_link::PeerLinks;
pub(crate) use plain_http::bad_request;
pub(crate) use port_tls::PortTls;
pub(crate) use probes::Probes;
pub(crate) use tls::{LOOK_INTERVAL, Tls, Trust};
pub(crate) use top_survey::top_of_others;
pub(crate) use tunnels::{TUNNEL_PROTOCOL, Tunnel, Tunnels, is_tunnel};
