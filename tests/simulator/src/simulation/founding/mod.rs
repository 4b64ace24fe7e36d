//! A smaller world for faults that the main one cannot have, because it keeps a majority of one cluster alive, or that it
//! meets too rarely. It checks less. The replicas are real; their logs are in memory. A client writes to every leader.
//!
//! ```text
//! losses.rs       Can nodes that lose their disks found a second cluster?
//! directories.rs  Can a copy of a directory pass for a move, or the reverse?
//! renewals.rs     Does a lease outlive a renewal that no disk has?
//! site.rs         machines, their flags, and the network
//! checks.rs       the invariants of the first two
//! ```

mod checks;
mod directories;
mod losses;
mod renewals;
mod site;

use fastrand::Rng;

use self::site::{Flags, Site};
use super::observer::Violation;
use super::queue::Micros;
use super::random::{Stream, stream};
use super::run::{Options, Outcome, Statistics, guarded};

/// The planted bugs that only this world can find.
pub(super) const MUTANTS: [&str; 12] = [
    "entries_overtake_promises",
    "forgotten_promises_taken_for_kept",
    "new_leader_forgets_promises",
    "promises_stamped_after_a_pause",
    "renewal_answered_before_all_voters_know",
    "restarted_leader_trusts_its_log",
    "takeover_keeps_the_time_since_the_last_entry",
    "copy_forgotten_by_the_members",
    "copy_ignores_its_original",
    "copy_inferred_from_announcements",
    "founded_beside_known_members",
    "second_cluster_of_several_serves_on",
];

const SECOND: Micros = 1_000_000;

/// Runs the world of a seed, if it has one.
#[must_use]
pub fn run_founding(seed: u64, options: Options) -> Option<Outcome> {
    let mut rng = stream(seed, Stream::Founding, 0);
    // Only five nodes can have two founders beside a majority of others.
    let size = rng.usize(2..=6).min(5);
    let flags = match rng.u8(..5) {
        0 | 1 => Flags::Manual(rng.usize(1..=size.div_ceil(2))),
        2 | 3 => Flags::Kubeadm,
        _ => Flags::Chart(rng.usize(1..=size)),
    };
    let few = [1, 3, 3, 3, 5][(seed / 8 % 5) as usize];
    let (flags, size, story): (_, _, fn(&mut Site, &mut Rng)) = match seed % 8 {
        0 | 4 => (flags, size, losses::story),
        1 => (Flags::Manual(3), 3, directories::story),
        2 | 6 => (Flags::Manual(few), few, renewals::story),
        _ => return None,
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
