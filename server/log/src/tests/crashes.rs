//! Random runs of a log on a disk that can crash at any operation. All synced writes survive, and of the
//! unsynced ones a prefix of whole batches, but nothing else.

use std::ops::ControlFlow;

use fastrand::Rng;
use raftkv_raft::Write;

use super::model::*;
use crate::disk::{SimulatedDisk, UnsyncedSectors};
use crate::{Log, LogError, Recovered};

const POLICIES: [UnsyncedSectors; 5] = [
    UnsyncedSectors::Lost,
    UnsyncedSectors::Kept,
    UnsyncedSectors::Torn,
    UnsyncedSectors::Destroyed,
    UnsyncedSectors::Mixed,
];

/// A log during a run, with the states that a crash may leave.
pub(super) struct Story {
    pub(super) disk: SimulatedDisk,
    rng: Rng,
    log: Option<Log<SimulatedDisk>>,
    model: Model,
    /// Permitted results of recovery: the state of the last sync, and after each later batch. `None`: no log.
    allowed: Vec<Option<Model>>,
}

impl Story {
    pub(super) fn new(seed: u64) -> Story {
        let mut rng = Rng::with_seed(seed);
        let disk = SimulatedDisk::new(rng.u64(..));
        disk.set_unsynced(POLICIES[rng.usize(..POLICIES.len())]);
        Story {
            disk,
            rng,
            log: None,
            model: Model::new(),
            allowed: vec![None],
        }
    }

    fn create(&mut self) -> Result<(), LogError> {
        self.model = Model::new();
        self.allowed = vec![None, Some(self.model.clone())];
        let log = Log::create(self.disk.clone(), config(), OWNER, &bootstrap(), hard_state(1, 1))?;
        self.allowed = vec![Some(self.model.clone())];
        self.log = Some(log);
        Ok(())
    }

    /// Runs one process, up to `steps` calls or to the first error.
    pub(super) fn live(&mut self, steps: usize) -> Result<(), LogError> {
        if self.log.is_none() {
            self.create()?;
        }
        for _ in 0..steps {
            match self.rng.u8(..10) {
                0..=4 => self.append()?,
                5 | 6 => self.sync()?,
                7 => {
                    self.log().mark()?;
                    self.allowed = vec![Some(self.model.clone())];
                }
                8 => self.compact()?,
                _ => {
                    self.log()
                        .spare_pool()
                        .prepare(&mut || ControlFlow::Continue(()))?;
                }
            }
        }
        Ok(())
    }

    fn log(&mut self) -> &mut Log<SimulatedDisk> {
        self.log.as_mut().unwrap()
    }

    fn append(&mut self) -> Result<(), LogError> {
        let writes: Vec<Write> = (0..self.rng.usize(1..4)).map(|_| self.random_write()).collect();
        self.allowed.push(Some(self.model.clone()));
        self.log().append(&writes)?;
        // Reads work before the sync.
        let log = self.log.as_ref().unwrap();
        assert!(is_suffix(&read_all(log)?, log.base(), &self.model));
        Ok(())
    }

    fn random_write(&mut self) -> Write {
        let (commit, last) = (self.model.hard_state.commit.get(), self.model.last().index.get());
        let payload_bytes = [0, 30, 300, 1500, 5000][self.rng.usize(..5)];
        match self.rng.u8(..8) {
            0 if last > commit => {
                let from = self.rng.u64(commit + 1..=last);
                self.model.conflict(from)
            }
            1 => {
                let term = self.model.hard_state.term.0 + 1;
                self.model.write(hard_state(term, commit), None, Vec::new())
            }
            2 => {
                let mut hard_state = self.model.hard_state;
                hard_state.commit = index(self.rng.u64(commit..=last));
                self.model.write(hard_state, None, Vec::new())
            }
            3 => {
                let term = self.model.hard_state.term.0;
                let entry = configuration(id(term, last + 1));
                self.model.write(self.model.hard_state, None, vec![entry])
            }
            _ => {
                let count = self.rng.u64(1..4);
                self.model.commands(count, payload_bytes)
            }
        }
    }

    fn sync(&mut self) -> Result<(), LogError> {
        self.log().sync()?;
        self.allowed = vec![Some(self.model.clone())];
        Ok(())
    }

    fn compact(&mut self) -> Result<(), LogError> {
        // Compacted entries must not return: the caller first syncs its snapshot and everything it depends
        // on.
        self.sync()?;
        let commit = self.model.hard_state.commit.get();
        let keep_from = index(self.rng.u64(1..=commit + 1));
        self.log().compact(keep_from)
    }

    /// Ends the process by one of the two kinds of crash, and drops all its handles.
    pub(super) fn crash(&mut self) {
        self.log = None;
        if self.rng.bool() {
            self.disk.process_crashed();
        } else {
            self.disk.power_lost();
        }
    }

    /// Recovers the log and checks the result; half of the attempts crash on the way.
    pub(super) fn recover(&mut self) {
        for _ in 0..self.rng.usize(..3) {
            self.disk.crash_after(self.rng.u64(..40));
            let opened = Log::open(self.disk.clone(), config(), NODE);
            if let Err(error) = opened {
                assert!(matches!(error, LogError::Io { .. }), "{error}");
            }
            self.disk.heal();
            self.crash();
        }
        let found = Log::open(self.disk.clone(), config(), NODE).unwrap();
        self.check(found.as_ref());
        // P05: the result of recovery is durable.
        let platter = SimulatedDisk::with_image(1, self.disk.durable_image());
        let again = Log::open(platter, config(), NODE).unwrap();
        self.check(again.as_ref());
        self.log = found.map(|recovered| recovered.log);
    }

    /// Makes the recovered state the only permitted one.
    fn check(&mut self, found: Option<&Recovered<SimulatedDisk>>) {
        let fits = |allowed: &Option<Model>| match (allowed, found) {
            (None, None) => true,
            (Some(model), Some(found)) => is(found, model),
            (None, Some(_)) | (Some(_), None) => false,
        };
        let Some(state) = self.allowed.iter().rev().find(|allowed| fits(allowed)) else {
            panic!(
                "found {:?}, allowed are {:?}",
                found.map(|found| (found.last, found.hard_state, found.base)),
                self.allowed
                    .iter()
                    .map(|model| model.as_ref().map(|model| (model.last(), model.hard_state)))
                    .collect::<Vec<_>>()
            );
        };
        if let Some(model) = state {
            let next_write = self.model.next_write;
            self.model = Model {
                next_write,
                ..model.clone()
            };
        }
        self.allowed = vec![state.clone()];
    }
}

/// Is this the state that recovery returned?
fn is(found: &Recovered<SimulatedDisk>, model: &Model) -> bool {
    if found.last != model.last() || found.hard_state != model.hard_state {
        return false;
    }
    let base = found.base.index.get() as usize;
    is_suffix(&entries(&found.log), found.base, model) && found.term_runs == term_runs(&model.entries[base..])
}

/// Runs, crashes and recoveries of one seed.
pub(super) fn live_and_crash(seed: u64) {
    let mut story = Story::new(seed);
    for _ in 0..6 {
        if story.rng.bool() {
            let point = story.rng.u64(..80);
            story.disk.crash_after(point);
        }
        let steps = story.rng.usize(..30);
        if let Err(error) = story.live(steps) {
            assert!(story.disk.has_crashed(), "seed {seed}: {error}");
        }
        story.disk.heal();
        story.crash();
        story.recover();
    }
}

#[test]
fn p01_p02_p05_d03_random_lives_keep_what_was_synced_and_nothing_else() {
    for seed in 0..2000 {
        live_and_crash(seed);
    }
}

/// A power failure during a write destroys the whole physical block, but it never contains synced entries or
/// votes.
#[test]
fn a_destroyed_block_holds_nothing_that_was_synced() {
    for seed in 0..20 {
        let disk = SimulatedDisk::new(seed);
        disk.set_unsynced(UnsyncedSectors::Destroyed);
        let mut model = Model::new();
        let mut log = create(&disk);
        let mut synced = model.clone();
        for round in 0..12 {
            let write = match round % 3 {
                0 => model.write(hard_state(2 + round, 1), None, Vec::new()),
                _ => model.commands(1, 30),
            };
            log.append(&[write]).unwrap();
            if round == 11 {
                break;
            }
            log.sync().unwrap();
            synced = model.clone();
        }
        drop(log);
        disk.power_lost();
        // The second start finds copies of the last batches, and fails while it copies them again.
        for life in 0..3 {
            disk.crash_after(10 + seed % 7 + life);
            let opened = Log::open(disk.clone(), config(), NODE);
            if let Ok(Some(mut found)) = opened {
                let _ = found.log.append(&[]).and_then(|()| found.log.mark());
            }
            disk.power_lost();
        }
        expect(&open(&disk), &synced);
    }
}

/// P01: a crash at each operation of a long run, with each policy and both kinds of crash.
#[test]
fn p01_a_crash_at_any_operation_is_recoverable() {
    let life = |point: Option<u64>, policy, seed: u64| {
        let mut story = Story::new(77);
        story.disk.set_unsynced(policy);
        if let Some(point) = point {
            story.disk.crash_after(point);
        }
        let lived = story.live(60);
        assert_eq!(lived.is_err(), story.disk.has_crashed());
        let operations = story.disk.operations();
        story.rng = Rng::with_seed(seed);
        story.disk.heal();
        story.crash();
        story.recover();
        operations
    };
    let operations = life(None, UnsyncedSectors::Mixed, 0);
    assert!(operations > 200, "{operations}");
    for point in 0..operations {
        for (seed, policy) in POLICIES.into_iter().enumerate() {
            life(Some(point), policy, point * 8 + seed as u64);
        }
    }
}

/// R37, R38: after any failure of the disk the log refuses all writes, and all synced ones survive.
#[test]
fn d01_d02_a_failing_disk_stops_the_log_and_loses_nothing_synced() {
    for seed in 0..1000 {
        let mut story = Story::new(seed);
        story.live(10).unwrap();
        let after = story.rng.u64(..12);
        match story.rng.u8(..3) {
            0 => story.disk.fail_write_after(after),
            1 => story.disk.fail_sync_after(after),
            _ => story.disk.limit_free_bytes(Some(story.rng.u64(..20_000))),
        }
        if story.live(60).is_err() {
            // Free space and a working disk come too late.
            story.disk.heal();
            story
                .disk
                .set_unsynced(POLICIES[story.rng.usize(..POLICIES.len())]);
            let log = story.log();
            let writable = log.sync().and_then(|()| log.mark().map(|_| ()));
            // A spare that could not be created is the only failure that the log survives.
            if writable.is_err() {
                assert!(matches!(log.append(&[]), Ok(())), "nothing is nothing");
                assert!(matches!(log.sync(), Err(LogError::Stopped)));
            } else {
                story.allowed = vec![Some(story.model.clone())];
            }
        }
        story.disk.heal();
        story.crash();
        story.recover();
    }
}
