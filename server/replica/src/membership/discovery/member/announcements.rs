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
//!
//! A configuration with a new address is proposed only when the process there votes, so a process that has promised nothing can
//! return. Configurations are ordered by term first, because an uncommitted one can have any index.
//!
//! Nodes that move at the same time without new `--peers` find each other only through a leader. So each must be able to form a
//! quorum with the members that have stayed, and none may need a repair. If the only voter moves while a forced promotion waits
//! for its learner, each can wait for the other until the voter starts at its former address again.

use std::collections::BTreeSet;

use raftkv_protocol::{
    Address, Announcement, FenceCause, MembershipStatus, MembershipStatusReply, NodeId, NodeMessage,
    Residence, VotingState,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::super::{ALIVE, ASK_INTERVAL, TELL_INTERVAL, WARNING};
use crate::membership::Peers;
use crate::state::members::is_only_voter;
use crate::state::outbox::Outbox;
use crate::state::participation::{Contender, Part, Seen, lease_drift_ppm};
use crate::state::shared::SharedState;
use crate::{LogEvent, Warning, WarningKind};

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
    pub(in crate::membership) fn tell_announcement(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        out: &mut Outbox,
    ) {
        if now < shared.participation.next_telling {
            return;
        }
        let interval = if shared.mode().votes {
            TELL_INTERVAL
        } else {
            ASK_INTERVAL
        };
        shared.participation.next_telling = now.after(interval);
        // Until a removal is committed, the log can be truncated before it.
        if shared.members.latest_index() <= shared.raft.commit() {
            shared
                .participation
                .forget_former_members(shared.members.current(), now, ALIVE);
        }
        let ours = &shared.config.introduction;
        let members = shared.members.current().everyone().map(|member| member.identity);
        let mut others = BTreeSet::from_iter(members.filter(|member| *member != ours.identity));
        // A switch can make new learners the only voters at once, so their links to each other need a proof.
        let is_learner = |node: NodeId| !shared.raft.configuration().is_voter(raft::NodeId(node.0));
        let needs_proof = |other| {
            is_learner(ours.identity) && is_learner(other) && !mutant("new_learners_taken_for_linked")
        };
        let is_missed = |other: &NodeId| match shared.participation.last_heard(*other) {
            Some(heard) => now.since(heard) >= ALIVE,
            None => needs_proof(*other) || now.since(shared.started_at) >= ALIVE,
        };
        self.member.misses = others.iter().copied().filter(is_missed).collect();
        let other_process = match &shared.participation.part {
            Part::Asks => shared.members.address(shared.raft.id()),
            Part::Duplicate { address, .. } => Some(address),
            Part::Copy { original } => return report_copy(shared, original, out),
            _ => None,
        };
        if let Some(to) = other_process.filter(|to| **to != ours.address) {
            // If this node is a copy, its original answers there.
            self.announce(shared, to, out);
        }
        self.report_urls(shared, out);
        // Members that moved at the same time as this node may be at the addresses in the flags.
        for to in &self.member.unlisted_peers {
            self.announce(shared, to, out);
        }
        let learned = shared.participation.learned_addresses.keys();
        others.extend(learned.filter(|other| shared.is_new(**other)));
        for other in others.into_iter().filter(|other| *other != ours.identity) {
            let known = shared.address_of(raft::NodeId(other.0));
            // A member that has moved while this node was away cannot call it, if this node has moved too.
            let is_silent = shared.participation.address(other).is_none() && !mutant("reported_move_ignored");
            let reported = shared.participation.learned_addresses.get(&other);
            let reported = reported.filter(|_| is_silent && reported != known);
            for to in known
                .into_iter()
                .chain(reported)
                .filter(|to| **to != ours.address)
            {
                self.announce(shared, to, out);
                Peers::report_disk(shared, now, to, out);
            }
        }
    }

    /// Participates again if no other process was reported for [`ALIVE`] and there is no other voter that
    /// could confirm this node.
    pub(crate) fn end_silent_accusation(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        let Part::Duplicate { since, .. } = shared.participation.part else {
            return;
        };
        let is_alone = is_only_voter(shared.members.current(), shared.config.introduction.identity);
        if is_alone && now.since(since) >= ALIVE {
            mark("the only voter takes part again, nobody spoke of a rival");
            shared.participation.part = Part::Takes;
            out.log_event(LogEvent::TakesPart);
        }
    }

    /// Handles the announcement of a member.
    pub(crate) fn announcement_received(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        announcement: &Announcement,
        out: &mut Outbox,
    ) {
        let (identity, address) = (announcement.identity, &announcement.address);
        let (members, ours) = (shared.members.current(), &shared.config.introduction);
        if shared.participation.is_removed() {
            return mark("a removed node judges nobody");
        } else if announcement.cluster != members.cluster {
            mark("called by a member of another cluster");
            self.answer_superseded_caller(shared, now, announcement, out);
            return self.exchange_lists(shared, now, address, out);
        } else if shared.participation.fence().is_some() {
            // An older copy does not list the later members. They warn of its fence only if it announces itself to them.
            if shared.is_new(identity) && !mutant("fenced_copy_ignores_later_members") {
                shared.participation.learn(identity, address);
            }
            return;
        }
        let said = self.node_reports.at(now, address).expect("it has been heard");
        let (condition, residence) = (said.condition(), said.residence());
        let term_start = said.account.as_ref().and_then(|account| account.term_start);
        if identity == ours.identity {
            let own = shared.residence(identity, shared.raft.last().index);
            let is_outdated = has_missed(&ours.address, own.as_ref(), residence);
            if *address != ours.address && shared.mode().votes && !is_outdated {
                mark("our own identity spoke to us from another process");
                let (address, copy) = (ours.address.clone(), announcement.incarnation);
                out.send(&announcement.address, NodeMessage::Original { address, copy });
            }
            return;
        }
        let Some(stored) = members.member(raft::NodeId(identity.0)) else {
            return match shared.members.as_of(shared.raft.commit()).was_removed(identity) {
                true => shared.tell_removed(identity, address, out),
                // This node may lag: the sender may be a member that the local log does not list yet.
                false => shared.participation.learn(identity, address),
            };
        };
        if condition == Some(VotingState::Fenced(FenceCause::Outdated)) {
            self.member.copy_heard = Some((announcement.clone(), now));
            return;
        }
        let founder = members.members.iter().min_by_key(|member| &member.name);
        let is_founder = founder.is_some_and(|founder| founder.identity == ours.identity);
        let (stored, incarnation) = (stored.address.clone(), announcement.incarnation);
        let verdict = self.judge_by_records(shared, now, announcement, residence);
        let status = match verdict.unwrap_or_else(|| self.judge_by_life(shared, now, announcement, stored)) {
            Ruling::Outdated(address) => {
                mark("former machine of a moved member refused");
                return out.send(
                    &announcement.address,
                    NodeMessage::Outdated { incarnation, address },
                );
            }
            Ruling::Duplicate(address) => {
                mark("second process with a member's identity refused");
                MembershipStatus::Duplicate { address }
            }
            Ruling::Unsure => return mark("presence at another address than the stored one heard out"),
            Ruling::Itself => {
                self.take_note(shared, now, announcement, condition, out);
                let term_start = term_start.map(|(term, index)| (raft::Term(term), raft::Index::new(index)));
                if let Some((term, Some(index))) = term_start {
                    let leader = raft::NodeId(identity.0);
                    shared
                        .raft
                        .check_term_start(now, leader, raft::EntryId { term, index });
                }
                if is_founder {
                    // The first election begins as soon as another member has a log and can vote.
                    mark("the founder may lead first");
                    shared.raft.campaign_first(now);
                }
                shared.raft.member_appeared(now);
                MembershipStatus::Welcome
            }
        };
        shared.tell_status((identity, incarnation), status, address, out);
    }

    /// Judges a process by the recorded moves of its member (R108); `None`: they say nothing. Consensus messages go only to
    /// the address of a process that has passed. So an outdated one gets no request for its vote, and no answer to its own.
    fn judge_by_records(
        &self,
        shared: &SharedState,
        now: Time,
        announcement: &Announcement,
        seen: Option<&Residence>,
    ) -> Option<Ruling> {
        planted!("outdated_process_welcomed" => return None);
        // A log that ends before the admission of its node has no address to compare.
        let has_left = seen.is_none()
            && (shared.members.member_table()).has_been_at(
                shared.members.first(),
                announcement.identity,
                &announcement.address,
            )
            && !mutant("former_machine_without_entries_welcomed");
        let missed = |as_of| {
            let record = shared.residence(announcement.identity, as_of)?;
            let is_left_behind = has_left && announcement.address != record.address;
            (is_left_behind || has_missed(&announcement.address, seen, Some(&record)))
                .then_some(record.address)
        };
        let latest = missed(shared.raft.last().index);
        if let Some(address) = missed(shared.raft.commit()).filter(|_| latest.is_some()) {
            return Some(Ruling::Outdated(address));
        }
        // That move may not be committed. A process at a third address may have moved again before it received the entry.
        if let Some(address) =
            latest.filter(|_| seen.is_some_and(|seen| seen.address == announcement.address))
        {
            return Some(Ruling::Duplicate(address));
        }
        // It may have seen a move that the process which is known so far has missed.
        let known = shared.participation.address(announcement.identity)?;
        let is_newer = has_missed(known, self.node_reports.at(now, known)?.residence(), seen);
        (is_newer && !mutant("first_speaker_keeps_the_identity")).then_some(Ruling::Itself)
    }

    /// Judges a process by the one that is known to be alive, if there is one.
    fn judge_by_life(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        announcement: &Announcement,
        stored: Address,
    ) -> Ruling {
        let process = (announcement.identity, announcement.address.clone());
        let copy = self.member.copies.get(&process);
        let is_copy = copy.is_some_and(|last| last.is_none() || self.last_entry_at(&process.1) <= *last);
        if is_copy && announcement.address != stored && !mutant("copy_forgotten_by_the_members") {
            self.hear_copy(announcement, now);
            return Ruling::Duplicate(stored);
        }
        let Some(seen) = shared
            .participation
            .seen
            .get_mut(&announcement.identity)
            .filter(|seen| {
                let is_other = seen.address != announcement.address
                    && seen.incarnation != Some(announcement.incarnation);
                is_other && seen.heard.is_some_and(|heard| now.since(heard) < ALIVE)
            })
        else {
            return Ruling::Itself;
        };
        seen.contender
            .take_if(|other| other.incarnation != announcement.incarnation);
        let contender = seen.contender.get_or_insert_with(|| Contender {
            incarnation: announcement.incarnation,
            address: announcement.address.clone(),
            since: now,
        });
        let verdict = match seen.incarnation {
            Some(_) => Ruling::Duplicate(seen.address.clone()),
            None if now.since(contender.since) > TELL_INTERVAL * 2 => return Ruling::Itself,
            None => Ruling::Unsure,
        };
        planted!("copy_inferred_from_announcements" => self.hear_copy(announcement, now));
        verdict
    }

    fn last_entry_at(&self, address: &Address) -> Option<(u64, u64)> {
        Some(self.node_reports.last_at(address)?.account.as_ref()?.last)
    }

    /// Notes the announcement of a known copy.
    pub(crate) fn hear_copy(&mut self, announcement: &Announcement, now: Time) {
        let last = self.last_entry_at(&announcement.address);
        self.member
            .copies
            .insert((announcement.identity, announcement.address.clone()), last);
        self.member.copy_heard = Some((announcement.clone(), now));
    }

    pub(in crate::membership) fn copy_warning(&self, now: Time) -> Option<Warning> {
        let (Announcement { name, address, .. }, heard) = self.member.copy_heard.as_ref()?;
        (now.since(*heard) < WARNING).then(|| {
            WarningKind::CopiedDirectory.warning(format!(
                "the server at {address} runs on a copy of the data directory of {name}, and does not \
                 serve: stop it. The data of the cluster is not affected. To make another cluster from a \
                 copy, run `raftkv recover --new-cluster --drill` on it"
            ))
        })
    }

    /// Handles the answer of another process with this identity to the incarnation `copy`.
    pub(crate) fn original_answered(shared: &mut SharedState, original: Address, copy: u64) {
        // A process that has taken part meanwhile may have more than its original, so the members decide.
        let is_waiting = matches!(shared.participation.part, Part::Asks | Part::Duplicate { .. });
        if is_waiting && copy == shared.participation.incarnation && !mutant("copy_ignores_its_original") {
            let was_asking = shared.participation.part == Part::Asks;
            shared.participation.part = Part::Copy { original };
            shared.participation.tell_now();
            if was_asking {
                shared.set_aside();
            }
        }
    }

    /// Stores the announcement of a member.
    fn take_note(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        announcement: &Announcement,
        condition: Option<VotingState>,
        out: &mut Outbox,
    ) {
        let seen = Seen {
            incarnation: Some(announcement.incarnation),
            address: announcement.address.clone(),
            heard: Some(now),
            lease_drift_ppm: announcement.lease_drift_ppm,
            contender: None,
        };
        let member = &mut self.member;
        let copy_heard = &mut member.copy_heard;
        copy_heard.take_if(|(copy, _)| copy.address == seen.address);
        let before = shared.participation.seen.insert(announcement.identity, seen);
        let has_started = before.and_then(|before| before.incarnation) != Some(announcement.incarnation);
        if has_started {
            shared.clock.member_updated(now);
            // A change of the voters waits for reports about disks and links (R64).
            shared.participation.tell_now();
        }
        if has_started && !mutant("start_of_another_member_ignored") {
            shared.participation.start_without_leader = Some(now);
            // Its vote can arrive before the next poll.
            shared.skip_forgotten_terms(now);
        }
        let ours = lease_drift_ppm(shared.config.raft.leader_leases);
        if ours != announcement.lease_drift_ppm {
            let (peer, theirs) = (announcement.name.clone(), announcement.lease_drift_ppm);
            let event = LogEvent::LeasesDiffer { peer, ours, theirs };
            member.logged.log(now, event, out);
        }
        let stored = shared
            .members
            .current()
            .member(raft::NodeId(announcement.identity.0));
        let is_moved = stored
            .is_some_and(|member| member.address != announcement.address || member.http != announcement.http);
        if is_moved {
            // A process that hears nobody at its new address has promised nothing there, and can return to its old one.
            if condition.is_none_or(|condition| condition == VotingState::Votes) {
                self.changes.moved(
                    announcement.identity,
                    &announcement.address,
                    announcement.http.as_ref(),
                );
            }
            // The member may not know all present members.
            self.introduce(shared, now, &announcement.address, out);
        }
    }

    /// Handles this node's membership status, as reported by a member.
    pub(crate) fn membership_status_received(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        reply: &MembershipStatusReply,
        out: &mut Outbox,
    ) {
        // A removal applies to every incarnation.
        let is_this_life = reply.incarnation == shared.participation.incarnation
            || reply.membership_status == MembershipStatus::Removed;
        let is_ours = reply.to == shared.config.introduction.identity
            && is_this_life
            && reply.cluster == shared.members.current().cluster;
        if !is_ours {
            return mark("verdict on another node or life ignored");
        }
        let next = match (&reply.membership_status, &shared.participation.part) {
            (MembershipStatus::Welcome, Part::Takes) => return shared.raft.member_appeared(now),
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
        let (did, does) = (shared.mode().votes, next == Part::Takes);
        let is_news = std::mem::discriminant(&next) != std::mem::discriminant(&shared.participation.part);
        shared.participation.part = next;
        if does && !did {
            mark("node takes part after it asked");
            shared.participation.tell_now();
            out.log_event(LogEvent::TakesPart);
        } else if !does && is_news {
            mark("node set aside");
            shared.set_aside();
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
fn report_copy(shared: &SharedState, original: &Address, out: &mut Outbox) {
    let members = shared.members.current().everyone();
    let others = members.filter(|member| member.identity != shared.config.introduction.identity);
    let addresses = others.filter_map(|member| shared.address_of(raft::NodeId(member.identity.0)));
    for to in addresses.chain([original]) {
        out.send(to, NodeMessage::Copy(Box::new(shared.announcement())));
    }
}
