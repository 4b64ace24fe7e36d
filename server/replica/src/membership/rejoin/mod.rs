//! The return of a member that has lost its log. It takes its former place under a new identity.
//!
//! ```text
//! loss.rs         what the node knows about its former files
//! request.rs      the node asks for its place
//! replacement.rs  the leader replaces the former member
//! ```

pub(crate) mod loss;
pub(super) mod replacement;
pub(super) mod request;
