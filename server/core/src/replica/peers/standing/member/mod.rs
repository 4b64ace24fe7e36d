//! A node with a log. It tells the others who it is, answers them, and carries out the verdicts of `decision.rs`.
//!
//! ```text
//! account.rs        what this node says about itself
//! announcements.rs  which process has the identity of a member
//! admission.rs      join requests of newcomers; replacement.rs has those for the place of a member
//! release.rs        the record that an operator has kept this cluster
//! restoring.rs      the beginning of a restored or recovered cluster
//! ```
//! **A cluster of one without writes rejoins,** like a node with damaged files, if a majority lists the node. Written data
//! needs the decision of an operator.

mod account;
mod admission;
mod announcements;
mod release;
pub(crate) mod replacement;
mod restoring;

use std::collections::{BTreeMap, BTreeSet};

use raftkv_protocol::internal::StopCause;
use raftkv_protocol::{Address, Introduction, NodeId, NodeName, Presence, Revision};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use self::replacement::Replacements;
use self::restoring::Restoring;
pub(crate) use self::restoring::WriteCounters;
use super::decision::{Standing, decide, is_listed};
use super::rivals::{Ground, Rival, is_contested};
use super::statements::Said;
use super::{ASK_INTERVAL, CALL_INTERVAL, LASTING, Logged, TELL_INTERVAL, WARNING};
use crate::membership::Membership;
use crate::replica::peers::Peers;
use crate::replica::shared::core::{Core, Ending};
use crate::replica::shared::members::{may_grow, others};
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::Part;
use crate::replica::types::restart::Restart;
use crate::replica::types::stop::{Defeat, Stop};
use crate::replica::{LogEvent, Output, Warning, WarningKind};

/// What a member keeps besides the statements of others.
#[derive(Debug)]
pub(crate) struct Insider {
    /// The addresses that the flags name, and the stored members do not.
    unlisted_peers: Vec<Address>,
    next_introduction: Time,
    /// The time until which nodes of older releases get no announcement.
    on_trial_until: Time,
    /// The next call to the silent members; `None`: there is none.
    next_call: Option<Time>,
    next_admission: Time,
    /// The members that were silent at the last announcement of this node.
    pub(in crate::replica::peers) misses: Vec<NodeId>,
    /// The cluster to which this one gives way, while the statements show it.
    rival: Option<Rival>,
    /// The number of running members that an operator has released, and the time of its last change.
    released: (usize, Time),
    /// The addresses at which known copies have run, and their last entries. A longer log there is another directory.
    copies: BTreeMap<(NodeId, Address), Option<(u64, u64)>>,
    /// The last announcement of a known copy, with its time.
    copy_heard: Option<(Presence, Time)>,
    pub(crate) restoring: Restoring,
    replacements: Replacements,
    logged: Logged,
}

impl Insider {
    pub(crate) fn new(core: &Core, now: Time) -> Insider {
        let (ours, stored) = (&core.config.introduction, &core.members.current().members);
        let listed = ours.peers.iter().map(|(_, address)| address);
        let is_unlisted =
            |at: &&Address| **at != ours.address && stored.iter().all(|one| one.address != **at);
        let unlisted_peers = Vec::from_iter(listed.filter(is_unlisted).cloned());
        Insider {
            next_introduction: match may_grow(core.members.bootstrap_payload().as_ref()) {
                _ if unlisted_peers.is_empty() => Time::NEVER,
                // Peers that are admitted automatically need not be notified first that they are not members.
                true => now.after(LASTING),
                false => now,
            },
            unlisted_peers,
            on_trial_until: now.after(TELL_INTERVAL),
            next_call: None,
            next_admission: Time(0),
            misses: Vec::new(),
            rival: None,
            released: (0, now),
            copies: BTreeMap::new(),
            copy_heard: None,
            restoring: Restoring::new(core, now),
            replacements: Replacements::default(),
            logged: Logged::default(),
        }
    }
}

/// Log event for flags that differ from the stored membership, which takes precedence.
pub(crate) fn ignored_flags(ours: &Introduction, stored: &Membership) -> Option<LogEvent> {
    let flags = BTreeSet::from_iter(ours.peers.iter().map(|(name, _)| name).chain([&ours.name]));
    let flags = Vec::from_iter(flags.into_iter().cloned());
    let mut stored: Vec<NodeName> = stored.members.iter().map(|member| member.name.clone()).collect();
    stored.sort();
    (others(ours).next().is_some() && flags != stored).then_some(LogEvent::FlagsIgnored { stored, flags })
}

impl Peers {
    /// Decides whether this node takes part, and carries that out. It precedes the timers of consensus.
    pub(crate) fn decide_part(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        self.follow_restore(core);
        core.presences.has_known_leader |= core.raft.leader().is_some();
        let has_given_way = core.presences.stop().map(|stop| stop.cause) == Some(StopCause::GaveWay);
        // A node that is suspended for another reason decides nothing.
        let is_free = core.mode().votes || matches!(core.presences.part, Part::Waits { .. });
        let is_open = (is_free && self.member.restoring.is_open())
            || ((is_free || has_given_way)
                && is_contested(core.members.current().cluster, &self.statements, now));
        self.member.rival = None;
        if !is_open || self.member.restoring.is_superseded() || core.lacks_own_admission() {
            return;
        }
        match decide(&self.own(core, now), &self.statements, now) {
            Standing::Wait(obstacle) => self.wait_restored(core, now, &obstacle, out),
            Standing::TakePart { awaits_peers } if is_free => self.begin_restored(core, awaits_peers),
            Standing::GiveWay(rival) => {
                planted!("second_cluster_of_several_serves_on" if !core.is_bootstrapped_alone() => return);
                if !has_given_way {
                    mark("a second cluster gave way");
                    let explanation = rival.explanation(&core.config.introduction);
                    core.stop(StopCause::GaveWay, explanation, out);
                    let (cluster, rival) = (core.members.current().cluster, rival.cluster);
                    let at_us = core.clock.own_wall_us(now).unwrap_or(0);
                    out.push(Output::RecordDefeat(Defeat {
                        cluster,
                        rival,
                        at_us,
                    }));
                }
                self.member.rival = Some(rival);
            }
            Standing::TakePart { .. } | Standing::Found(_) | Standing::Join => {}
        }
    }

    /// The reason why the node has to leave its data directory, as far as other nodes are the cause.
    pub(crate) fn restart(&self, core: &Core) -> Option<Restart> {
        let ground = self.member.rival.as_ref().map(|rival| rival.ground);
        let is_empty_substitute = matches!(
            ground,
            Some(Ground::Majority | Ground::Predecessor | Ground::OldRelease)
        ) && core.config.may_repair
            && core.is_bootstrapped_alone()
            && core.applied() == core.raft.last().index
            && (core.store.revision() == Revision(1) || mutant("written_cluster_of_one_given_up"));
        match self.member.restoring.is_superseded() {
            true => Some(Restart::Superseded),
            false => is_empty_substitute.then_some(Restart::SecondCluster),
        }
    }

    /// Handles the introduction of another node.
    pub(crate) fn meet(&mut self, core: &mut Core, now: Time, theirs: &Introduction, out: &mut Outbox) {
        if theirs.identity == core.config.introduction.identity {
            return;
        }
        let is_unused = self.note_restored_peer(core, now, &theirs.address);
        self.decide_part(core, now, out);
        let Some(formed) = &theirs.formed else {
            return self.meet_newcomer(core, now, theirs, out);
        };
        if formed.cluster == core.members.current().cluster {
            core.presences.learn(theirs.identity, &theirs.address);
            for member in &formed.members {
                core.presences.learn(member.identity, &member.address);
            }
            return;
        }
        self.exchange_lists(core, now, &theirs.address, out);
        // If one of the two has never served, there is no second cluster.
        if !is_unused && !self.member.restoring.is_superseded() {
            mark("foreign cluster met");
            self.member.logged.foreign_peer(now, theirs, formed.cluster, out);
            let ours = &core.config.introduction;
            if is_listed(ours, &theirs.address)
                && let Some(event) = ignored_flags(ours, core.members.current())
            {
                self.member.logged.log(now, event, out);
            }
        }
    }

    /// Sends the member list to a node of another cluster, which answers with its own. Then each side can decide.
    fn exchange_lists(&mut self, core: &Core, now: Time, with: &Address, out: &mut Outbox) {
        if !core.lacks_own_admission() && self.statements.take_turn(now, with, ASK_INTERVAL) {
            self.introduce(core, now, with, out);
        }
    }

    /// Repeats the messages that are due.
    pub(crate) fn repeat_statements(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if now >= self.member.next_introduction {
            // Then the log of either node shows what is wrong.
            self.member.next_introduction = now.after(LASTING);
            for to in &self.member.unlisted_peers {
                self.introduce(core, now, to, out);
            }
        }
        self.tell_presence(core, now, out);
        if self.member.next_call.is_none_or(|next| now >= next) {
            let has_called = self.call_silent_nodes(core, now, out);
            self.member.next_call = has_called.then(|| now.after(CALL_INTERVAL));
        }
        self.call_candidates(core, now, out);
    }

    pub(crate) fn next_statement(&self, core: &Core) -> Time {
        let next_call = self.member.next_call.unwrap_or(Time::NEVER);
        let next = core.presences.next_telling.min(self.member.next_introduction);
        next.min(next_call).min(self.next_admission(core))
    }

    /// Returns whether there was anybody to call. A node that starts in the place of a silent member thus hears of this
    /// cluster before it founds another.
    fn call_silent_nodes(&self, core: &Core, now: Time, out: &mut Outbox) -> bool {
        if matches!(core.presences.part, Part::Waits { .. }) {
            // The peers of a restored node are not yet its members.
            let peers = self.member.restoring.peers.iter();
            peers.for_each(|(_, address)| self.introduce(core, now, address, out));
            return true;
        }
        let (ours, mut has_called) = (&core.config.introduction, false);
        for member in &core.members.current().members {
            let heard = core.presences.last_heard(member.identity);
            let is_silent = heard.is_none_or(|at| now.since(at) > TELL_INTERVAL + CALL_INTERVAL * 2);
            if is_silent
                && member.identity != ours.identity
                && core.mode().votes
                && let Some(to) = core.address_of(raft::NodeId(member.identity.0))
                && *to != ours.address
            {
                has_called = true;
                self.announce(core, now, to, out);
            }
        }
        has_called
    }

    /// Warns of lost writes, other clusters, copies and repairs that have stopped.
    pub(crate) fn warnings(&self, core: &Core, now: Time) -> [Option<Warning>; 5] {
        let (ours, cluster) = (&core.config.introduction, core.members.current().cluster);
        let foreigners = self.statements.lists().filter(|(list, formed)| {
            let is_other = formed.cluster != cluster && list.node.identity != ours.identity;
            let is_in_use = !list.is_unused() && !self.member.restoring.is_superseded();
            is_other && is_in_use && now.since(list.at) < WARNING
        });
        let foreigner = foreigners.max_by_key(|(list, _)| list.at).map(|(list, formed)| {
            let Introduction { name, address, .. } = &list.node;
            let advice = match self.statements.last_at(address).is_some_and(Said::has_given_way) {
                true => ", which has stopped: switch it off, or let it join",
                false => ", so clients may write to two clusters: stop the nodes of the wrong one",
            };
            let flags = is_listed(ours, address).then_some(", or correct --peers");
            let (other, flags) = (formed.cluster, flags.unwrap_or_default());
            WarningKind::OtherCluster.warning(format!(
                "{name} at {address} belongs to another cluster ({other}){advice}{flags}"
            ))
        });
        [
            self.lost_writes_warning(core, now),
            foreigner.or_else(|| self.release_warning(core, now)),
            core.only_voter_warning(),
            self.copy_warning(now),
            self.rejoin_warning(core, now),
        ]
    }
}

impl Core {
    /// Leaves consensus until an operator decides. The first verdict stays.
    fn stop(&mut self, cause: StopCause, explanation: String, out: &mut Outbox) {
        if self.presences.stop().is_none() {
            let cluster = self.members.current().cluster;
            let stop = Stop {
                cluster,
                cause,
                explanation,
            };
            (self.presences.part, self.presences.released) = (Part::Stopped(stop.clone()), None);
            self.presences.tell_now();
            self.set_aside();
            out.push(Output::RecordStop(Box::new(stop)));
        }
    }

    /// Refuses all pending requests, because this node is suspended.
    fn set_aside(&mut self) {
        let reason = self.presences.explanation().unwrap_or_default();
        self.ending = Some(Ending::SetAside { reason });
    }

    /// Stops if Raft has met a leader that lacks committed entries of this node (R109).
    pub(crate) fn stop_at_other_history(&mut self, out: &mut Outbox) {
        if self.raft.has_other_history() && self.presences.stop().is_none() {
            let explanation = format!(
                "the leader lacks entries that this node has committed, up to entry {}, so the cluster has lost acknowledged \
                 writes, as after a start from an older copy. This node may have their only copy, and keeps its files. To \
                 read them, run `server recover --new-cluster` on a copy of its data directory, and start that at another \
                 address. If the cluster serves without this node, then move the directory away, and start this node empty. If it \
                 does not, empty no node: recover a copy of each history, compare their keys, and continue with one",
                self.raft.commit()
            );
            self.stop(StopCause::OtherHistory, explanation, out);
        }
    }
}
