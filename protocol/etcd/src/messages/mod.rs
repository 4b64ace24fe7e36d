//! Requests and responses. Names and numbers are those of etcd's API. Fields that raftkv neither reads nor
//! sets are left out; decoders skip them.

#[macro_use]
mod define;
mod auth;
mod cluster;
mod concurrency;
mod kv;
mod lease;
mod members;
mod watch;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use kv::*;
pub use lease::*;
pub use members::*;
pub use watch::*;

messages! {
    /// The answering node and its position in history.
    ResponseHeader {
        uint64 cluster_id = 1;
        uint64 member_id = 2;
        int64 revision = 3;
        uint64 raft_term = 4;
    }
    /// Any request without fields.
    Empty {}
    /// Any response that has only a header.
    Done {
        ResponseHeader header = 1;
    }
}
