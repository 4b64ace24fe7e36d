//! Can nodes that lose their disks found a second cluster? (R102, I42)
//!
//! The main world keeps a majority of one cluster alive. This one has no such limit, and so checks less. A cluster grows
//! from its founders, with the flags of the manual, of kubeadm or of the chart. Then any of its nodes are wiped, killed
//! and cut off, while a client writes to every leader. The replicas are real; their logs are in memory.
//!
//! ```text
//! site.rs    machines, their flags, and the network
//! checks.rs  the invariant
//! ```

mod checks;
mod site;

use fastrand::Rng;

use self::site::{Flags, Site};
use super::observer::Violation;
use super::queue::Micros;
use super::random::{Stream, stream};
use super::run::{Options, Outcome, Statistics, guarded};

/// The planted bugs that only this world can find.
pub(super) const MUTANTS: [&str; 2] = [
    "founded_beside_known_members",
    "second_cluster_of_several_serves_on",
];

/// One of this many seeds has a run of this world.
const EVERY: u64 = 4;

const SECOND: Micros = 1_000_000;

/// Runs the world of a seed, if it has one.
#[must_use]
pub fn run_founding(seed: u64, options: Options) -> Option<Outcome> {
    if !seed.is_multiple_of(EVERY) || options.mutant.is_some_and(|name| !MUTANTS.contains(&name)) {
        return None;
    }
    let mut rng = stream(seed, Stream::Founding, 0);
    // Only five nodes can have two founders beside a majority of others.
    let size = rng.usize(2..=6).min(5);
    let flags = match rng.u8(..5) {
        0 | 1 => Flags::Manual(rng.usize(1..=size.div_ceil(2))),
        2 | 3 => Flags::Kubeadm,
        _ => Flags::Chart(rng.usize(1..=size)),
    };
    let mut site = Site::new(flags, size, rng.fork(), options.trace);
    let (panic, marks) = guarded(options.mutant, || story(&mut site, &mut rng));
    let panic = panic.map(|what| Violation {
        invariant: "panic",
        at_us: site.now,
        node: None,
        what,
    });
    Some(Outcome {
        trace_hash: site.trace.hash(),
        violations: site.checks.violation.into_iter().chain(panic).collect(),
        marks,
        statistics: Statistics {
            simulated_us: site.now,
            ..Statistics::default()
        },
        swept_disk_calls: Vec::new(),
    })
}

fn story(site: &mut Site, rng: &mut Rng) {
    site.grow();
    let all = 0..site.machines.len();
    for _ in 0..rng.usize(1..=6) {
        let struck: Vec<usize> = match rng.u8(..4) {
            0 => all.clone().collect(),
            1 => all.clone().filter(|_| rng.bool()).collect(),
            _ => (0..site.flags.founders()).collect(),
        };
        match rng.u8(..8) {
            0 => struck.iter().for_each(|slot| site.kill(*slot)),
            1 | 2 => site.cut_off(&struck),
            3 => site.cut_off(&[]),
            _ => {
                let keeps_directory = rng.u8(..3) == 0;
                struck.iter().for_each(|slot| site.wipe(*slot, keeps_directory));
                // Otherwise the survivors mostly call in time, and no second cluster begins.
                if rng.bool() {
                    site.cut_off(&struck);
                }
            }
        }
        let mut order: Vec<usize> = all.clone().collect();
        rng.shuffle(&mut order);
        for slot in order {
            let longest = [1000, SECOND / 2, 3 * SECOND][rng.usize(..3)];
            if site.machines[slot].node.is_none() && rng.u8(..8) > 0 {
                site.run_for(rng.u64(..longest));
                site.start(slot);
            }
        }
        site.run_for(rng.u64(..2 * SECOND));
    }
    site.cut_off(&[]);
    all.for_each(|slot| site.start(slot));
    site.run_for(checks::GRACE_US + 2 * SECOND);
    site.check_end();
}
