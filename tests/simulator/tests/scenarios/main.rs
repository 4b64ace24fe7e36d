//! Scenarios of whole nodes. Each is a script for the simulated world (`world/scripted/`).

#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic like the tests")]

mod archiving;
mod backlog;
mod backups;
mod bootstrapping;
mod claims;
mod cluster;
mod cluster_version;
mod consistency;
mod divergence;
mod flushes;
mod forced;
mod founding;
mod histories;
mod joining;
mod local_watches;
mod login_key;
mod members;
mod memory;
mod mode;
mod past_by_age;
mod ranges;
mod reachability;
mod read_round_trips;
mod reads;
mod rejoins;
mod released;
mod relief;
mod renewals;
mod reservations;
mod restoring;
mod scrub;
mod several_keys;
mod sites;
mod snapshots;
mod space;
mod standing;
mod starting;
mod sweeps;
mod tenure;
mod ticks;
mod ttl;
mod txn_ranges;
mod write_round_trips;
mod writes;
