//! The etcd v3 protocol, which the server offers and `kvctl migrate` uses.
//!
//! - [`messages`]: requests and responses, each defined once for protobuf and for [`Json`].
//! - [`Frames`] and [`Status`]: the parts that gRPC adds to HTTP/2.
//! - [`Documents`]: the requests in the body of a gateway call.
//! - [`Decoded`]: the request of a client, decoded within limits.
//! - [`Channel`]: a client without retries or load balancing.
#![forbid(unsafe_code)]

mod channel;
mod documents;
mod frames;
mod json;
mod layout;
pub mod messages;
mod request;
mod status;

pub use channel::{Channel, Streaming};
pub use documents::Documents;
pub use frames::{CONTENT_TYPE, Frames, Payload, write_frame, write_payload};
pub use json::Json;
pub use layout::{Field, Layout};
pub use request::{Decoded, MAX_LIST_ELEMENTS};
pub use status::{COMPACTED, Code, Status};

/// The version of etcd whose API is served. Clients parse it, so it has only digits and two dots.
pub const VERSION: &str = "3.6.14";

/// A message with both encodings.
pub trait Message: prost::Message + Json + Default + 'static {}

impl<M: prost::Message + Json + Default + 'static> Message for M {}
