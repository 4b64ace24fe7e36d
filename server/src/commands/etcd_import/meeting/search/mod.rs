//! A seeded search for faults of the meeting. `MEETING_SEEDS=1000000` makes it longer.
//!
//! An etcd cluster gets a past: changes of members, lagging logs, wrong data. Its members then change to raftkv in
//! any order, while the others continue as etcd. Nodes crash and restart, messages are late or lost, and machines
//! disappear. `--lost-members` can name anybody. At the end all faults stop, and the import must then finish.

mod etcd;
mod node;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::{Ballot, Meeting, SILENCE, Step, View};
use etcd::{Etcd, MAX, Request, has, members_after, voters_after};
use node::{Process, Reply};

const SEEDS: u64 = 2000;

thread_local! {
    static FAULT: Cell<&'static str> = const { Cell::new("") };
}

/// Returns whether the search has switched this fault on.
pub(super) fn planted(fault: &str) -> bool {
    FAULT.get() == fault
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    TwoSources,
    LostWrite,
    EtcdCommits,
    WrongData,
    NoProgress,
}

#[derive(Debug, Default)]
enum Phase {
    /// raftkv has never run here.
    #[default]
    Etcd,
    Down,
    Meeting(Box<Process>),
    /// It was selected, and its files are not complete yet.
    Finishing,
    /// A member of the cluster of this source.
    Serving(u64),
}

#[derive(Debug, Default)]
struct Machine {
    phase: Phase,
    ballot: Ballot,
    lost: Vec<u64>,
    is_gone: bool,
}

struct World {
    random: Rng,
    etcd: Etcd,
    machines: BTreeMap<u64, Machine>,
    sources: Vec<u64>,
    /// Candidates that a voter has given up and could not hear. No rule can keep such a source from being a second one.
    unheard: BTreeSet<u64>,
    /// Share of the messages that are lost, in percent.
    loss: u8,
    /// A bit for each member on one side of a partition.
    side: u64,
    has_wrong_settings: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Rng::with_seed(seed);
        let mut ids: Vec<u64> = (1..=MAX).collect();
        random.shuffle(&mut ids);
        let founders = &ids[..random.choice([1, 2, 3, 3, 3, 4, 5]).unwrap()];
        let mut etcd = Etcd::new(founders);
        etcd.damaged = (random.u8(..4) == 0).then_some(ids[0]);
        etcd.has_fixed_members = random.u8(..3) == 0;
        etcd.raises_alarms = random.bool();
        let machines = (1..=MAX).map(|id| (id, Machine::default())).collect();
        let mut world = World {
            loss: random.choice([0, 0, 10, 30]).unwrap(),
            has_wrong_settings: random.u8(..4) == 0,
            side: 0,
            random,
            etcd,
            machines,
            sources: Vec::new(),
            unheard: BTreeSet::new(),
        };
        // A restored cluster has no past.
        for _ in 0..world.random.choice([0, 0, 40, 100, 200]).unwrap() {
            let id = world.random.u64(1..=MAX);
            match world.random.u8(..12) {
                0 => world.stop_etcd(id),
                1..=3 => world.start_etcd(id),
                _ => world.etcd.step(&mut world.random),
            }
        }
        world
    }

    fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    fn start_etcd(&mut self, id: u64) {
        let machine = &self.machines[&id];
        if matches!(machine.phase, Phase::Etcd)
            && !machine.is_gone
            && members_after(&self.etcd.acknowledged).contains_key(&id)
        {
            self.etcd.members.entry(id).or_default().is_running = true;
        }
    }

    fn stop_etcd(&mut self, id: u64) {
        if let Some(member) = self.etcd.members.get_mut(&id) {
            member.stop();
        }
    }

    fn view(&self, id: u64) -> View {
        let listed = members_after(&self.etcd.acknowledged).into_keys();
        node::view(id, &self.etcd.members[&id], &self.machines[&id].lost, listed)
    }

    /// Starts or restarts raftkv, unless the member is in a cluster. The checks are those before a meeting.
    fn start(&mut self, id: u64) {
        let machine = &self.machines[&id];
        if machine.is_gone
            || matches!(machine.phase, Phase::Serving(_))
            || !self.etcd.members.contains_key(&id)
        {
            return;
        }
        self.stop_etcd(id);
        let (view, files, machine) = (self.view(id), &self.etcd.members[&id], &self.machines[&id]);
        let may_meet = !has(files.committed(), Request::Remove(id))
            && !machine.lost.contains(&id)
            && view.can_be_enough();
        let hash = u64::from(self.etcd.damaged == Some(id));
        self.machine(id).phase = match may_meet {
            true => Phase::Meeting(Box::new(Process::new(Meeting::new(
                view,
                Some(hash),
                machine.ballot,
            )))),
            false => Phase::Down,
        };
    }

    fn crash(&mut self, id: u64) {
        let phase = &mut self.machine(id).phase;
        if matches!(phase, Phase::Meeting(_) | Phase::Finishing) {
            *phase = Phase::Down;
        }
    }

    /// The operator takes this member, or the one that has its vote, for lost. The others restart with that setting,
    /// and meet for a while.
    fn give_up_everywhere(&mut self, id: u64) -> Result<(), Violation> {
        let lost = self.machines[&id].ballot.vote.map_or(id, |vote| vote.member);
        let others = || (1..=MAX).filter(|id| *id != lost);
        for id in others() {
            self.machine(id).lost = vec![lost];
            if !matches!(self.machines[&id].phase, Phase::Etcd) {
                self.start(id);
            }
        }
        (0..self.random.u64(..6 * MAX)).try_for_each(|_| others().try_for_each(|id| self.advance(id)))
    }

    fn reply_to(&mut self, asking: u64, id: u64) -> Reply {
        let machine = &self.machines[&id];
        match &machine.phase {
            _ if (self.side >> id ^ self.side >> asking) & 1 == 1 => Reply::Nothing,
            _ if machine.is_gone || self.random.u8(..100) < self.loss => Reply::Nothing,
            Phase::Etcd if self.etcd.members.get(&id).is_some_and(|member| member.is_running) => Reply::Etcd,
            Phase::Meeting(process) => Reply::Waiting(process.statement.clone()),
            Phase::Serving(_) => Reply::Cluster,
            Phase::Etcd | Phase::Down | Phase::Finishing => Reply::Nothing,
        }
    }

    /// Lets a node ask one member, end its round, or finish its import.
    fn advance(&mut self, id: u64) -> Result<(), Violation> {
        let machine = self.machines.get_mut(&id).unwrap();
        let process = match &mut machine.phase {
            Phase::Meeting(process) => process,
            Phase::Finishing => return self.finish(id),
            _ => return Ok(()),
        };
        if !process.unasked.is_empty() {
            let other = process
                .unasked
                .swap_remove(self.random.usize(..process.unasked.len()));
            let reply = self.reply_to(id, other);
            if let Phase::Meeting(process) = &mut self.machine(id).phase {
                process.replies.push((other, reply));
            }
            return Ok(());
        }
        let step = process.step();
        let is_silent = |id: &u64| process.silences.get(id).is_some_and(|time| *time >= SILENCE);
        let candidate = machine.ballot.vote.map(|vote| vote.member);
        self.unheard
            .extend(candidate.filter(|id| machine.lost.contains(id) && is_silent(id)));
        machine.ballot = process.meeting.ballot();
        match step {
            Step::Import => machine.phase = Phase::Finishing,
            Step::Join(address, _) => {
                let Phase::Serving(source) = self.machines[&node::id_at(&address)].phase else {
                    panic!("only a member of a cluster is joined");
                };
                self.machine(id).phase = Phase::Serving(source);
            }
            Step::Wait(_) => process.begin_round(),
        }
        Ok(())
    }

    fn finish(&mut self, id: u64) -> Result<(), Violation> {
        let (files, view) = (&self.etcd.members[&id], self.view(id));
        let is_witness = |other: u64| {
            self.etcd
                .members
                .get(&other)
                .is_some_and(|witness| witness.position() == files.position())
        };
        let is_detectable = view.corrupt.contains(&id) || view.awaited().any(|member| is_witness(member.id));
        if self.etcd.damaged == Some(id) && is_detectable {
            return Err(Violation::WrongData);
        }
        if !files.log.starts_with(&self.etcd.acknowledged) {
            return Err(Violation::LostWrite);
        }
        self.machine(id).phase = Phase::Serving(id);
        self.sources.push(id);
        match self
            .sources
            .iter()
            .filter(|id| !self.unheard.contains(id))
            .count()
        {
            0 | 1 => Ok(()),
            _ => Err(Violation::TwoSources),
        }
    }

    fn step_etcd(&mut self) -> Result<(), Violation> {
        let before = self.etcd.acknowledged.len();
        self.etcd.step(&mut self.random);
        match self.sources.is_empty() || self.etcd.acknowledged.len() == before {
            true => Ok(()),
            false => Err(Violation::EtcdCommits),
        }
    }

    fn run_with_faults(&mut self) -> Result<(), Violation> {
        // Some members stay with etcd until the end.
        let staying = self.random.u64(..) & self.random.u64(..) & self.random.u64(..);
        for _ in 0..self.random.usize(50..400) {
            let id = *self.random.choice(self.etcd.members.keys()).unwrap();
            let is_stopped = matches!(self.machines[&id].phase, Phase::Etcd | Phase::Down);
            match self.random.u8(..200) {
                0..=19 if staying >> id & 1 == 0 && is_stopped => self.start(id),
                20..=27 if !is_stopped => self.start(id),
                28 => self.crash(id),
                29..=31 => {
                    let id = self.random.u64(1..=MAX);
                    self.start_etcd(id);
                }
                32 if self.random.bool() => {
                    self.stop_etcd(id);
                    self.crash(id);
                    self.machine(id).is_gone = true;
                }
                33 if self.has_wrong_settings => self.give_up_everywhere(id)?,
                34..=38 if self.has_wrong_settings => {
                    self.crash(id);
                    self.machine(id).lost = (1..=MAX).filter(|_| self.random.u8(..4) == 0).collect();
                }
                41..=54 => {
                    self.side = self
                        .random
                        .choice([0, 1 << id, 1 << id, self.side | 1 << id])
                        .unwrap()
                }
                55..=68 => self.step_etcd()?,
                _ => self.advance(id)?,
            }
        }
        // If etcd can still commit, it now does.
        (1..=MAX).for_each(|id| self.start_etcd(id));
        (0..30).try_for_each(|_| self.step_etcd())
    }

    /// The operator stops etcd, gives up the machines that were in use and are gone, and starts raftkv on all others.
    fn run_without_faults(&mut self) -> Result<(), Violation> {
        let was_used = |id: u64| {
            has(&self.etcd.acknowledged, Request::Publish(id))
                || !matches!(self.machines[&id].phase, Phase::Etcd)
        };
        let lost: Vec<u64> = (1..=MAX)
            .filter(|id| self.machines[id].is_gone && was_used(*id))
            .collect();
        (self.loss, self.side) = (0, 0);
        for id in 1..=MAX {
            self.stop_etcd(id);
            self.machine(id).lost.clone_from(&lost);
            self.crash(id);
        }
        if !self.sources.is_empty() {
            return Ok(());
        }
        (1..=MAX).for_each(|id| self.start(id));
        let is_due = self.is_due();
        let mut order: Vec<u64> = (1..=MAX).collect();
        for _ in 0..14 * MAX {
            self.random.shuffle(&mut order);
            order.iter().try_for_each(|id| self.advance(*id))?;
        }
        let waits = |id: u64| matches!(self.machines[&id].phase, Phase::Meeting(_));
        match self.sources.first() {
            None if is_due => Err(Violation::NoProgress),
            Some(source)
                if members_after(&self.etcd.members[source].log)
                    .into_keys()
                    .any(waits) =>
            {
                Err(Violation::NoProgress)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether etcd could elect the healthy voter with the newest log, or it is alone with a new voter.
    fn is_due(&self) -> bool {
        let files = &self.etcd.members;
        let is_present = |id: &u64| matches!(self.machines[id].phase, Phase::Meeting(_));
        let is_fit = |id: &u64| {
            is_present(id) && self.etcd.damaged != Some(*id) && voters_after(&files[id].log).contains(id)
        };
        let Some(best) = (1..=MAX)
            .rev()
            .filter(is_fit)
            .max_by_key(|id| files[id].position())
        else {
            return false;
        };
        let own = &files[&best];
        let has_started = |id: u64| has(own.committed(), Request::Publish(id));
        // A lagging member may know no present member.
        let finds_others = |id: u64| {
            id == best
                || self
                    .view(id)
                    .others()
                    .any(|other| is_present(&other.name[1..].parse().unwrap()))
        };
        let is_elected = |entries: &[etcd::Entry]| {
            let voters = voters_after(entries);
            let granting = voters
                .iter()
                .filter(|id| is_present(id) && finds_others(**id) && files[id].position() <= own.position());
            2 * granting.count() > voters.len()
                || (voters.len() == 2
                    && voters.contains(&best)
                    && voters.iter().all(|id| has_started(*id) == (*id == best)))
        };
        let is_damage_known = |id: u64| {
            let equals =
                (1..=MAX).filter(|other| is_present(other) && files[other].position() == own.position());
            !is_present(&id)
                || files[&id].position() < own.position()
                || has(&own.log, Request::MarkCorrupt(id))
                || (files[&id].position() == own.position()
                    && equals.count() > 2
                    && self.etcd.has_fixed_members)
        };
        let is_accounted_for = |id: u64| is_present(&id) || self.machines[&id].is_gone || !has_started(id);
        is_elected(own.committed())
            && is_elected(&own.log)
            && self.etcd.damaged.is_none_or(is_damage_known)
            && voters_after(&own.log).into_iter().all(is_accounted_for)
    }
}

/// Returns whether there is a source at the end.
fn run(seed: u64) -> Result<bool, Violation> {
    let mut world = World::new(seed);
    world.run_with_faults()?;
    world.run_without_faults()?;
    Ok(!world.sources.is_empty())
}

#[test]
fn no_order_of_starts_crashes_and_losses_breaks_the_import() {
    let seeds = std::env::var("MEETING_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let imports =
        (0..seeds).filter(|seed| run(*seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}")));
    assert!(imports.count() as u64 > seeds / 2);
}

#[test]
fn the_search_finds_each_planted_fault() {
    use Violation::{EtcdCommits, LostWrite, NoProgress, TwoSources, WrongData};
    // The search begins at the seed that has found the fault before, which only saves time.
    let faults = [
        ("no_votes_needed", TwoSources, 1),
        ("no_votes_needed", EtcdCommits, 419),
        ("half_is_enough", TwoSources, 1),
        ("vote_forgotten", TwoSources, 1387),
        ("vote_ends_with_silence", TwoSources, 493),
        ("lost_member_not_heard", TwoSources, 986),
        ("vote_for_older_log", LostWrite, 68),
        ("alarm_ignored", WrongData, 3),
        ("hash_ignored", WrongData, 24),
        ("waits_for_unstarted", NoProgress, 8),
        ("never_withdraws", NoProgress, 1),
        ("members_not_learned", NoProgress, 1583),
    ];
    for (fault, violation, first) in faults {
        FAULT.set(fault);
        let found = (first..SEEDS)
            .chain(0..first)
            .find(|seed| run(*seed) == Err(violation));
        let seed = found.unwrap_or_else(|| panic!("{fault} causes no {violation:?}"));
        println!("{fault}: {violation:?} with seed {seed}");
    }
}
