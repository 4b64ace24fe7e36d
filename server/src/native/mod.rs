//! The native port: one listener for peers, clients and forwarding nodes. The first frame identifies the
//! sender.
//!
//! - A protocol violation closes the connection. During the handshake it is also answered with a typed
//!   refusal. The reason is logged at debug level only, because anybody can send garbage.
//! - A client that speaks HTTP receives the address of the HTTP API.
//! - Memory is allocated for received data, never for a claimed length. Clients wait for room in the node's
//!   memory budget, nodes never.

mod accept;
mod client;
mod node_calls;
mod peer;
mod top;

pub(crate) use accept::{ListenerContext, accept};
