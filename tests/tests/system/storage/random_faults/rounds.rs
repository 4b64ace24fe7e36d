//! The course of a round: which nodes are harmed, and when the harm is undone.

use std::fmt;
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use raftkv_harness::{Deadline, Exit, NODE_NAMES, Node, NodeFlags, PortBlock};

use super::fault::{Applied, Content, Fault, Harm, Sources, Whole};
use super::scene::{NODES, Scene, wait};

/// Number of repairs, and of rejoins, that a node gets within a day.
const MAX_REPAIRS: u32 = 3;

/// Number of writes by which a fresh copy becomes older; they usually cause a flush.
const WRITES_AFTER_A_COPY: u64 = 40;

/// Time for which a copy runs without its original. The members forget a silent process after 5 s.
const ABSENCE_OF_THE_ORIGINAL: Duration = Duration::from_secs(6);

/// The faults of one round.
pub(super) struct Round {
    faults: Vec<Fault>,
    /// The node of each fault.
    victims: Vec<usize>,
    /// The faults that were applied, with their nodes and files.
    story: Vec<String>,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.story.is_empty() {
            true => write!(f, "{}", self.faults[0]),
            false => f.write_str(&self.story.join(", ")),
        }
    }
}

fn is_wanted(fault: Fault) -> bool {
    fault
        .to_string()
        .contains(&std::env::var("FILE_FAULT").unwrap_or_default())
}

/// Number of repairs or rejoins that a fault can cause.
fn cost(fault: Fault) -> u32 {
    1 + u32::from(fault == Fault::Directory(Whole::Late))
}

/// Lets a fault last.
fn last_a_while(rng: &mut Rng) {
    sleep(Duration::from_millis(rng.u64(..800)));
}

/// Waits until a process has ended or answers.
fn wait_for_the_start(scene: &Scene<'_>, node: &Node) {
    wait("answer after the start", || match node.is_running() {
        true => scene.tools.readiness(node).map(drop),
        false => Ok(()),
    });
}

impl Round {
    fn of(faults: Vec<Fault>) -> Round {
        Round {
            faults,
            victims: Vec::new(),
            story: Vec::new(),
        }
    }

    pub(super) fn of_one(rng: &mut Rng) -> Round {
        match Fault::draw(rng, is_wanted) {
            fault @ Fault::Directory(Whole::WipedInTurn) => Round::of(vec![fault; NODES.len()]),
            fault => Round::of(vec![fault]),
        }
    }

    /// Draws faults for two or three nodes. No design survives two valid older logs, or three empty directories.
    pub(super) fn of_several(rng: &mut Rng) -> Round {
        let can_be_undone = |fault| !matches!(fault, Fault::Directory(Whole::Copied | Whole::WipedInTurn));
        let is_empty = |fault| matches!(fault, Fault::Directory(Whole::Absent | Whole::Late));
        let first = Fault::draw(rng, |fault| can_be_undone(fault) && is_wanted(fault));
        let is_shared = rng.bool() && !first.rolls_back();
        let mut faults = vec![first];
        for place in 1..rng.usize(2..=NODES.len()) {
            let is_allowed =
                |fault: Fault| can_be_undone(fault) && !fault.rolls_back() && (place < 2 || !is_empty(fault));
            faults.push(match is_shared && is_allowed(first) {
                true => first,
                false => Fault::draw(rng, is_allowed),
            });
        }
        Round::of(faults)
    }

    /// Chooses nodes that have repairs left. Returns `false` if there are too few.
    pub(super) fn find_victims(&mut self, scene: &Scene<'_>, rng: &mut Rng) -> bool {
        let max = self.faults.iter().copied().map(cost).max().unwrap_or(0);
        self.victims = NODES.to_vec();
        rng.shuffle(&mut self.victims);
        self.victims
            .retain(|node| scene.repairs[*node] + max <= MAX_REPAIRS);
        self.victims.truncate(self.faults.len());
        self.victims.len() == self.faults.len()
    }

    /// Starts the load. In every second case an older copy is made only now.
    fn begin(&self, scene: &mut Scene<'_>, rng: &mut Rng) {
        scene.start_load(&self.victims);
        scene.wait_for_writes(rng.u64(2..12));
        for (fault, node) in self.faults.iter().zip(&self.victims) {
            scene.repairs[*node] += cost(*fault);
            if matches!(
                fault,
                Fault::File(_, Harm::Older) | Fault::Directory(Whole::Older)
            ) && rng.bool()
            {
                scene.older[*node] = scene.copy(*node);
                scene.wait_for_writes(WRITES_AFTER_A_COPY);
            }
        }
    }

    /// Applies the fault at this place of the list. `foreign` is the directory of the next node.
    fn apply(&mut self, scene: &Scene<'_>, place: usize, foreign: &Content, rng: &mut Rng) -> Applied {
        let node = self.victims[place];
        let sources = Sources {
            older: &scene.older[node],
            foreign,
            may_roll_back: self.faults.len() == 1 || self.faults[place].rolls_back(),
        };
        let applied = Applied::new(self.faults[place], &scene.directory(node), &sources, rng);
        let file = applied.file.as_ref().map(|file| format!(" ({})", file.display()));
        let (fault, name) = (applied.fault, NODE_NAMES[node]);
        self.story
            .push(format!("{fault} on {name}{}", file.unwrap_or_default()));
        applied
    }

    /// A copy of the next node's directory, if the fault at this place needs one.
    fn foreign(&self, scene: &Scene<'_>, place: usize) -> Content {
        match self.faults[place] {
            Fault::File(_, Harm::Foreign) | Fault::Directory(Whole::Exchanged) => {
                scene.copy((self.victims[place] + 1) % NODES.len())
            }
            _ => Content::default(),
        }
    }

    /// Harms one node at a time, each as soon as all are ready.
    pub(super) fn play_one(&mut self, scene: &mut Scene<'_>, rng: &mut Rng) {
        self.begin(scene, rng);
        for place in 0..self.faults.len() {
            let (node, foreign) = (self.victims[place], self.foreign(scene, place));
            halt(scene, node, self.faults[place], rng);
            let applied = self.apply(scene, place, &foreign, rng);
            let said_before = scene.cluster.node(node).output().len();
            let is_a_start = proceed(scene, node);
            match applied.fault {
                Fault::Directory(Whole::Copied) => run_a_copy(scene, node, &applied.after),
                fault if fault.passes() || fault.is_of_another_node() => {
                    wait_for_the_start(scene, scene.cluster.node(node));
                    last_a_while(rng);
                    if is_a_start {
                        check_refusal(scene, node, &applied, said_before);
                    }
                    undo_under_the_process(scene, node, &applied);
                }
                _ => {}
            }
            scene.wait_until_ready(&[node]);
            if applied.fault == Fault::Directory(Whole::Late) {
                // Only a start shows what the node has done to the directory.
                scene.cluster.node_mut(node).kill9();
            }
        }
        scene.assert_whole(&self.victims);
    }

    /// Harms several nodes together, and undoes that where they have not continued by themselves.
    pub(super) fn play_several(&mut self, scene: &mut Scene<'_>, rng: &mut Rng) {
        self.begin(scene, rng);
        let (victims, places) = (self.victims.clone(), 0..self.faults.len());
        let foreign: Vec<_> = places.clone().map(|place| self.foreign(scene, place)).collect();
        for (node, fault) in victims.iter().zip(&self.faults) {
            halt(scene, *node, *fault, rng);
            if fault.rolls_back() {
                // Both other nodes then have all that this one has acknowledged.
                scene.wait_for_writes(6);
            }
        }
        let applied: Vec<_> = places
            .map(|place| self.apply(scene, place, &foreign[place], rng))
            .collect();
        for node in &victims {
            proceed(scene, *node);
        }
        for node in &victims {
            wait_for_the_start(scene, scene.cluster.node(*node));
        }
        last_a_while(rng);
        let is_ready = |node: &usize| scene.tools.readiness(scene.cluster.node(*node)) == Ok(Ok(()));
        let ready: Vec<_> = victims.iter().map(is_ready).collect();
        victims.iter().for_each(|node| scene.set_paused(*node, true));
        for (place, applied) in applied.iter().enumerate() {
            let has_continued = applied.is_outdated() || (ready[place] && !applied.fault.passes());
            if !has_continued {
                if !applied.fault.passes() {
                    scene.cluster.node_mut(victims[place]).kill9();
                }
                applied.undo();
                self.story[place] += " undone";
            }
        }
        victims.iter().for_each(|node| scene.set_paused(*node, false));
        scene.assert_whole(&victims);
    }
}

/// Kills or stops a node before its fault. Reads can also begin to fail under a process, which is only paused.
fn halt(scene: &mut Scene<'_>, node: usize, fault: Fault, rng: &mut Rng) {
    match (fault, rng.u8(..4)) {
        (Fault::File(_, Harm::Unreadable), 0 | 1) => scene.set_paused(node, true),
        (_, 3) => _ = scene.cluster.node_mut(node).stop(),
        _ => scene.cluster.node_mut(node).kill9(),
    }
}

/// Resumes or starts a node. Returns whether that was a start.
fn proceed(scene: &mut Scene<'_>, node: usize) -> bool {
    let is_a_start = !scene.cluster.node(node).is_running();
    match is_a_start {
        true => scene.start_node(node),
        false => scene.set_paused(node, false),
    }
    is_a_start
}

fn undo_under_the_process(scene: &mut Scene<'_>, node: usize, applied: &Applied) {
    if applied.fault.is_of_another_node() {
        scene.cluster.node_mut(node).kill9();
    }
    scene.set_paused(node, true);
    applied.undo();
    scene.set_paused(node, false);
}

/// Checks that a start which has refused names the cause, and has changed no byte. That of another node must refuse.
fn check_refusal(scene: &mut Scene<'_>, node: usize, applied: &Applied, said_before: usize) {
    let causes = match applied.fault {
        Fault::File(_, Harm::Denied) => vec!["denied"],
        Fault::File(_, Harm::Unreadable) => vec!["Input/output error", "cannot be read"],
        fault if fault.is_of_another_node() => {
            let runs = || scene.cluster.node(node).is_running();
            wait("refusal of a foreign directory", || {
                (!runs()).then_some(()).ok_or("it runs".to_owned())
            });
            vec![NODE_NAMES[(node + 1) % NODES.len()]]
        }
        _ => return,
    };
    if scene.cluster.node(node).is_running() {
        return;
    }
    let exit = scene.cluster.node_mut(node).wait_for_exit();
    let said = scene.cluster.node(node).output().split_off(said_before);
    // The first lines repeat the flags.
    let last_words: Vec<_> = said.lines().filter(|line| !line.contains(" INFO ")).collect();
    let is_named = causes.iter().any(|cause| last_words.concat().contains(cause));
    assert!(matches!(exit, Exit::Code(1..)), "a refusal ends with {exit:?}");
    assert!(is_named, "a refusal lacks its cause {causes:?}: {last_words:?}");
    // A node that has met its leader has ended later than its start.
    if !said
        .lines()
        .any(|line| line.contains(" INFO ") && line.contains("leader"))
    {
        let changed = applied.after.differences(&Content::of(&scene.directory(node)));
        assert!(changed.is_empty(), "a refusal has changed files: {changed:?}");
    }
}

/// Runs a second process on a copy of a node's directory. It must never serve, even while the original is away.
fn run_a_copy(scene: &mut Scene<'_>, node: usize, content: &Content) {
    scene.wait_until_ready(&[node]);
    let (ports, place) = (
        PortBlock::take().expect("ports"),
        tempfile::tempdir().expect("a directory"),
    );
    content.write_to(&place.path().join("copy"));
    let (name, http_port, native_port) = (NODE_NAMES[node], ports.port(0), ports.port(1));
    let line =
        format!("--id {name} --data-dir copy --http 127.0.0.1:{http_port} --listen 127.0.0.1:{native_port}");
    let flags = NodeFlags {
        name: name.to_owned(),
        arguments: line
            .split(' ')
            .map(str::to_owned)
            .chain(scene.tools.flags())
            .collect(),
        http_port,
        native_port,
    };
    let mut copy = Node::new(flags, place.path());
    scene.tools.start(&mut copy);
    // A member's refusal can come first. It proves no copy, because it also precedes a move.
    wait("answer of the original", || {
        let reason = scene.tools.readiness(&copy)?.err().unwrap_or_default();
        reason
            .contains("has this node's identity")
            .then_some(())
            .ok_or(reason)
    });
    scene.cluster.node_mut(node).kill9();
    let back_at = Deadline::after(ABSENCE_OF_THE_ORIGINAL);
    while !back_at.has_passed() {
        let is_ready = scene.tools.readiness(&copy) == Ok(Ok(()));
        assert!(!is_ready, "a copy has taken the place of its original");
        sleep(ABSENCE_OF_THE_ORIGINAL / 20);
    }
    scene.wait_until_ready(&[node]);
}
