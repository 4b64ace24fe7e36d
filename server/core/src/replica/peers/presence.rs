//! Announcements of address and incarnation, and the answers to them. `shared/presences.rs` keeps what they show.

use std::time::Duration;

use raftkv_protocol::internal::{Condition, NodeMessage, Residence, StopCause};
use raftkv_protocol::{
    Address, MembershipMessage, MembershipStatus, MembershipStatusReply, NodeId, PeerMessage, Presence,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::Peers;
use crate::replica::shared::core::{Core, Ending};
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::{Part, Seen, Verdict, is_only_voter, lease_drift_ppm};
use crate::replica::shared::standing::{ALIVE, TELL_INTERVAL};
use crate::replica::{LogEvent, Output};

/// Interval between the announcements of a member that does not participate.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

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
        let ours = &core.config.introduction;
        let members = core.members.current().everyone().map(|member| member.identity);
        let others = Vec::from_iter(members.filter(|member| *member != ours.identity));
        core.presences.count_misses(now, &others);
        let other_process = match &core.presences.part {
            Part::Asks => core.members.address(core.raft.id()),
            Part::Duplicate { address, .. } => Some(address),
            Part::Copy { original } => return report_copy(core, original, out),
            _ => None,
        };
        if let Some(to) = other_process.filter(|to| **to != ours.address) {
            // If this node is a copy, its original answers there.
            core.announce(to, out);
        }
        self.report_urls(core, out);
        // Members that moved at the same time as this node may be at the addresses in the flags.
        for to in self.meeting.unlisted_peers() {
            core.announce(to, out);
        }
        let room = self.room_report(core);
        let mut others: Vec<NodeId> = others
            .into_iter()
            .chain(core.presences.learned_addresses.keys().copied())
            .collect();
        others.sort_unstable();
        others.dedup();
        for other in others.into_iter().filter(|other| *other != ours.identity) {
            // A member whose known address is this node's own may be at the stored one, which was called above.
            let to = core.address_of(raft::NodeId(other.0));
            if let Some(to) = to.filter(|to| **to != ours.address) {
                core.announce(to, out);
                out.push(Output::Send {
                    to: to.clone(),
                    message: PeerMessage::Membership(room.clone()),
                });
            }
        }
    }

    /// Participates again if no other process was reported for [`ALIVE`] and there is no other voter that
    /// could confirm this node.
    pub(in crate::replica) fn end_silent_accusation(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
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

    /// Starts the first election as soon as another member has a log and can vote. Only the bootstrapping
    /// node does so.
    fn lead_first(&mut self, core: &mut Core, now: Time) {
        let bootstrapping_node = core
            .members
            .current()
            .members
            .iter()
            .min_by_key(|member| &member.name);
        if bootstrapping_node.is_some_and(|bootstrapping_node| {
            bootstrapping_node.identity == core.config.introduction.identity
        }) {
            mark("the founder may lead first");
            core.raft.campaign_first(now);
        }
    }

    /// Handles the announcement of a member.
    pub(super) fn presence_received(
        &mut self,
        core: &mut Core,
        now: Time,
        presence: &Presence,
        out: &mut Outbox,
    ) {
        if core.presences.part == Part::Removed {
            mark("a removed node judges nobody");
            return;
        }
        let membership = core.members.current();
        if presence.cluster != membership.cluster {
            mark("called by a member of another cluster");
            return self.exchange_lists(core, now, &presence.address, out);
        }
        let said = core.statements.at(now, &presence.address);
        let account = said.and_then(|said| said.account.clone());
        let residence = account.as_ref().and_then(|account| account.residence.as_ref());
        let condition = account.as_ref().map(|account| account.condition);
        if core.presences.stop().is_some() {
            return;
        }
        let ours = &core.config.introduction;
        let stored = membership.member(raft::NodeId(presence.identity.0));
        let stored = stored.map(|member| member.address.clone());
        if presence.identity == ours.identity {
            let own = core.residence(ours.identity, core.raft.last().index);
            if presence.address != ours.address
                && core.mode().votes
                && !has_missed(&ours.address, own.as_ref(), residence)
            {
                mark("our own identity spoke to us from another process");
                let (address, copy) = (ours.address.clone(), presence.incarnation);
                out.send(&presence.address, NodeMessage::Original { address, copy });
            }
            return;
        }
        let membership_status = if core
            .members
            .as_of(core.raft.commit())
            .was_removed(presence.identity)
            && stored.is_none()
        {
            MembershipStatus::Removed
        } else {
            let Some(stored) = stored else {
                // This node may lag: the sender may be a member that the local log does not list yet.
                core.presences.learn(presence.identity, &presence.address);
                return;
            };
            if condition == Some(Condition::Stopped(StopCause::Outdated)) {
                return core.presences.warn_of_copy(presence, now);
            }
            let verdict = match judge_by_records(core, now, presence, residence) {
                Records::Outdated(address) => {
                    mark("former machine of a moved member refused");
                    let incarnation = presence.incarnation;
                    return out.send(&presence.address, NodeMessage::Outdated { incarnation, address });
                }
                Records::Doubtful(address) => Verdict::Duplicate(address),
                Records::Newer => Verdict::Itself,
                Records::Silent => core.presences.judge(presence, &stored, now),
            };
            match verdict {
                Verdict::Duplicate(address) => {
                    mark("second process with a member's identity refused");
                    MembershipStatus::Duplicate { address }
                }
                Verdict::Unsure => {
                    mark("presence at another address than the stored one heard out");
                    return;
                }
                Verdict::Itself => {
                    core.presences.forget_copy_at(&presence.address);
                    self.take_note(core, now, presence, condition, out);
                    let start = account.and_then(|account| account.term_start);
                    if let Some((term, Some(index))) =
                        start.map(|(term, index)| (raft::Term(term), raft::Index::new(index)))
                    {
                        core.raft.check_term_start(now, raft::EntryId { term, index });
                    }
                    self.meeting.heard_from(raft::NodeId(presence.identity.0));
                    self.lead_first(core, now);
                    core.raft.member_appeared(now);
                    MembershipStatus::Welcome
                }
            }
        };
        let reply = MembershipStatusReply {
            to: presence.identity,
            incarnation: presence.incarnation,
            cluster: presence.cluster,
            membership_status,
        };
        let message = MembershipMessage::MembershipStatus(reply);
        out.push(Output::Send {
            to: presence.address.clone(),
            message: PeerMessage::Membership(message),
        });
    }

    /// Handles the answer of another process with this identity to the incarnation `copy`.
    pub(in crate::replica) fn original_answered(&mut self, core: &mut Core, original: Address, copy: u64) {
        // A process that has taken part meanwhile may have more than its original, so the members decide.
        let is_waiting = matches!(core.presences.part, Part::Asks | Part::Duplicate { .. });
        if is_waiting && copy == core.presences.incarnation && !mutant("copy_ignores_its_original") {
            let was_asking = core.presences.part == Part::Asks;
            core.presences.part = Part::Copy { original };
            core.presences.tell_now();
            if was_asking {
                self.set_aside(core);
            }
        }
    }

    /// Handles the proof that this process has missed a move of its member to `address`.
    pub(in crate::replica) fn told_outdated(
        core: &mut Core,
        incarnation: u64,
        address: &Address,
        out: &mut Outbox,
    ) {
        let name = &core.config.introduction.name;
        let explanation = format!(
            "{name} has moved to {address}, and this data directory is an older copy: stop this server. If the directory at \
             {address} is lost, move this one away, start the node with --join, and run `kvctl member replace {name}`"
        );
        if incarnation == core.presences.incarnation {
            core.stop(StopCause::Outdated, explanation, out);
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
            claim: None,
        };
        let before = core.presences.seen.insert(presence.identity, seen);
        if before.and_then(|before| before.incarnation) != Some(presence.incarnation) {
            core.clock.member_updated(now);
        }
        let ours = lease_drift_ppm(core.config.raft.leader_leases);
        if ours != presence.lease_drift_ppm {
            let log_event = LogEvent::LeasesDiffer {
                peer: presence.name.clone(),
                ours,
                theirs: presence.lease_drift_ppm,
            };
            if core.presences.leases_said.is_due(now, &log_event) {
                out.log_event(log_event);
            }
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
            core.introduce(&presence.address, out);
        }
    }

    /// Handles this node's membership status, as reported by a member.
    pub(super) fn membership_status_received(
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
            mark("verdict on another node or life ignored");
            return;
        }
        let next = match (&reply.membership_status, &core.presences.part) {
            (MembershipStatus::Welcome, Part::Takes) => return core.raft.member_appeared(now),
            // The member that reported the duplicate may know more than the one that sent `Welcome`.
            (MembershipStatus::Welcome, Part::Duplicate { since, .. }) if now.since(*since) < ALIVE => return,
            // A removal is final, so any other reply is late, or comes from a member that lags.
            (_, Part::Removed | Part::GivenWay { .. } | Part::Stopped(_)) => return,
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
        match (did, does) {
            (false, true) => {
                mark("node takes part after it asked");
                core.presences.tell_now();
                out.log_event(LogEvent::TakesPart);
            }
            (_, false) if is_news => {
                mark("node set aside");
                self.set_aside(core);
            }
            (_, _) => {}
        }
    }

    /// Suspends this node: refuses all pending requests.
    pub(super) fn set_aside(&mut self, core: &mut Core) {
        let reason = core.presences.explanation().unwrap_or_default();
        core.ending = Some(Ending::SetAside { reason });
    }
}

/// What the recorded moves of a member say about a process with its identity (R108).
enum Records {
    /// It has missed the committed move to this address.
    Outdated(Address),
    /// It has missed a move that this node does not know to be committed.
    Doubtful(Address),
    /// It has seen a move that the process which is known so far has missed.
    Newer,
    Silent,
}

/// Returns whether the process at `address`, whose own configuration is `seen`, has missed the move in `record`.
fn has_missed(address: &Address, seen: Option<&Residence>, record: Option<&Residence>) -> bool {
    seen.zip(record).is_some_and(|(seen, record)| {
        seen.index < record.index && seen.address != record.address && *address != record.address
    })
}

/// Consensus messages go only to the address of a process that has passed this check. So an outdated one gets no
/// request for its vote, and no answer to its own.
fn judge_by_records(core: &Core, now: Time, presence: &Presence, seen: Option<&Residence>) -> Records {
    planted!("outdated_process_welcomed" => return Records::Silent);
    let missed = |as_of| {
        let record = core.residence(presence.identity, as_of);
        has_missed(&presence.address, seen, record.as_ref()).then(|| record.map(|record| record.address))?
    };
    let latest = missed(core.raft.last().index);
    if let Some(address) = missed(core.raft.commit()).filter(|_| latest.is_some()) {
        return Records::Outdated(address);
    }
    // A process at a third address may have moved again before it received the entry.
    if let Some(address) = latest.filter(|_| seen.is_some_and(|seen| seen.address == presence.address)) {
        return Records::Doubtful(address);
    }
    let is_older = |known: &Address| {
        let account = core
            .statements
            .at(now, known)
            .and_then(|said| said.account.as_ref());
        has_missed(
            known,
            account.and_then(|account| account.residence.as_ref()),
            seen,
        )
    };
    match core.presences.address(presence.identity).is_some_and(is_older)
        && !mutant("first_speaker_keeps_the_identity")
    {
        true => Records::Newer,
        false => Records::Silent,
    }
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
