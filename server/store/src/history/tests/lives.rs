//! Random runs with crashes at any point: every key must have the right record at every retained revision.

use fastrand::Rng;
use raftkv_log::disk::UnsyncedSectors;

use super::world::World;
use crate::StoreError;

const POLICIES: [UnsyncedSectors; 4] = [
    UnsyncedSectors::Lost,
    UnsyncedSectors::Kept,
    UnsyncedSectors::Torn,
    UnsyncedSectors::Mixed,
];

/// Restarts the process, with a crash during the start in half of the cases, and checks the result.
fn restart(world: &mut World) {
    world.disk.heal();
    world.crash();
    for _ in 0..world.rng.usize(..3) {
        world.disk.crash_after(world.rng.u64(..20));
        if let Err(error) = world.start() {
            assert!(matches!(error, StoreError::Io { .. }), "{error}");
        }
        world.disk.heal();
        world.crash();
    }
    world.start().unwrap();
    world.check_all().unwrap();
}

fn live_and_crash(seed: u64) {
    let mut world = World::new(seed);
    let policy = POLICIES[world.rng.usize(..4)];
    world.disk.set_unsynced(policy);
    world.start().unwrap();
    for _ in 0..5 {
        if world.rng.bool() {
            world.disk.crash_after(world.rng.u64(..300));
        }
        let steps = world.rng.usize(..60);
        match world.live(steps) {
            Ok(()) => {
                world.disk.heal();
                world.check_all().unwrap();
            }
            Err(error) => assert!(world.disk.has_crashed(), "seed {seed}: {error}"),
        }
        restart(&mut world);
    }
}

#[test]
fn every_key_at_every_kept_revision_is_what_it_was() {
    for seed in 0..150 {
        live_and_crash(seed);
    }
}

/// Crashes at each operation of one long run, with each disk policy and both kinds of crash.
#[test]
fn a_crash_at_any_operation_is_recoverable() {
    let life = |point: Option<u64>, policy, seed: u64| {
        let mut world = World::new(91);
        world.disk.set_unsynced(policy);
        if let Some(point) = point {
            world.disk.crash_after(point);
        }
        let lived = world.start().and_then(|()| world.live(80));
        assert_eq!(lived.is_err(), world.disk.has_crashed());
        let operations = world.disk.operations();
        world.rng = Rng::with_seed(seed);
        restart(&mut world);
        operations
    };
    let operations = life(None, UnsyncedSectors::Mixed, 0);
    assert!(operations > 150, "{operations}");
    for point in 0..operations {
        for (seed, policy) in POLICIES.into_iter().enumerate() {
            life(Some(point), policy, point * 8 + seed as u64);
        }
    }
}

/// Crashes at each operation of a start that deletes files.
#[test]
fn a_crash_at_any_operation_of_a_start_is_recoverable() {
    // Returns whether the crash point is after the start's last operation.
    let start = |seed: u64, point: u64| {
        let mut world = World::new(seed);
        world.start().unwrap();
        world.live(80).unwrap();
        world.crash();
        world.disk.crash_after(point);
        let is_lagging = world.start().is_ok();
        restart(&mut world);
        is_lagging
    };
    for seed in 0..20 {
        let points = (0..).take_while(|point| !start(seed, *point)).count();
        assert!(points > 0);
    }
}

#[test]
#[ignore = "takes minutes"]
fn many_lives() {
    for seed in 1000..4000 {
        live_and_crash(seed);
    }
}

/// R37: after a failed write nothing more is written, and flushed data still exists.
#[test]
fn a_failing_disk_stops_history_and_loses_nothing_flushed() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        world.start().unwrap();
        world.live(20).unwrap();
        let after = world.rng.u64(..6);
        match world.rng.bool() {
            true => world.disk.fail_write_after(after),
            false => world.disk.fail_sync_after(after),
        }
        if world.live(100).is_err() {
            world.disk.heal();
            assert!(matches!(
                world.history().write_pending(),
                Err(StoreError::Stopped)
            ));
            assert!(matches!(
                world.history().trim(raftkv_protocol::Revision(u64::MAX)),
                Err(StoreError::Stopped)
            ));
            // A failed sync can discard data in the page cache.
            let seen = world.check_all();
            assert!(
                matches!(seen, Ok(()) | Err(StoreError::Damaged { .. })),
                "{seen:?}"
            );
        }
        restart(&mut world);
    }
}

/// Damaged data is rejected at startup or when it is read; reads never return wrong data.
fn rot_is_refused(seed: u64) -> bool {
    let mut world = World::new(seed);
    // Dropped before-images are never read, so damage in them would not be found.
    world.lacks_free_space = false;
    // More trims would leave few files that are read.
    world.trims_within_flushes = false;
    world.start().unwrap();
    world.live(80).unwrap();
    for _ in 0..3 {
        world.flush_memtable().unwrap();
    }
    world.crash();
    let mut rng = Rng::with_seed(seed);
    let Some(place) = world.disk.flip_durable_bit(&mut rng) else {
        return false;
    };
    let refused = world.start().and_then(|()| world.check_all());
    match &refused {
        // The damaged file belongs to a replayed memtable, or the damaged before-image was never read.
        Ok(()) => {}
        Err(StoreError::Damaged { .. } | StoreError::NewerFormat { .. }) => {}
        Err(error) => panic!("{place}: {error}"),
    }
    refused.is_err()
}

#[test]
fn rot_is_refused_or_harmless() {
    let refused = (0..150).filter(|seed| rot_is_refused(*seed)).count();
    assert!(refused > 60, "{refused}");
}
