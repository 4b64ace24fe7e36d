//! The native port: one listener for peers, clients and forwarding nodes. The first frame identifies the
//! sender.
//!
//! - A protocol violation closes the connection. During the handshake it is also answered with a typed
//!   refusal. The reason is logged at debug level only, because anybody can send garbage.
//! - A client that speaks HTTP receives the address of the HTTP API.
//! - Memory is allocated for received data, never for a claimed length. Clients wait for room in the node's
//!   memory budget, nodes never.
//! - Handshakes and clients are served on the threads that serve HTTP. Only peers move to the node thread.
//!
//! ```text
//! accept.rs    the listener and the handshake     requests.rs  reads and admits the requests of a client
//! peer.rs      the messages of another node       outbox.rs    its unsent answers
//! client.rs    the connection of a client         watches.rs   its watches
//! ```

mod accept;
mod client;
mod http_request;
mod outbox;
mod peer;
mod requests;
mod watches;

pub(crate) use accept::{ListenerContext, accept};
pub(crate) use peer::{PeerContext, serve_peers};
