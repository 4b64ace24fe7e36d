//! One test for each rule of the protocol that a single node can keep or break, named after the rule. Tests
//! of pure parts (terms along a log, quorums, progress) are next to their code.
//! `scripts` and `search` run whole groups.

mod elections;
mod follower_reads;
mod harness;
mod leases;
mod membership;
mod persistence;
mod reads;
mod replication;
mod scripts;
mod search;
mod snapshots;
mod tidy;
mod transfers;
