//! Mixed builds: an operator upgrades and downgrades machines, and tries to raise the cluster version (I28).
//!
//! All three builds are today's code:
//!
//! | build | serves at | reports as its highest version |
//! |---|---|---|
//! | old | any version | the old one. It could not decode data of a higher version, so it is a violation if it has to |
//! | previous, which raises nothing | any version | the highest one |
//! | present | the lowest serving version, to which it raises the cluster (R173) | the highest one |
//!
//! The present build refuses the old one, so the two never run at the same time. An old build with version 7 beside the
//! previous one stands for a rolling upgrade from 0.8.0.

use fastrand::Rng;
use raftkv_log::membership::{Membership, cluster_version_in};
use raftkv_node::data_directory::identity;
use raftkv_protocol::{ClusterVersion, MembershipMessage, PeerMessage, Request, VersionMessage};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, EntryKind};
use raftkv_replica::{Output, Restored};

use super::machine::Waiting;
use super::{Happening, Micros, World};
use crate::disasters::MAX_MACHINES;
use crate::plan::Plan;
use crate::random::{Stream, exponential, stream};
use crate::schedule::Remains;

/// Time for which a machine is down while its program is replaced.
const REPLACE_US: Micros = 20_000;
/// Time for which the operator waits for a raise.
const PATIENCE_US: Micros = 1_000_000;

/// The builds of all machines.
pub(super) struct Upgrades {
    rng: Rng,
    /// The highest cluster version of each machine's build.
    pub(super) highest: Vec<ClusterVersion>,
    /// Whether each machine has the present build from its next start on.
    pub(super) is_present: Vec<bool>,
    /// The highest cluster version of the old build.
    pub(super) old: ClusterVersion,
    /// The operator does not go back after the first attempt to raise the version.
    has_tried_to_raise: bool,
}

impl Upgrades {
    pub(super) fn new(plan: &Plan) -> Upgrades {
        let mut rng = stream(plan.seed, Stream::Upgrades, 1);
        let drawn = stream(plan.seed, Stream::Upgrades, 2).u8(2..ClusterVersion::HIGHEST.0);
        let old = ClusterVersion(plan.old_version.unwrap_or(drawn));
        // The founder cannot play an old build, so the second machine always does.
        let build = |slot| match plan.upgrade_pause_us > 0 && (rng.bool() || slot == 1) {
            true => old,
            false => ClusterVersion::HIGHEST,
        };
        let mut highest = Vec::from_iter((0..plan.nodes).map(build));
        highest.resize(plan.nodes.max(MAX_MACHINES), ClusterVersion::HIGHEST);
        Upgrades {
            rng,
            is_present: vec![plan.upgrade_pause_us == 0; highest.len()],
            highest,
            old,
            has_tried_to_raise: false,
        }
    }

    /// The lowest cluster version at which the build of a machine serves.
    pub(super) fn lowest_serving(&self, slot: usize) -> ClusterVersion {
        match self.is_present[slot] {
            true => ClusterVersion::LOWEST_SERVING,
            false => ClusterVersion::V1,
        }
    }

    pub(super) fn writes_version_1(&self, slot: usize) -> bool {
        !self.is_present[slot] && self.old == ClusterVersion::V1
    }

    /// Makes a message report at most the version of its sender's build. A relayed report keeps its lower one.
    pub(super) fn sign(&self, slot: usize, message: &mut PeerMessage) {
        if let PeerMessage::Membership(MembershipMessage::Version(
            VersionMessage::Reply { highest, .. } | VersionMessage::NewNode { highest, .. },
        )) = message
        {
            *highest = self.highest[slot].min(*highest);
        }
    }

    /// Gives a machine the new build for good, because a recovery or a restore with this code writes the highest version.
    pub(super) fn use_new_build(&mut self, slot: usize) {
        (self.highest[slot], self.has_tried_to_raise) = (ClusterVersion::HIGHEST, true);
    }

    pub(super) fn is_old(&self, slot: usize) -> bool {
        self.highest[slot] < ClusterVersion::HIGHEST
    }
}

impl World {
    pub(super) fn arrange_upgrade(&mut self) {
        let plan = &self.scenario.plan;
        if plan.upgrade_pause_us > 0 {
            let at = self.now + 1 + exponential(&mut self.upgrades.rng, plan.upgrade_pause_us);
            let full = plan.full_upgrade_at_us.filter(|full| *full > self.now);
            self.queue
                .push(at.min(full.unwrap_or(plan.length_us)), Happening::Upgrade);
        }
    }

    /// Takes the operator's next step at one machine.
    pub(super) fn upgrade_step(&mut self) {
        if self.now >= self.scenario.plan.length_us {
            // A cluster that waits for an old build to join could not come to rest.
            self.upgrades.highest.fill(ClusterVersion::HIGHEST);
            // Nor could a present build that follows a leader of the previous one.
            if self.upgrades.is_present.contains(&true) {
                self.upgrade_all();
            }
            return;
        }
        self.arrange_upgrade();
        if self.scenario.plan.full_upgrade_at_us == Some(self.now) {
            return self.upgrade_all();
        }
        let slot = self.upgrades.rng.usize(..self.scenario.plan.nodes);
        let machine = &self.machines[slot];
        let Some(process) = machine
            .process
            .as_ref()
            .filter(|_| machine.paused_until <= self.now)
        else {
            return;
        };
        let may_go_back = !self.upgrades.has_tried_to_raise
            && process
                .node
                .info()
                .cluster_version
                .is_some_and(|version| version <= self.upgrades.old);
        let has_old_build = self.upgrades.highest.contains(&self.upgrades.old);
        if self.upgrades.is_old(slot) {
            self.upgrades.highest[slot] = ClusterVersion::HIGHEST;
            self.kill(slot, Remains::PageCache, REPLACE_US);
        } else if may_go_back && self.upgrades.rng.bool() {
            mark("upgrades: a member went back to the old build");
            self.upgrades.highest[slot] = self.upgrades.old;
            self.kill(slot, Remains::PageCache, REPLACE_US);
        } else if !has_old_build && !self.upgrades.is_present[slot] {
            self.upgrade_to_present(slot);
        } else {
            self.upgrades.has_tried_to_raise = true;
            let waiting = Waiting::Operator(self.next_operation_id());
            self.hand(slot, waiting, Request::RaiseClusterVersion, PATIENCE_US);
        }
    }

    fn upgrade_all(&mut self) {
        (0..self.upgrades.is_present.len()).for_each(|slot| self.upgrade_to_present(slot));
    }

    fn upgrade_to_present(&mut self, slot: usize) {
        self.upgrades.use_new_build(slot);
        let was_present = std::mem::replace(&mut self.upgrades.is_present[slot], true);
        if !was_present
            && self
                .machines
                .get(slot)
                .is_some_and(|machine| machine.process.is_some())
        {
            self.kill(slot, Remains::PageCache, REPLACE_US);
        }
    }

    /// Checks that an effect of a node demands nothing of an old build that it cannot do.
    pub(super) fn check_builds(&mut self, slot: usize, effect: &Output) {
        match effect {
            // A node that founds a cluster alone asks nobody, so it cannot play an old build.
            Output::CreateLog { membership, .. } if membership.members.len() == 1 => {
                self.upgrades.highest[slot] = ClusterVersion::HIGHEST
            }
            // The node that creates the first entry takes its own version from this build, so it cannot play an old
            // one that knows the versions of the others.
            Output::CreateLog {
                membership,
                bootstrap,
                ..
            } if self.upgrades.highest[slot] < cluster_version_in(&bootstrap.payload)
                && membership
                    .members
                    .iter()
                    .all(|member| member.name >= self.machines[slot].name) =>
            {
                self.upgrades.highest[slot] = ClusterVersion::HIGHEST;
                self.check_members(slot, bootstrap);
            }
            Output::CreateLog { bootstrap, .. } => self.check_members(slot, bootstrap),
            Output::Write(write) => write
                .entries
                .iter()
                .for_each(|entry| self.check_members(slot, entry)),
            // The sender cannot know if another node has just taken that address.
            Output::Forward {
                to,
                request: Request::RaiseClusterVersion,
                ..
            } if self
                .slot_of(to)
                .is_some_and(|to| self.upgrades.is_old(to) && !self.machines[to].is_moving) =>
            {
                self.observer.violate(
                    "I28",
                    Some(slot),
                    format!("forwarded a raise to the old build at {to}"),
                );
            }
            _ => {}
        }
    }

    /// Checks that the present build serves no client at an old cluster version (R173).
    pub(super) fn check_version_of_service(&mut self, slot: usize) {
        let Some(node) = self.machines[slot]
            .node()
            .filter(|_| self.upgrades.is_present[slot])
        else {
            return;
        };
        let version = node.store().map(|store| store.cluster_version());
        if let Some(version) = version.filter(|version| *version < node.settings().lowest_serving_version)
            && node.gate().admits_clients()
        {
            self.observer.violate(
                "I28",
                Some(slot),
                format!("serves clients at cluster version {version}"),
            );
        }
    }

    fn check_members(&mut self, slot: usize, entry: &Entry) {
        if entry.kind != EntryKind::Configuration {
            return;
        }
        let version = cluster_version_in(&entry.payload);
        let membership = Membership::decode(&entry.payload).expect("a node has decoded it");
        for old in self
            .machines
            .iter()
            .filter(|machine| self.upgrades.highest[machine.slot] < version)
        {
            if membership
                .everyone()
                .any(|member| member.identity == old.identity)
            {
                let what = format!(
                    "entry {} has a cluster version that member {} cannot apply",
                    entry.id, old.name
                );
                self.observer.violate("I28", Some(slot), what);
            }
        }
    }

    /// Checks that the file `identity` keeps an old build from newer data.
    pub(super) fn check_directory(&mut self, slot: usize, restored: Option<&Restored>) {
        if self.scenario.plan.upgrade_pause_us == 0 {
            return;
        }
        let machine = &self.machines[slot];
        let version = restored.map(stored_version);
        let old = self.upgrades.old;
        if version > Some(old) && identity::load_up_to(&machine.disk, old).is_ok() {
            self.observer.violate(
                "I28",
                Some(slot),
                "an old build would start on newer data".to_owned(),
            );
        }
    }
}

/// Highest cluster version in the log and the state of a directory.
pub(super) fn stored_version(Restored { log, state, .. }: &Restored) -> ClusterVersion {
    log.configurations
        .iter()
        .map(|entry| cluster_version_in(&entry.payload))
        .chain(state.as_ref().map(|state| state.checkpoint.cluster_version()))
        .fold(ClusterVersion::V1, Ord::max)
}
