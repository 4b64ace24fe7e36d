//! A search for the requests that cost most (R130 to R133).
//!
//! It draws a state, a request and a watch up to the limits (`case.rs`), and counts what the request costs (`measuring.rs`).
//! For each kind of cost it keeps the case that comes closest to its bound, and tries variations of it. It has no case
//! that was written for a known fault.
//!
//! | variable | default | meaning |
//! |---|---|---|
//! | `COST_SEED` | 0 | the first seed |
//! | `COST_MINUTES` | 0 | further seeds follow for this long |
//! | `COST_SCALE` | 256 | the divisor of all limits; 1 gives the real ones, and needs several GiB of memory |
//!
//! `--nocapture` shows the most expensive cases.

mod case;
mod measuring;
mod metered;

use std::time::{Duration, Instant};

use fastrand::Rng;

use case::{Case, Genes, Scale};
use measuring::{Cost, KINDS, measure};

/// Numbers of the independent cases of one seed, and of the variations that follow them.
const DRAWN_CASES: usize = 150;
const VARIED_CASES: usize = 450;

/// A gene. Limits matter most, so both ends are frequent.
fn gene(rng: &mut Rng) -> u8 {
    match rng.u8(..6) {
        0 => 0,
        1 | 2 => u8::MAX,
        _ => rng.u8(..),
    }
}

/// Returns the most expensive case for each kind of cost.
///
/// # Panics
/// If a cost exceeds its bound.
fn search(seed: u64, scale: &Scale) -> [(Cost, Genes); KINDS] {
    let mut rng = Rng::with_seed(seed);
    let mut worst = [(Cost::default(), [0; size_of::<Genes>()]); KINDS];
    let mut served = 0;
    for number in 0..DRAWN_CASES + VARIED_CASES {
        let mut genes = worst[number % KINDS].1;
        match number < DRAWN_CASES {
            true => genes.fill_with(|| gene(&mut rng)),
            false => (0..rng.u8(1..=6)).for_each(|_| genes[rng.usize(..size_of::<Genes>())] = gene(&mut rng)),
        }
        let case = Case::of(&genes, scale);
        let Some((costs, is_served)) = measure(&case, scale) else {
            continue;
        };
        served += usize::from(is_served);
        for (cost, worst) in costs.into_iter().zip(&mut worst) {
            assert!(
                cost.amount <= cost.bound,
                "seed {seed}, case {number}: {cost}\n{case:?}"
            );
            if cost.share() >= worst.0.share() {
                *worst = (cost, genes);
            }
        }
    }
    assert!(served > VARIED_CASES / 3, "only {served} requests were served");
    worst
}

#[test]
fn no_request_exceeds_a_bound() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let scale = Scale::new(setting("COST_SCALE", 256) as usize);
    let end = Instant::now() + Duration::from_secs(60 * setting("COST_MINUTES", 0));
    for seed in setting("COST_SEED", 0).. {
        for (cost, genes) in search(seed, &scale) {
            println!("seed {seed}: {cost}\n    {:?}", Case::of(&genes, &scale));
        }
        if Instant::now() >= end {
            break;
        }
    }
}
