//! Simulation of whole clusters on the deterministic core.

pub mod simulation;
