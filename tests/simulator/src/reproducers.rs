//! The table `tests/planted/bugs.txt`: each planted bug, the invariant that it must break, and its reproducers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::mutants;
use super::profile::{Profile, in_tests};
use super::run::{Options, Outcome, run};
use super::sweep::{self, Sweep};

/// A profile gets this multiple of the seeds that it may need on average. By chance, it then misses its bug at most once in 20,000 times.
const MARGIN: u64 = 10;

/// One line of the table.
pub struct Row {
    /// Name of the planted bug.
    pub bug: &'static str,
    /// The invariant or rule that it breaks.
    pub invariant: String,
    /// The way to show that.
    pub reproducer: Reproducer,
    /// Name of the profile, sweep or test.
    pub name: String,
    /// Words that the report of the violation must contain.
    words: String,
}

/// A way to make a planted bug break its invariant.
pub enum Reproducer {
    /// Seeds of a profile.
    Profile(Box<Profile>),
    /// A crash at some boundary of a scenario.
    Sweep(Box<Sweep>),
    /// A test of Raft or the core, or a scenario, which `tests/planted/run` runs.
    Test,
}

/// Returns the path of the table.
#[must_use]
pub fn table() -> PathBuf {
    in_tests("planted/bugs.txt")
}

/// Reads a table.
///
/// # Errors
/// Names the line that is wrong.
pub fn read(path: &Path) -> Result<Vec<Row>, String> {
    let profiles = Profile::all()?;
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = text.lines().zip(1..);
    lines
        .filter(|(line, _)| {
            !line.trim().is_empty() && !line.starts_with('#') && mutants::described_by(line).is_none()
        })
        .map(|(line, number)| {
            Row::parse(line, &profiles).map_err(|error| format!("{}:{number}: {error}", path.display()))
        })
        .collect()
}

impl Row {
    /// Parses a line of the table.
    ///
    /// # Errors
    /// If it lacks a column, or names something that does not exist.
    pub fn parse(line: &str, profiles: &BTreeMap<String, Profile>) -> Result<Row, String> {
        let columns = Vec::from_iter(line.split_whitespace());
        let [bug, invariant, kind, name, words @ ..] = columns.as_slice() else {
            return Err("expected BUG INVARIANT KIND NAME".to_owned());
        };
        let reproducer = match *kind {
            "profile" => profiles
                .get(*name)
                .cloned()
                .map(Box::new)
                .map(Reproducer::Profile),
            "sweep" => sweep::named(name).map(Box::new).map(Reproducer::Sweep),
            "raft" | "log" | "store" | "replica" | "node" | "script" => Some(Reproducer::Test),
            _ => {
                return Err(format!(
                    "the kind {kind} is not profile, sweep, raft, log, store, replica, node or script"
                ));
            }
        };
        Ok(Row {
            bug: mutants::named(bug)?,
            invariant: (*invariant).to_owned(),
            reproducer: reproducer.ok_or(format!("there is no {kind} {name}"))?,
            name: (*name).to_owned(),
            words: words.join(" "),
        })
    }

    /// Runs a profile or sweep until the bug breaks its invariant, and repeats that run without the bug. Returns
    /// the seed or the point of the crash.
    ///
    /// # Errors
    /// If the bug survives, or the run also fails without it.
    pub fn reproduce(&self, first_seed: u64) -> Result<String, String> {
        let planted = || Options::with(Some(self.bug));
        let (place, control) = match &self.reproducer {
            Reproducer::Profile(profile) => {
                let max_seeds = MARGIN * profile.one_in();
                let mut seeds = first_seed..first_seed + max_seeds;
                let seed = seeds.find(|seed| self.is_shown_by(&profile.run(*seed, planted())));
                let seed = seed.ok_or(format!("survives {max_seeds} seeds from {first_seed}"))?;
                (format!("seed {seed}"), profile.run(seed, Options::default()))
            }
            Reproducer::Sweep(sweep) => {
                let mut crashes = sweep.crashes(Some(self.bug)).map_err(|failure| failure.what)?;
                let crash = crashes.find(|crash| self.is_shown_by(&run(crash, planted())));
                let crash = crash.ok_or("survives all crashes")?;
                let point = crash.plan.crash_point.expect("each scenario of a sweep has one");
                (format!("{:?}", point.at), run(&crash, Options::default()))
            }
            Reproducer::Test => return Err("is a test, which the simulator cannot run".to_owned()),
        };
        match control.violations.first() {
            Some(violation) => Err(format!("{place} also fails without the bug: {violation}")),
            None => Ok(place),
        }
    }

    /// Returns the number of these seeds in which a profile shows the bug, and counts the other broken invariants.
    #[must_use]
    pub fn count(&self, profile: &Profile, seeds: Range<u64>) -> (u64, BTreeMap<&'static str, u64>) {
        let (mut shown, mut others) = (0, BTreeMap::new());
        for outcome in seeds.map(|seed| profile.run(seed, Options::with(Some(self.bug)))) {
            if self.is_shown_by(&outcome) {
                shown += 1;
            } else if let Some(invariant) = outcome.broken() {
                *others.entry(invariant).or_default() += 1;
            }
        }
        (shown, others)
    }

    fn is_shown_by(&self, outcome: &Outcome) -> bool {
        let mut violations = outcome.violations.iter();
        violations.any(|found| found.invariant == self.invariant && found.what.contains(&self.words))
    }
}
