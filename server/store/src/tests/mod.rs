//! Tests of the store as a whole.

mod authors;
mod commands;
mod costs;
pub(super) mod damage;
mod deadlines;
mod empty;
mod given_up;
mod history_costs;
mod history_pages;
mod interrupted;
mod large_values;
mod leases;
mod memory;
mod model;
mod once;
mod pages;
mod pieces;
mod quotas;
mod ranges;
mod replaced;
mod replay;
pub(super) mod rig;
mod rules;
mod sizes;
mod sweeps;
mod trimmed;
mod values;
