//! Random faults of files and directories, under load, with users and TLS. No command is needed, no acknowledged write
//! is lost, and no read is wrong. The tests restart a node that has ended, as a service manager does.
//!
//! | variable | default | meaning |
//! |---|---|---|
//! | `FILE_FAULT_ROUNDS` | 4 and 2 | number of rounds; the long test uses 300 and 100 |
//! | `FILE_FAULT_SEED` | 0 | seed of the first round; each further one has the next |
//! | `FILE_FAULT` | | text that the name of each round's first fault contains, such as `Log Cut` |
//! | `FILE_FAULT_PATIENCE` | 60 | seconds after which a wait fails its round |
//!
//! A round that fails prints its seed, its faults and the logs. The next one has a new cluster, and the end lists all
//! kinds of failure. A seed repeats the faults, but not the timing or the earlier rounds of its cluster.
//!
//! ```text
//! fault.rs   the faults, and their effect on files
//! rounds.rs  the course of a round
//! scene.rs   the cluster and its writers
//! reader.rs  reads during a round, and after it
//! ```

mod fault;
mod reader;
mod rounds;
mod scene;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use fastrand::Rng;

use rounds::Round;
use scene::{Scene, Tools};

/// Number of words of a message that name its kind of failure.
const WORDS_OF_A_KIND: usize = 10;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

fn run(default_rounds: u64, draw: fn(&mut Rng) -> Round, play: fn(&mut Round, &mut Scene<'_>, &mut Rng)) {
    let first = variable("FILE_FAULT_SEED").unwrap_or(0);
    let rounds = variable("FILE_FAULT_ROUNDS").unwrap_or(default_rounds);
    let tools = Tools::make();
    let mut kept: Option<Scene<'_>> = None;
    let mut failures: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for seed in first..first + rounds {
        let (mut rng, began) = (Rng::with_seed(seed), Instant::now());
        let mut round = draw(&mut rng);
        let usable = kept
            .take()
            .filter(|scene| round.find_victims(scene, &mut rng.clone()));
        let mut scene = usable.unwrap_or_else(|| {
            let scene = Scene::start(&tools);
            assert!(round.find_victims(&scene, &mut rng.clone()));
            scene
        });
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| play(&mut round, &mut scene, &mut rng))) else {
            println!("seed {seed}: {round}: passed in {:.1?}", began.elapsed());
            kept = Some(scene);
            continue;
        };
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message
            .or(panic.downcast_ref::<&str>().copied())
            .unwrap_or_default();
        println!("seed {seed}: {round}: FAILED: {message}\n{}", scene.logs());
        let words = message
            .split_whitespace()
            .filter(|word| !word.contains(char::is_numeric));
        let kind: Vec<_> = words.take(WORDS_OF_A_KIND).collect();
        let seeds = failures.entry(kind.join(" ")).or_default();
        seeds.push(format!("\n  seed {seed}: {round}"));
    }
    drop(kept);
    let describe =
        |(kind, seeds): (&String, &Vec<String>)| format!("{} times: {kind}{}", seeds.len(), seeds.concat());
    let kinds: Vec<_> = failures.iter().map(describe).collect();
    assert!(
        kinds.is_empty(),
        "failures in {rounds} rounds:\n{}",
        kinds.join("\n")
    );
}

#[test]
fn faults_of_one_node_at_a_time_need_no_command_and_lose_no_write() {
    run(4, Round::of_one, Round::play_one);
}

#[test]
fn the_cluster_returns_with_all_writes_when_faults_of_several_nodes_are_undone() {
    run(2, Round::of_several, Round::play_several);
}
