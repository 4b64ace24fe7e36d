//! Scenarios of whole nodes on a small deterministic harness. The large simulation is in the `tests` crate.

mod archiving;
mod backups;
mod bootstrapping;
mod claims;
mod cluster;
mod cluster_version;
mod consistency;
mod divergence;
mod flushes;
mod forced;
mod histories;
mod joining;
mod members;
mod past_by_age;
#[cfg(all(feature = "simulation", debug_assertions))]
mod planted;
mod ranges;
mod reads;
mod rejoins;
mod relief;
mod renewals;
mod reservations;
mod restoring;
mod scrub;
mod snapshots;
mod sources;
mod space;
mod starting;
mod sweeps;
mod tenure;
mod ticks;
mod translate;
mod ttl;
mod txn_ranges;
mod writes;
