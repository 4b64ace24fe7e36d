//! The interface that versions up to 0.5 have released, as an adapter around the replica. It keeps working, but gains no
//! features, and neither the server nor the simulator uses it.

#![allow(deprecated)]

#[cfg(any(test, feature = "simulation"))]
pub mod access;
mod events;
mod node;

pub use events::{Effect, Event};
pub use node::Node;
