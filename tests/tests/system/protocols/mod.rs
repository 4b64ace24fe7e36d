//! The native protocol, and its agreement with the other interfaces.

mod connections;
mod every_interface;
pub(crate) mod native_input;
