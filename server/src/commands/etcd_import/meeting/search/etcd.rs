//! A model of an etcd cluster: Raft with changes of one member at a time, which take effect when they are committed.

use std::collections::BTreeMap;

use fastrand::Rng;
use raftkv_etcd_data::LogPosition;

/// Members have the ids 1 to `MAX`.
pub(super) const MAX: u64 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Write,
    AddVoter(u64),
    AddLearner(u64),
    Promote(u64),
    Remove(u64),
    Publish(u64),
    MarkCorrupt(u64),
}

impl Request {
    pub(super) fn changes_members(self) -> bool {
        !matches!(
            self,
            Request::Write | Request::Publish(_) | Request::MarkCorrupt(_)
        )
    }
}

/// A term and a request.
pub(super) type Entry = (u64, Request);

/// The members after these entries, each with whether it votes.
pub(super) fn members_after(entries: &[Entry]) -> BTreeMap<u64, bool> {
    let mut members = BTreeMap::new();
    for (_, request) in entries {
        match *request {
            Request::AddVoter(id) | Request::Promote(id) => members.insert(id, true),
            Request::AddLearner(id) => members.insert(id, false),
            Request::Remove(id) => members.remove(&id),
            Request::Write | Request::Publish(_) | Request::MarkCorrupt(_) => None,
        };
    }
    members
}

pub(super) fn voters_after(entries: &[Entry]) -> Vec<u64> {
    let members = members_after(entries).into_iter();
    members.filter_map(|(id, votes)| votes.then_some(id)).collect()
}

pub(super) fn has(entries: &[Entry], wanted: Request) -> bool {
    entries.iter().any(|(_, request)| *request == wanted)
}

/// The files and the process of a member.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) log: Vec<Entry>,
    pub(super) commit: usize,
    pub(super) is_running: bool,
    term: u64,
    /// The length of each follower's log, while this member leads.
    matched: Option<BTreeMap<u64, usize>>,
}

impl Member {
    pub(super) fn position(&self) -> LogPosition {
        LogPosition {
            term: self.log.last().map_or(0, |(term, _)| *term),
            index: self.log.len() as u64,
        }
    }

    pub(super) fn committed(&self) -> &[Entry] {
        &self.log[..self.commit]
    }

    pub(super) fn stop(&mut self) {
        (self.is_running, self.matched) = (false, None);
    }
}

#[derive(Debug)]
pub(super) struct Etcd {
    /// The members that have a data directory.
    pub(super) members: BTreeMap<u64, Member>,
    /// The entries that a leader has committed.
    pub(super) acknowledged: Vec<Entry>,
    /// The member with wrong data.
    pub(super) damaged: Option<u64>,
    pub(super) raises_alarms: bool,
    pub(super) has_fixed_members: bool,
    last_term: u64,
}

impl Etcd {
    /// A cluster after its bootstrap or a restore. No member runs.
    pub(super) fn new(founders: &[u64]) -> Etcd {
        let log: Vec<Entry> = founders.iter().map(|id| (1, Request::AddVoter(*id))).collect();
        let member = Member {
            log: log.clone(),
            commit: log.len(),
            term: 1,
            ..Member::default()
        };
        Etcd {
            members: founders.iter().map(|id| (*id, member.clone())).collect(),
            acknowledged: log,
            damaged: None,
            raises_alarms: false,
            has_fixed_members: false,
            last_term: 1,
        }
    }

    /// Lets a running member do one thing.
    pub(super) fn step(&mut self, random: &mut Rng) {
        let running = self.members.iter().filter(|(_, member)| member.is_running);
        let running: Vec<u64> = running.map(|(id, _)| *id).collect();
        let leaders: Vec<u64> = running
            .iter()
            .copied()
            .filter(|id| self.members[id].matched.is_some())
            .collect();
        match (random.choice(leaders), random.u8(..20)) {
            (None, _) | (_, 0) => {
                if let Some(id) = random.choice(&running) {
                    self.campaign(*id, &running);
                }
            }
            (Some(leader), 1..=7) => self.propose(leader, random),
            (Some(leader), _) => {
                for follower in running {
                    if random.u8(..4) > 0 {
                        self.replicate(leader, follower);
                    }
                }
                self.commit(leader);
            }
        }
    }

    fn member(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).unwrap()
    }

    fn campaign(&mut self, id: u64, running: &[u64]) {
        let (voters, position) = (
            voters_after(self.members[&id].committed()),
            self.members[&id].position(),
        );
        let grants = |voter: &u64| running.contains(voter) && self.members[voter].position() <= position;
        let granting: Vec<u64> = voters.iter().copied().filter(grants).collect();
        if !voters.contains(&id) || 2 * granting.len() <= voters.len() {
            return;
        }
        self.last_term += 1;
        let term = self.last_term;
        for voter in granting {
            let voter = self.member(voter);
            (voter.term, voter.matched) = (term, None);
        }
        let leader = self.member(id);
        leader.matched = Some(BTreeMap::new());
        leader.log.push((term, Request::Write));
    }

    fn propose(&mut self, id: u64, random: &mut Rng) {
        let leader = &self.members[&id];
        let (members, subject) = (members_after(&leader.log), random.u64(1..=MAX));
        let has_started = |id: &u64| has(leader.committed(), Request::Publish(*id));
        let pending = &leader.log[leader.commit..];
        let may_change = !self.has_fixed_members
            && has_started(&id)
            && leader
                .committed()
                .last()
                .is_some_and(|(term, _)| *term == leader.term)
            && !pending.iter().any(|(_, request)| request.changes_members());
        let unpublished = members.keys().find(|id| {
            self.members.get(id).is_some_and(|member| member.is_running)
                && !has(&leader.log, Request::Publish(**id))
        });
        // etcd refuses a removal that leaves no majority of started voters.
        let rest: Vec<u64> = voters_after(&leader.log)
            .into_iter()
            .filter(|id| *id != subject)
            .collect();
        let may_remove = 2 * rest.iter().filter(|id| has_started(id)).count() > rest.len();
        let is_new = !has(&leader.log, Request::Remove(subject));
        let request = match (unpublished, members.get(&subject), random.u8(..8)) {
            (Some(id), _, 0..=6) => Request::Publish(*id),
            (_, None, 0..=1) if may_change && is_new => Request::AddVoter(subject),
            (_, None, 2..=3) if may_change && is_new => Request::AddLearner(subject),
            (_, Some(false), _) if may_change && has_started(&subject) => Request::Promote(subject),
            (_, Some(_), 0..=2) if may_change && may_remove => Request::Remove(subject),
            (_, _, 7) if self.raises_alarms => self.damaged.map_or(Request::Write, Request::MarkCorrupt),
            _ => Request::Write,
        };
        let leader = self.member(id);
        leader.log.push((leader.term, request));
    }

    fn replicate(&mut self, id: u64, to: u64) {
        let Member {
            log,
            commit,
            term,
            matched,
            ..
        } = self.members[&id].clone();
        if to == id || matched.is_none() || !members_after(&log[..commit]).contains_key(&to) {
            return;
        }
        let follower = self.member(to);
        if follower.term > term {
            self.member(id).matched = None;
            return;
        }
        let length = log.len();
        *follower = Member {
            log,
            commit: follower.commit.max(commit),
            is_running: true,
            term,
            matched: None,
        };
        self.member(id).matched.get_or_insert_default().insert(to, length);
    }

    fn commit(&mut self, id: u64) {
        let leader = self.member(id);
        let Some(matched) = &leader.matched else {
            return;
        };
        let length_at = |voter: u64| {
            if voter == id {
                leader.log.len()
            } else {
                matched.get(&voter).copied().unwrap_or(0)
            }
        };
        let mut lengths: Vec<usize> = voters_after(leader.committed())
            .into_iter()
            .map(length_at)
            .collect();
        lengths.sort_unstable();
        let length = lengths[(lengths.len() - 1) / 2];
        if length <= leader.commit || leader.log[length - 1].0 != leader.term {
            return;
        }
        leader.commit = length;
        let committed = leader.committed().to_vec();
        if has(&committed, Request::Remove(id)) {
            leader.stop();
        }
        if committed.len() > self.acknowledged.len() {
            assert!(
                committed.starts_with(&self.acknowledged),
                "the model of etcd is safe"
            );
            self.acknowledged = committed;
        }
    }
}
