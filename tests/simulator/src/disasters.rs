//! What operators do to whole data directories, on purpose or by mistake, and the drawing of these actions.
//!
//! The slots from `plan.nodes` on are *further machines*. They run the second processes that these actions start: a copy, the
//! former machine of a moved node, a test restore, another cluster. `world/promises.rs` decides whether an action takes place.

use fastrand::Rng;
use raftkv_protocol::{Force, Promotion};
use serde::{Deserialize, Serialize};

use super::operators::Operation;
use super::plan::Plan;
use super::profile::{Part, Profile};
use super::random::{Stream, exponential, log_uniform, stream};
use super::schedule::{Action, NodeSet, Remains, Step};
use super::strikes::{Strike, Victim};

/// Number of machines, with the further ones. A [`NodeSet`] holds no more.
pub(crate) const MAX_MACHINES: usize = 8;

/// Time for which a superseding cluster listens for the old one, with a margin.
pub(crate) const LISTENS_US: u64 = 3_300_000;

/// Time in which an idle log gets its sync record.
const REST_US: u64 = 100_000;

/// The data from which a new cluster is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// The data directory of a node, as with `raftkv recover`.
    Directory,
    /// The last complete backup, as with `raftkv restore`.
    Backup,
}

/// The way in which a new cluster takes the place of the present one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The machine on which the new cluster begins.
    pub node: usize,
    /// Its data.
    pub source: Source,
    /// Whether it fences the old cluster.
    pub supersedes: bool,
    /// Whether all machines list each other in `--peers`. Otherwise the others get `--join`, and wait for an operator.
    pub with_peers: bool,
    /// The machines that keep their old directories, and run beside the new cluster.
    pub left_out: NodeSet,
    /// Time until they run again, in microseconds.
    pub down_us: u64,
    /// Time until they get empty disks too, in microseconds.
    pub for_us: u64,
}

/// An action on whole data directories. `node` is a machine of the cluster, and `on` a further one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Disaster {
    /// Keeps a copy of the node's directory, like a snapshot of its volume. It replaces the last copy of that node.
    Copy { node: usize },
    /// Takes a backup.
    Backup,
    /// Restarts the node from its copy, as soon as that can cost no write.
    RollBack { node: usize },
    /// Restarts these nodes from their copies at once, whatever the others have.
    RollBackAnyway { nodes: NodeSet },
    /// Restarts the node from a directory that `rsync` has copied in two passes. Some files of its log are those of its copy.
    CopyInTwoPasses { node: usize },
    /// Moves the node to another address. Its copy is the directory that stays on the former machine.
    Relocate { node: usize },
    /// Starts the node's copy: on its former machine if it has moved since, and otherwise at a new address.
    RunCopy { node: usize, on: usize, for_us: u64 },
    /// These machines lose their disks at once, however many they are, and keep their flags. With `knows_members` they still
    /// know the addresses of the former members, as under `raftkv etcd`.
    LoseDisks {
        nodes: NodeSet,
        knows_members: bool,
        down_us: u64,
    },
    /// All machines fail, and a new cluster takes over their clients.
    Replace(Replacement),
    /// Starts an independent cluster with the node's name, from its copy or from the backup. `in_place`: the node is stopped
    /// meanwhile, and the test has its address. `with_peers`: the test has the `--peers` of the cluster.
    TestRestore {
        node: usize,
        on: usize,
        source: Source,
        in_place: bool,
        with_peers: bool,
        for_us: u64,
    },
    /// Founds another cluster. For a while its first machine has the name and the address of the node, which is stopped.
    /// Afterwards both clusters list the node, as if a machine had been reused.
    OtherCluster { node: usize, on: NodeSet, for_us: u64 },
    /// Lifts the fence of a machine, and restarts it.
    Resume { on: usize },
}

/// Returns whether a run has disasters, as a quarter of those with faults do.
fn has_disasters(plan: &Plan, profile: &Profile) -> bool {
    let is_drawn = stream(plan.seed, Stream::Disasters, 1).u8(..4) == 0;
    profile.has(Part::Disasters, is_drawn && !plan.kinds.is_empty())
}

/// Lets a third of the clusters with disasters grow from a single founder. Its first directory and its flags then describe a
/// cluster that needs no other node.
pub(super) fn draw_growth(plan: &mut Plan, profile: &Profile) {
    if has_disasters(plan, profile) && stream(plan.seed, Stream::Disasters, 2).u8(..3) == 0 {
        plan.operators.spares = plan.nodes - 1;
    }
}

/// Draws the steps of one or two disasters. Each comes with the faults that make it dangerous.
pub(super) fn draw_disasters(plan: &Plan, profile: &Profile) -> Vec<Step> {
    if !has_disasters(plan, profile) {
        return Vec::new();
    }
    let mut drawing = Drawing {
        plan,
        rng: stream(plan.seed, Stream::Disasters, 0),
        steps: Vec::new(),
        at_us: 0,
    };
    for number in 0..drawing.rng.u8(1..=2) {
        drawing.at_us = drawing.rng.u64(plan.length_us / 10..=plan.length_us / 2);
        let node = drawing.rng.usize(..plan.nodes);
        // The first two kinds can take a cluster back to the time before it has grown.
        let grows = number == 0 && plan.bootstrapping_nodes() == 1 && plan.nodes > 2;
        match drawing.rng.u8(..if grows { 4 } else { 16 }) {
            0 | 1 => drawing.older_copy(node),
            2 | 3 => drawing.lost_disks(node),
            4 | 5 => drawing.second_process(node),
            6..=8 => drawing.replacement(node),
            9 | 10 => drawing.test_restore(node),
            11 | 12 => drawing.two_passes(node),
            13 => drawing.other_cluster(node),
            _ => drawing.older_copies(node),
        }
    }
    drawing.steps
}

struct Drawing<'a> {
    plan: &'a Plan,
    rng: Rng,
    steps: Vec<Step>,
    /// The time of the next step.
    at_us: u64,
}

impl Drawing<'_> {
    fn push(&mut self, action: Action) {
        let at_us = self.at_us;
        self.steps.push(Step { at_us, action });
    }

    fn then(&mut self, disaster: Disaster) {
        self.push(Action::Disaster(disaster));
    }

    fn wait(&mut self) {
        self.at_us += self.rng.u64(..=self.plan.length_us / 5);
    }

    fn duration_us(&mut self) -> u64 {
        log_uniform(&mut self.rng, 200_000, 12_000_000)
    }

    fn further_machine(&mut self) -> usize {
        (self.plan.nodes + self.rng.usize(..2)).min(MAX_MACHINES - 1)
    }

    fn any_source(&mut self) -> Source {
        [Source::Directory, Source::Backup][self.rng.usize(..2)]
    }

    fn crash(&mut self, node: usize, down_us: u64) {
        let remains = [Remains::PageCache, Remains::Synced][self.rng.usize(..2)];
        self.push(Action::Crash {
            node,
            remains,
            down_us,
        });
    }

    fn maybe_cut_off(&mut self, half: NodeSet) {
        if self.rng.bool() {
            self.cut_off(half);
        }
    }

    /// Keeps entries away from a node for a moment. Damage strikes a log only when a sync record has proven its last batch.
    fn let_rest(&mut self, node: usize) {
        let (half, bridge, for_us) = (NodeSet::one(node), NodeSet(0), REST_US);
        self.push(Action::Split { half, bridge, for_us });
    }

    fn cut_off(&mut self, half: NodeSet) {
        let (bridge, for_us) = (NodeSet(0), self.duration_us());
        self.push(Action::Split { half, bridge, for_us });
    }

    /// Restarts a machine, whose fence must last unless an operator lifts it.
    fn maybe_restart(&mut self, on: usize) {
        self.wait();
        match self.rng.u8(..4) {
            0 => self.then(Disaster::Resume { on }),
            1 | 2 => self.crash(on, 1_000),
            _ => {}
        }
    }

    fn older_copy(&mut self, mut node: usize) {
        // The copy differs most if it is from the time before the cluster has grown.
        if self.plan.operators.spares > 0 && self.rng.u8(..4) > 0 {
            (node, self.at_us) = (0, 0);
            let copy = Strike {
                mark: "step: a configuration is applied".to_owned(),
                skips: log_uniform(&mut self.rng, 1, 4) as u32 - 1,
                after_us: 0,
                victim: Victim::Passer,
                action: Box::new(Action::Disaster(Disaster::Copy { node })),
            };
            self.push(Action::Strike(copy));
            self.admit_all(node);
            self.at_us = self.plan.length_us / 2;
        } else {
            self.then(Disaster::Copy { node });
        }
        self.wait();
        self.then(Disaster::RollBack { node });
        self.wait();
        self.maybe_cut_off(NodeSet::one(node));
        self.maybe_restart(node);
    }

    /// Rolls back any nodes. Writes are lost if the other members of their quorum lag, and the `witness` has them but is away.
    fn older_copies(&mut self, witness: usize) {
        let (mut copied, mut lagging) = (Vec::new(), Vec::new());
        for node in (1..self.plan.nodes).map(|after| (witness + after) % self.plan.nodes) {
            match copied.is_empty() || self.rng.bool() {
                true => copied.push(node),
                false => lagging.push(node),
            }
        }
        for &node in &copied {
            self.then(Disaster::Copy { node });
            if self.rng.u8(..4) == 0 {
                self.wait();
            }
        }
        let for_us = self.rng.u64(1..=self.plan.length_us / 3);
        let (half, bridge) = (NodeSet::of(&lagging), NodeSet(0));
        self.push(Action::Split { half, bridge, for_us });
        self.at_us += for_us;
        let away_us = self.duration_us();
        match self.rng.u8(..4) {
            0 => {}
            1 => self.cut_off(NodeSet::one(witness)),
            _ => self.crash(witness, away_us),
        }
        let nodes = NodeSet::of(&copied);
        self.then(Disaster::RollBackAnyway { nodes });
        // Only a later leader can have a log that begins after the lost writes.
        if let Some(node) = self.rng.choice(copied) {
            self.maybe_restart(node);
        }
    }

    fn two_passes(&mut self, node: usize) {
        self.then(Disaster::Copy { node });
        self.wait();
        self.let_rest(node);
        self.then(Disaster::CopyInTwoPasses { node });
    }

    /// Starts a copy. Its chance comes when the original is silent, or the other members have forgotten it.
    fn second_process(&mut self, node: usize) {
        match self.rng.bool() {
            true => self.then(Disaster::Copy { node }),
            false => self.then(Disaster::Relocate { node }),
        }
        self.wait();
        let (on, for_us) = (self.further_machine(), 2 * self.duration_us());
        self.then(Disaster::RunCopy { node, on, for_us });
        self.wait();
        let down_us = self.duration_us();
        self.crash(node, down_us);
        if self.rng.bool() {
            self.push(Action::PowerFailure { down_us: 1_000 });
        }
        self.maybe_restart(on);
    }

    fn lost_disks(&mut self, node: usize) {
        let founders = NodeSet::of(&Vec::from_iter(0..self.plan.bootstrapping_nodes()));
        if self.plan.operators.spares > 0 {
            self.at_us = 0;
            self.admit_all(0);
        }
        let (knows_members, down_us) = (
            self.rng.u8(..3) == 0,
            log_uniform(&mut self.rng, 1_000, self.plan.length_us / 2),
        );
        // A survivor with damaged files has no cluster to show, and must still prevent a new one.
        let damaged = self.rng.bool().then_some(self.plan.nodes - 1);
        if let Some(node) = damaged {
            self.let_rest(node);
            self.push(Action::BitRot { node });
            self.at_us += REST_US;
            self.crash(node, 1_000);
        }
        let nodes = match damaged.is_none() && self.rng.bool() {
            true => NodeSet(self.rng.u8(..)),
            false => founders,
        };
        self.then(Disaster::LoseDisks {
            nodes,
            knows_members,
            down_us,
        });
        // Otherwise the survivors mostly call in time, and no second cluster begins.
        match damaged {
            Some(node) => self.cut_off(NodeSet(nodes.0 | 1 << node)),
            None => self.maybe_cut_off(nodes),
        }
        if self.rng.u8(..3) == 0 {
            self.wait();
            self.replacement(node);
        }
    }

    fn replacement(&mut self, node: usize) {
        let (source, with_peers) = (self.any_source(), self.rng.bool());
        if source == Source::Backup {
            self.then(Disaster::Backup);
            self.wait();
        }
        let replacement = Replacement {
            node,
            source,
            supersedes: self.rng.bool(),
            with_peers,
            left_out: NodeSet(if with_peers {
                0
            } else {
                self.rng.u8(..) | self.rng.u8(..)
            }),
            down_us: [self.rng.u64(..LISTENS_US), LISTENS_US][self.rng.usize(..2)],
            for_us: self.duration_us(),
        };
        self.then(Disaster::Replace(replacement));
        if !with_peers {
            self.at_us += LISTENS_US * u64::from(replacement.supersedes);
            self.admit_all(node);
        }
        self.maybe_restart((node + 1) % self.plan.nodes);
    }

    /// Admits and promotes each machine as soon as possible.
    fn admit_all(&mut self, at: usize) {
        for node in (0..self.plan.nodes).cycle().take(3 * self.plan.nodes) {
            self.at_us += exponential(&mut self.rng, 100_000);
            self.push(Action::Operate {
                operation: Operation::Enter {
                    node,
                    at,
                    promotion: Promotion::CaughtUp,
                    force: Force::No,
                },
                via: at,
                patience_us: 1_000_000,
            });
        }
    }

    fn test_restore(&mut self, node: usize) {
        let (source, on) = (self.any_source(), self.further_machine());
        self.then(match source {
            Source::Directory => Disaster::Copy { node },
            Source::Backup => Disaster::Backup,
        });
        self.wait();
        let restore = Disaster::TestRestore {
            node,
            on,
            source,
            in_place: self.rng.u8(..3) > 0,
            with_peers: self.rng.u8(..3) == 0,
            for_us: self.duration_us(),
        };
        self.then(restore);
        self.maybe_restart(on);
    }

    fn other_cluster(&mut self, node: usize) {
        let on = NodeSet::of(&Vec::from_iter((self.plan.nodes..MAX_MACHINES).take(3)));
        let for_us = self.rng.u64(500_000..1_500_000);
        self.then(Disaster::OtherCluster { node, on, for_us });
        // No cluster is founded at an address that a member calls.
        let (half, bridge, for_us) = (on, NodeSet(0), self.rng.u64(for_us / 2..=for_us));
        self.push(Action::Split { half, bridge, for_us });
    }
}
