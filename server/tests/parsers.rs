//! The fuzz targets of `tests/fuzz`, with seeded mutations of valid inputs.

#[path = "../../tests/fuzz/src/targets.rs"]
mod targets;

use fastrand::Rng;
use raftkv_log::disk::RealDisk;
use raftkv_store::base::{BaseConfig, LsmBase};

/// Provides an empty store for a backup.
fn with_store(restore: impl FnOnce(LsmBase, RealDisk)) {
    let directory = tempfile::tempdir().expect("a directory");
    let disk = RealDisk::open(directory.path()).expect("an empty directory");
    restore(
        LsmBase::open(&directory.path().join("base"), &BaseConfig::default()).expect("a store"),
        disk,
    );
}

fn mutate(input: &mut Vec<u8>, rng: &mut Rng) {
    let from = rng.usize(..input.len());
    let part = from..input.len().min(from + rng.usize(1..16));
    match rng.u8(..6) {
        0 => input[from] = rng.u8(..),
        1 => input[part].fill(if rng.bool() { 0 } else { 0xff }),
        2 => drop(input.splice(part, [rng.u8(..)])),
        3 => drop(input.splice(from..from, input[part].to_vec())),
        _ => input[from] ^= 1 << rng.u8(..8),
    }
}

fn check(name: &str, cases: u64) {
    let target = targets::named(name);
    assert!((target.check)(&target.seeds[0]), "the seed is valid");
    let accepted = (0..cases).filter(|case| {
        let mut rng = Rng::with_seed(*case);
        let mut input = rng.choice(&target.seeds).expect("seeds").clone();
        (0..rng.u8(1..4)).for_each(|_| mutate(&mut input, &mut rng));
        let outcome = std::panic::catch_unwind(|| (target.check)(&input));
        outcome.unwrap_or_else(|_| panic!("{name}, case {case}: {}", input.escape_ascii()))
    });
    assert!(
        (1..cases).contains(&(accepted.count() as u64)),
        "{name}: both outcomes occur"
    );
}

#[test]
fn mutated_messages_keep_the_properties_of_their_parsers() {
    for name in ["native", "grpc", "gateway", "authority", "access"] {
        check(name, 3000);
    }
}

#[test]
fn mutated_files_of_etcd_are_read_or_refused() {
    for name in ["etcd-database", "etcd-log"] {
        check(name, 500);
    }
}

#[test]
fn a_mutated_backup_is_restored_or_refused() {
    check("backup", 100);
}
