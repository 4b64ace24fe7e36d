//! Scripts with random moves, for faults that no schedule has, because it keeps a majority of one cluster alive, or that it
//! meets too rarely. They have their own checks. A client writes to every leader.
//!
//! ```text
//! losses.rs       Can nodes that lose their disks found a second cluster?
//! directories.rs  Can a copy of a directory pass for a move, or the reverse?
//! former_machines.rs  Can a machine that was left behind win?
//! neighbours.rs   Does a quorum serve beside other clusters, test restores and a rolled-back copy?
//! renewals.rs      Does a lease outlive a renewal that no disk has?
//! script.rs       a fixed order of moves, for a profile
//! site.rs         the flags of the machines, their client and their operator
//! checks.rs       the invariants of the first four
//! ```

mod checks;
mod directories;
mod former_machines;
mod losses;
mod neighbours;
mod renewals;
mod script;
mod site;

use serde::Deserialize;

use self::script::FixedMoves;
use self::site::{Flags, Site};
use super::observer::Violation;
use super::queue::Micros;
use super::random::{Stream, stream};
use super::run::{Options, Outcome, Statistics, guarded};

const SECOND: Micros = 1_000_000;

/// The events of a run.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Story {
    Losses,
    Directories,
    FormerMachines,
    Neighbours,
    Renewals,
    Script(FixedMoves),
}

/// Runs the story of a seed.
#[must_use]
pub fn run_story_of(seed: u64, options: Options) -> Outcome {
    let story = match seed % 8 {
        0 | 4 => Story::Losses,
        1 => Story::Directories,
        3 | 7 => Story::FormerMachines,
        2 | 6 => Story::Renewals,
        _ => Story::Neighbours,
    };
    run_story(&story, seed, options)
}

pub(super) fn run_story(story: &Story, seed: u64, options: Options) -> Outcome {
    let mut rng = stream(seed, Stream::Founding, 0);
    // Only five nodes can have two founders beside a majority of others.
    let size = rng.usize(2..=6).min(5);
    let flags = match rng.u8(..5) {
        0 | 1 => Flags::Manual(rng.usize(1..=size.div_ceil(2))),
        2 | 3 => Flags::Kubeadm,
        _ => Flags::Chart(rng.usize(1..=size)),
    };
    let few = [1, 3, 3, 3, 5][rng.usize(..5)];
    let (flags, size) = match story {
        Story::Losses => (flags, size),
        Story::Directories => (Flags::Manual(3), 3),
        Story::FormerMachines => (Flags::Manual(few.max(3)), few.max(3)),
        Story::Neighbours => (Flags::Manual(1), neighbours::MACHINES),
        Story::Renewals => (Flags::Manual(few), few),
        Story::Script(script) => (Flags::Manual(script.founders), script.nodes),
    };
    let mut site = Site::new(flags, size, rng.fork(), options.trace);
    let (panic, marks) = guarded(options.mutant, || match story {
        Story::Losses => losses::story(&mut site, &mut rng),
        Story::Directories => directories::story(&mut site, &mut rng),
        Story::FormerMachines => former_machines::story(&mut site, &mut rng),
        Story::Neighbours => neighbours::story(&mut site, &mut rng),
        Story::Renewals => renewals::story(&mut site, &mut rng),
        Story::Script(script) => script.play(&mut site, &mut rng),
    });
    let panic = panic.map(|what| Violation {
        invariant: "panic",
        at_us: site.now(),
        node: None,
        what,
    });
    Outcome {
        trace_hash: site.cluster.trace().hash(),
        violations: site.checks.violation.take().into_iter().chain(panic).collect(),
        marks,
        statistics: Statistics {
            simulated_us: site.now(),
            ..Statistics::default()
        },
        swept_disk_calls: Vec::new(),
    }
}
