//! Simulation of whole clusters on the deterministic core, and the checker for recorded histories.

pub mod linearizability;
pub mod simulation;
