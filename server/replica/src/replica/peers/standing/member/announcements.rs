//! Which process has the identity of a member? Members announce their addresses and incarnations to each other. So an address
//! may change while the identity stays, a removed node learns of its removal, and copies of a data directory are detected.
//!
//! ```text
//! start ──(the stored address is this node's)──► participates ──(Duplicate, Removed)──► suspended
//!   └─────(another address is stored)──────────► asks ──(Welcome)──► participates
//!                                                  └────(Original)─► suspended until it stops
//! ```
//! A node that asks or is suspended neither sends nor accepts consensus messages: it does not vote or
//! acknowledge entries. Of two processes with one identity, one that has missed a move loses. If no record tells them apart, the
//! one that is known to be alive wins; the later one waits until nobody has heard of the other for [`ALIVE`].
//!
//! Silence proves a move only if the two have never run side by side. So a suspended node also calls the address of the
//! other process. An answer that names its incarnation proves that it is a *known copy*; announcements prove nothing,
//! because they can be late. A known copy stays suspended, and tells the members. They remember its address, so that a
//! restart of the copy does not help it.

use std::collections::BTreeSet;

use raftkv_protocol::internal::{Condition, FenceCause, NodeMessage, Residence};
use raftkv_protocol::{Address, MembershipStatus, MembershipStatusReply, NodeId, Presence};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::super::{ALIVE, ASK_INTERVAL, TELL_INTERVAL, WARNING};
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::members::is_only_voter;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::{Contender, Part, Seen, lease_drift_ppm};
use crate::replica::{LogEvent, Warning, WarningKind};

/// What a process with the identity of a member is.
#[derive(Debug, PartialEq, Eq)]
enum Ruling {
    Itself,
    /// It has missed the committed move to this address.
    Outdated(Address),
    /// The member is, or may be, at this address.
    Duplicate(Address),
    /// Consensus messages arrive, and their source has not announced itself yet.
    Unsure,
}

impl Peers {
    /// Announces this node's address and incarnation to all other members.
    pub(super) fn tell_presence(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if now < core.presences.next_telling {
            return;
        }
        let interval = if core.mode().votes {
            TELL_INTERVAL
        } else {
            ASK_INTERVAL
        };
        core.presences.next_telling = now.after(interval);
        // Until a removal is committed, the log can be truncated before it.
        if core.members.latest_index() <= core.raft.commit() {
            core.presences
                .forget_former_members(core.members.current(), now, ALIVE);
        }
        let ours = &core.config.introduction;
        let members = core.members.current().everyone().map(|member| member.identity);
        let mut others = BTreeSet::from_iter(members.filter(|member| *member != ours.identity));
        // A switch can make new learners the only voters at once, so their links to each other need a proof.
        let is_learner = |node: NodeId| !core.raft.configuration().is_voter(raft::NodeId(node.0));
        let needs_proof = |other| {
            is_learner(ours.identity) && is_learner(other) && !mutant("new_learners_taken_for_linked")
        };
        let is_missed = |other: &NodeId| match core.presences.last_heard(*other) {
            Some(heard) => now.since(heard) >= ALIVE,
            None => needs_proof(*other) || now.since(core.started_at) >= ALIVE,
        };
        self.member.misses = others.iter().copied().filter(is_missed).collect();
        let other_process = match &core.presences.part {
            Part::Asks => core.members.address(core.raft.id()),
            Part::Duplicate { address, .. } => Some(address),
            Part::Copy { original } => return report_copy(core, original, out),
            _ => None,
        };
        if let Some(to) = other_process.filter(|to| **to != ours.address) {
            // If this node is a copy, its original answers there.
            self.announce(core, to, out);
        }
        self.report_urls(core, out);
        // Members that moved at the same time as this node may be at the addresses in the flags.
        for to in &self.member.unlisted_peers {
            self.announce(core, to, out);
        }
        let learned = core.presences.learned_addresses.keys();
        others.extend(learned.filter(|other| core.is_new(**other)));
        for other in others.into_iter().filter(|other| *other != ours.identity) {
            let known = core.address_of(raft::NodeId(other.0));
            // A member that has moved while this node was away cannot call it, if this node has moved too.
            let is_silent = core.presences.address(other).is_none() && !mutant("reported_move_ignored");
            let reported = core.presences.learned_addresses.get(&other);
            let reported = reported.filter(|_| is_silent && reported != known);
            for to in known
                .into_iter()
                .chain(reported)
                .filter(|to| **to != ours.address)
            {
                self.announce(core, to, out);
                Peers::report_disk(core, now, to, out);
            }
        }
    }

    /// Participates again if no other process was reported for [`ALIVE`] and there is no other voter that
    /// could confirm this node.
    pub(crate) fn end_silent_accusation(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        let Part::Duplicate { since, .. } = core.presences.part else {
            return;
        };
        let is_alone = is_only_voter(core.members.current(), core.config.introduction.identity);
        if is_alone && now.since(since) >= ALIVE {
            mark("the only voter takes part again, nobody spoke of a rival");
            core.presences.part = Part::Takes;
            out.log_event(LogEvent::TakesPart);
        }
    }

    /// Handles the announcement of a member.
    pub(crate) fn presence_received(
        &mut self,
        core: &mut Core,
        now: Time,
        presence: &Presence,
        out: &mut Outbox,
    ) {
        let (identity, address) = (presence.identity, &presence.address);
        let (members, ours) = (core.members.current(), &core.config.introduction);
        if core.presences.is_removed() {
            return mark("a removed node judges nobody");
        } else if presence.cluster != members.cluster {
            mark("called by a member of another cluster");
            self.answer_superseded_caller(core, now, presence, out);
            return self.exchange_lists(core, now, address, out);
        } else if core.presences.fence().is_some() {
            // An older copy does not list the later members. They warn of its fence only if it announces itself to them.
            if core.is_new(identity) && !mutant("fenced_copy_ignores_later_members") {
                core.presences.learn(identity, address);
            }
            return;
        }
        let said = self.statements.at(now, address).expect("it has been heard");
        let (condition, residence) = (said.condition(), said.residence());
        let term_start = said.account.as_ref().and_then(|account| account.term_start);
        if identity == ours.identity {
            let own = core.residence(identity, core.raft.last().index);
            let is_outdated = has_missed(&ours.address, own.as_ref(), residence);
            if *address != ours.address && core.mode().votes && !is_outdated {
                mark("our own identity spoke to us from another process");
                let (address, copy) = (ours.address.clone(), presence.incarnation);
                out.send(&presence.address, NodeMessage::Original { address, copy });
            }
            return;
        }
        let Some(stored) = members.member(raft::NodeId(identity.0)) else {
            return match core.members.as_of(core.raft.commit()).was_removed(identity) {
                true => core.tell_removed(identity, address, out),
                // This node may lag: the sender may be a member that the local log does not list yet.
                false => core.presences.learn(identity, address),
            };
        };
        if condition == Some(Condition::Fenced(FenceCause::Outdated)) {
            self.member.copy_heard = Some((presence.clone(), now));
            return;
        }
        let founder = members.members.iter().min_by_key(|member| &member.name);
        let is_founder = founder.is_some_and(|founder| founder.identity == ours.identity);
        let (stored, incarnation) = (stored.address.clone(), presence.incarnation);
        let verdict = self.judge_by_records(core, now, presence, residence);
        let status = match verdict.unwrap_or_else(|| self.judge_by_life(core, now, presence, stored)) {
            Ruling::Outdated(address) => {
                mark("former machine of a moved member refused");
                return out.send(&presence.address, NodeMessage::Outdated { incarnation, address });
            }
            Ruling::Duplicate(address) => {
                mark("second process with a member's identity refused");
                MembershipStatus::Duplicate { address }
            }
            Ruling::Unsure => return mark("presence at another address than the stored one heard out"),
            Ruling::Itself => {
                self.take_note(core, now, presence, condition, out);
                let term_start = term_start.map(|(term, index)| (raft::Term(term), raft::Index::new(index)));
                if let Some((term, Some(index))) = term_start {
                    let leader = raft::NodeId(identity.0);
                    core.raft
                        .check_term_start(now, leader, raft::EntryId { term, index });
                }
                if is_founder {
                    // The first election begins as soon as another member has a log and can vote.
                    mark("the founder may lead first");
                    core.raft.campaign_first(now);
                }
                core.raft.member_appeared(now);
                MembershipStatus::Welcome
            }
        };
        core.tell_status((identity, incarnation), status, address, out);
    }

    /// Judges a process by the recorded moves of its member (R108); `None`: they say nothing. Consensus messages go only to
    /// the address of a process that has passed. So an outdated one gets no request for its vote, and no answer to its own.
    fn judge_by_records(
        &self,
        core: &Core,
        now: Time,
        presence: &Presence,
        seen: Option<&Residence>,
    ) -> Option<Ruling> {
        planted!("outdated_process_welcomed" => return None);
        // A log that ends before the admission of its node has no address to compare.
        let has_left = seen.is_none()
            && (core.members.roster()).has_been_at(
                core.members.first(),
                presence.identity,
                &presence.address,
            )
            && !mutant("former_machine_without_entries_welcomed");
        let missed = |as_of| {
            let record = core.residence(presence.identity, as_of)?;
            let is_left_behind = has_left && presence.address != record.address;
            (is_left_behind || has_missed(&presence.address, seen, Some(&record))).then_some(record.address)
        };
        let latest = missed(core.raft.last().index);
        if let Some(address) = missed(core.raft.commit()).filter(|_| latest.is_some()) {
            return Some(Ruling::Outdated(address));
        }
        // That move may not be committed. A process at a third address may have moved again before it received the entry.
        if let Some(address) = latest.filter(|_| seen.is_some_and(|seen| seen.address == presence.address)) {
            return Some(Ruling::Duplicate(address));
        }
        // It may have seen a move that the process which is known so far has missed.
        let known = core.presences.address(presence.identity)?;
        let is_newer = has_missed(known, self.statements.at(now, known)?.residence(), seen);
        (is_newer && !mutant("first_speaker_keeps_the_identity")).then_some(Ruling::Itself)
    }

    /// Judges a process by the one that is known to be alive, if there is one.
    fn judge_by_life(&mut self, core: &mut Core, now: Time, presence: &Presence, stored: Address) -> Ruling {
        let process = (presence.identity, presence.address.clone());
        let copy = self.member.copies.get(&process);
        let is_copy = copy.is_some_and(|last| last.is_none() || self.last_entry_at(&process.1) <= *last);
        if is_copy && presence.address != stored && !mutant("copy_forgotten_by_the_members") {
            self.hear_copy(presence, now);
            return Ruling::Duplicate(stored);
        }
        let Some(seen) = core.presences.seen.get_mut(&presence.identity).filter(|seen| {
            let is_other = seen.address != presence.address && seen.incarnation != Some(presence.incarnation);
            is_other && seen.heard.is_some_and(|heard| now.since(heard) < ALIVE)
        }) else {
            return Ruling::Itself;
        };
        seen.contender
            .take_if(|other| other.incarnation != presence.incarnation);
        let contender = seen.contender.get_or_insert_with(|| Contender {
            incarnation: presence.incarnation,
            address: presence.address.clone(),
            since: now,
        });
        let verdict = match seen.incarnation {
            Some(_) => Ruling::Duplicate(seen.address.clone()),
            None if now.since(contender.since) > TELL_INTERVAL * 2 => return Ruling::Itself,
            None => Ruling::Unsure,
        };
        planted!("copy_inferred_from_announcements" => self.hear_copy(presence, now));
        verdict
    }

    fn last_entry_at(&self, address: &Address) -> Option<(u64, u64)> {
        Some(self.statements.last_at(address)?.account.as_ref()?.last)
    }

    /// Notes the announcement of a known copy.
    pub(crate) fn hear_copy(&mut self, presence: &Presence, now: Time) {
        let last = self.last_entry_at(&presence.address);
        self.member
            .copies
            .insert((presence.identity, presence.address.clone()), last);
        self.member.copy_heard = Some((presence.clone(), now));
    }

    pub(super) fn copy_warning(&self, now: Time) -> Option<Warning> {
        let (Presence { name, address, .. }, heard) = self.member.copy_heard.as_ref()?;
        (now.since(*heard) < WARNING).then(|| {
            WarningKind::CopiedDirectory.warning(format!(
                "the server at {address} runs on a copy of the data directory of {name}, and does not \
                 serve: stop it. The data of the cluster is not affected. To make another cluster from a \
                 copy, run `raftkv recover --new-cluster --drill` on it"
            ))
        })
    }

    /// Handles the answer of another process with this identity to the incarnation `copy`.
    pub(crate) fn original_answered(core: &mut Core, original: Address, copy: u64) {
        // A process that has taken part meanwhile may have more than its original, so the members decide.
        let is_waiting = matches!(core.presences.part, Part::Asks | Part::Duplicate { .. });
        if is_waiting && copy == core.presences.incarnation && !mutant("copy_ignores_its_original") {
            let was_asking = core.presences.part == Part::Asks;
            core.presences.part = Part::Copy { original };
            core.presences.tell_now();
            if was_asking {
                core.set_aside();
            }
        }
    }

    /// Stores the announcement of a member.
    fn take_note(
        &mut self,
        core: &mut Core,
        now: Time,
        presence: &Presence,
        condition: Option<Condition>,
        out: &mut Outbox,
    ) {
        let seen = Seen {
            incarnation: Some(presence.incarnation),
            address: presence.address.clone(),
            heard: Some(now),
            lease_drift_ppm: presence.lease_drift_ppm,
            contender: None,
        };
        let member = &mut self.member;
        let copy_heard = &mut member.copy_heard;
        copy_heard.take_if(|(copy, _)| copy.address == seen.address);
        let before = core.presences.seen.insert(presence.identity, seen);
        let has_started = before.and_then(|before| before.incarnation) != Some(presence.incarnation);
        if has_started {
            core.clock.member_updated(now);
            // A change of the voters waits for reports about disks and links (R64).
            core.presences.tell_now();
        }
        if has_started && !mutant("start_of_another_member_ignored") {
            core.presences.start_without_leader = Some(now);
            // Its vote can arrive before the next poll.
            core.skip_forgotten_terms(now);
        }
        let ours = lease_drift_ppm(core.config.raft.leader_leases);
        if ours != presence.lease_drift_ppm {
            let (peer, theirs) = (presence.name.clone(), presence.lease_drift_ppm);
            let event = LogEvent::LeasesDiffer { peer, ours, theirs };
            member.logged.log(now, event, out);
        }
        let stored = core.members.current().member(raft::NodeId(presence.identity.0));
        let is_moved =
            stored.is_some_and(|member| member.address != presence.address || member.http != presence.http);
        if is_moved {
            // A process that hears nobody at its new address has promised nothing there, and can return to its old one.
            if condition.is_none_or(|condition| condition == Condition::Votes) {
                self.changes
                    .moved(presence.identity, &presence.address, presence.http.as_ref());
            }
            // The member may not know all present members.
            self.introduce(core, now, &presence.address, out);
        }
    }

    /// Handles this node's membership status, as reported by a member.
    pub(crate) fn membership_status_received(
        &mut self,
        core: &mut Core,
        now: Time,
        reply: &MembershipStatusReply,
        out: &mut Outbox,
    ) {
        // A removal applies to every incarnation.
        let is_this_life = reply.incarnation == core.presences.incarnation
            || reply.membership_status == MembershipStatus::Removed;
        let is_ours = reply.to == core.config.introduction.identity
            && is_this_life
            && reply.cluster == core.members.current().cluster;
        if !is_ours {
            return mark("verdict on another node or life ignored");
        }
        let next = match (&reply.membership_status, &core.presences.part) {
            (MembershipStatus::Welcome, Part::Takes) => return core.raft.member_appeared(now),
            // The member that reported the duplicate may know more than the one that sent `Welcome`.
            (MembershipStatus::Welcome, Part::Duplicate { since, .. }) if now.since(*since) < ALIVE => return,
            // A removal is final, so any other reply is late, or comes from a member that lags.
            (_, Part::Removed | Part::Waits { .. } | Part::Fenced(_)) => return,
            (MembershipStatus::Welcome, Part::Duplicate { .. } | Part::Asks) => Part::Takes,
            (MembershipStatus::Removed, _) => Part::Removed,
            (_, Part::Copy { .. }) => return,
            (MembershipStatus::Duplicate { address }, _) => Part::Duplicate {
                address: address.clone(),
                since: now,
            },
        };
        let (did, does) = (core.mode().votes, next == Part::Takes);
        let is_news = std::mem::discriminant(&next) != std::mem::discriminant(&core.presences.part);
        core.presences.part = next;
        if does && !did {
            mark("node takes part after it asked");
            core.presences.tell_now();
            out.log_event(LogEvent::TakesPart);
        } else if !does && is_news {
            mark("node set aside");
            core.set_aside();
        }
    }
}

/// Returns whether the process at `address`, whose own configuration is `seen`, has missed the move in `record`.
fn has_missed(address: &Address, seen: Option<&Residence>, record: Option<&Residence>) -> bool {
    seen.zip(record).is_some_and(|(seen, record)| {
        seen.entry < record.entry && seen.address != record.address && *address != record.address
    })
}

/// Tells all members that this process is a copy. It sends no announcement: a member that has just started would take
/// that for a move.
fn report_copy(core: &Core, original: &Address, out: &mut Outbox) {
    let members = core.members.current().everyone();
    let others = members.filter(|member| member.identity != core.config.introduction.identity);
    let addresses = others.filter_map(|member| core.address_of(raft::NodeId(member.identity.0)));
    for to in addresses.chain([original]) {
        out.send(to, NodeMessage::Copy(Box::new(core.presence())));
    }
}
