//! Disks are wiped and damaged far more often than in the usual runs. `REJOIN_SEEDS` sets the number of seeds.

use raftkv_simulator::{Action, FaultKind, Options, Outcome, Scenario, Step, run, sweep};

const REPLACED: &str = "member replaced without an operator";

fn add_losses(scenario: &mut Scenario, losses: impl Iterator<Item = (u64, usize, bool)>) {
    scenario.steps.extend(losses.map(|(at_us, node, is_wiped)| Step {
        at_us,
        action: match is_wiped {
            true => Action::Wipe {
                node,
                down_us: 20_000,
            },
            false => Action::BitRot { node },
        },
    }));
    scenario.steps.sort_by_key(|step| step.at_us);
}

fn count(outcome: &Outcome, mark: &str) -> u64 {
    outcome.marks.get(mark).copied().unwrap_or(0)
}

/// Each of three nodes loses its data, and all must vote at the end. With this seed a second process poses as node1.
fn losses_in_turn() -> Scenario {
    let mut scenario = sweep::named("rejoin").expect("the sweep").scenario;
    (scenario.plan.seed, scenario.plan.length_us) = (14, 12_000_000);
    // A flipped bit is not always in data that a start reads.
    let flips = (0..20).map(|flip| (2_500_000 + flip * 100_000, 1, false));
    add_losses(&mut scenario, flips.chain([(9_000_000, 0, true)]));
    scenario
}

#[test]
fn all_nodes_lose_their_data_in_turn_and_vote_again() {
    let outcome = run(&losses_in_turn(), Options::default());
    assert_eq!(outcome.violations, []);
    assert!(count(&outcome, REPLACED) >= 3, "{:?}", outcome.marks);
    assert!(count(&outcome, "damaged node admitted under a new identity") > 0);
}

#[test]
fn frequent_losses_among_other_faults_break_no_invariant() {
    let asked = std::env::var("REJOIN_SEEDS").ok();
    let seeds = asked.and_then(|text| text.parse().ok()).unwrap_or(6);
    let suits = |scenario: &Scenario| {
        let plan = &scenario.plan;
        plan.nodes >= 3 && plan.length_us < 10_000_000 && plan.kinds.contains(&FaultKind::Wipe)
    };
    let mut replaced = 0;
    for mut scenario in (0..).map(Scenario::from_seed).filter(suits).take(seeds) {
        let (seed, nodes) = (scenario.plan.seed, scenario.plan.nodes);
        let rng = &mut fastrand::Rng::with_seed(seed);
        let times = (600_000..scenario.plan.length_us).step_by(400_000);
        add_losses(
            &mut scenario,
            times.map(|at_us| (at_us, rng.usize(..nodes), rng.u8(..3) > 0)),
        );
        let outcome = run(&scenario, Options::default());
        if let Some(violation) = outcome.violations.first() {
            let file = std::env::temp_dir().join(format!("raftkv-rejoin-{seed}.json"));
            panic!(
                "seed {seed}: {violation}\nsaved: {:?}",
                scenario.save(&file).map(|()| &file)
            );
        }
        replaced += count(&outcome, REPLACED);
    }
    println!("{replaced} replacements");
    assert!(replaced > 0);
}
