//! The steps that scenarios share. A scenario file imports from here, and never from another scenario file.

mod cluster;
mod keys;
mod layout;
mod leases;
mod members;
mod observations;
mod recovery;
mod space;
mod users;

pub(crate) use cluster::*;
pub(crate) use keys::*;
pub(crate) use leases::*;
pub(crate) use members::*;
pub(crate) use observations::*;
pub(crate) use recovery::*;
pub(crate) use space::*;
pub(crate) use users::*;
