//! The CPU time that the nodes spend on a call.
//!
//! Other programs and the nodes' own background work only add to that time, so a sample is the least of several repeats.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use crate::harness::Deadline;

/// Number of consecutive calls of one kind in a sample.
pub(super) const REPEATS: u64 = 20;

/// Time for which a reading waits for all threads to sleep. A repeat beside longer work does not count anyway.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// Nanoseconds that each thread has run, by its id.
pub(super) type Reading = BTreeMap<u32, u64>;

/// Takes samples of each kind of call.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The files `stat` and `schedstat` of each thread. Opening them again would cost more than most calls.
    threads: BTreeMap<u32, [File; 2]>,
    /// Number of times that samples were asked for.
    round: u64,
    kinds: BTreeMap<&'static str, Repeats>,
    complete: Vec<(&'static str, Duration)>,
}

#[derive(Debug, Default)]
struct Repeats {
    /// The round in which the last sample began.
    round: u64,
    times: Vec<Duration>,
}

impl Meter {
    /// Asks for a sample of each kind, from its next calls.
    pub(super) fn begin_samples(&mut self) {
        self.round += 1;
    }

    /// Drops all samples, complete or not.
    pub(super) fn forget_samples(&mut self) {
        self.kinds.clear();
        self.complete.clear();
    }

    /// Returns the samples that were completed since the last call.
    pub(super) fn take_samples(&mut self) -> Vec<(&'static str, Duration)> {
        std::mem::take(&mut self.complete)
    }

    /// Returns whether a sample waits for calls of this kind.
    pub(super) fn needs(&self, kind: &str) -> bool {
        let (round, begun) = self
            .kinds
            .get(kind)
            .map_or((0, 0), |repeats| (repeats.round, repeats.times.len()));
        round < self.round || begun > 0
    }

    /// Reads the clocks before a call, if a sample needs it.
    pub(super) fn before(&mut self, kind: &'static str, processes: &[u32]) -> Option<Reading> {
        if !self.needs(kind) {
            return None;
        }
        let repeats = self.kinds.entry(kind).or_default();
        if repeats.times.is_empty() {
            repeats.round = self.round;
        }
        Some(self.read(processes))
    }

    /// Counts a call that has succeeded.
    pub(super) fn after(&mut self, kind: &'static str, processes: &[u32], before: &Reading) {
        let after = self.read(processes);
        let since = |(thread, now): (&u32, &u64)| now.saturating_sub(*before.get(thread).unwrap_or(&0));
        let times = &mut self.kinds.entry(kind).or_default().times;
        times.push(Duration::from_nanos(after.iter().map(since).sum()));
        if times.len() as u64 == REPEATS {
            self.complete.extend(times.drain(..).min().map(|min| (kind, min)));
        }
    }

    /// The kernel updates the clock of a thread when it stops running, so this waits until all threads sleep.
    fn read(&mut self, processes: &[u32]) -> Reading {
        self.follow_threads(processes);
        let deadline = Deadline::after(MAX_WAIT);
        let runs = |[stat, _]: &[File; 2]| text_of(stat).is_some_and(|stat| stat.contains(") R "));
        while self.threads.values().any(runs) && !deadline.has_passed() {
            std::thread::sleep(Duration::from_micros(50));
        }
        let clock = |(thread, [_, schedstat]): (&u32, &[File; 2])| {
            Some((*thread, text_of(schedstat)?.split(' ').next()?.parse().ok()?))
        };
        let reading: Reading = self.threads.iter().filter_map(clock).collect();
        assert!(
            reading.values().any(|time| *time > 0),
            "this kernel has no clocks of threads"
        );
        reading
    }

    fn follow_threads(&mut self, processes: &[u32]) {
        let mut known = std::mem::take(&mut self.threads);
        let folders = processes
            .iter()
            .flat_map(|process| fs::read_dir(format!("/proc/{process}/task")));
        for entry in folders.flatten().flatten() {
            let thread = entry
                .file_name()
                .to_string_lossy()
                .parse()
                .expect("the id of a thread");
            let file = |name: &str| File::open(entry.path().join(name)).ok();
            let open = || Some([file("stat")?, file("schedstat")?]);
            if let Some(files) = known.remove(&thread).or_else(open) {
                self.threads.insert(thread, files);
            }
        }
    }
}

/// The beginning of a file in `/proc`; `None` if its thread has ended.
fn text_of(file: &File) -> Option<String> {
    let mut bytes = [0; 64];
    let length = file.read_at(&mut bytes, 0).ok()?;
    Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
}
