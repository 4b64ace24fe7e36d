//! Stops a node whose cluster was founded, restored or recovered in the place of a member of another one (R102).
//!
//! ```text
//! member ──Present────► node      ten times a second, because the member at this address is silent
//! member ◄──Introduce── node      the announcement has named another cluster
//! member ──Introduce──► node      its name and address are listed: it gives way
//! ```
//! **A majority of the other cluster's voters is always enough,** because that cluster can accept writes. Fewer must not
//! stop a store that is in use, or one that was restored because the majority is lost.
//!
//! **One member is enough for a founder of an empty cluster, in its first hour.** Little was written, and the other
//! cluster may have lost its majority together with this node's disk.
//!
//! The node serves again when those members answer differently, or after a restart.
//!
//! **A cluster of one without writes rejoins,** like a node with damaged files (`rejoins.rs`), if a majority lists the
//! node. Written data needs the decision of an operator.

use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, MembershipMessage, PeerMessage, Revision};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::Peers;
use crate::membership::Membership;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::TELL_INTERVAL;
use crate::replica::shared::witnesses::{CALL_INTERVAL, Needed, Witnesses};
use crate::replica::{LogEvent, Output};

/// Age in log time up to which a new cluster gives way to a single member.
const YOUNG: Duration = Duration::from_secs(3600);

/// The statements of other clusters, and the calls to silent members of this one.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) witnesses: Witnesses,
    /// The number of claims to which this node has given way.
    given_way: Option<Needed>,
    /// Whether a majority of another cluster has listed this node since then.
    is_confirmed: bool,
    /// `None`: no member is silent.
    next_call: Option<Time>,
}

impl Claims {
    pub(super) fn next_call(&self) -> Time {
        self.next_call.unwrap_or(Time::NEVER)
    }
}

/// Returns whether this node has founded its cluster with an empty directory.
fn has_founded_empty(core: &Core) -> bool {
    let bootstrap = core.members.bootstrap_payload();
    let bootstrap = bootstrap.and_then(|payload| Membership::decode(&payload).ok());
    bootstrap.is_some_and(|first| first.removed.is_empty() && first.member(core.raft.id()).is_some())
}

fn why_given_way(core: &Core, cluster: ClusterId, member: &Address) -> String {
    let name = &core.config.introduction.name;
    format!(
        "cluster {cluster} lists {name} as a member at this address, but this node belongs to another cluster, so both \
         could accept writes. One of them may have begun on empty data directories. To keep the data of this node, stop \
         that cluster and restart this node. To keep that cluster, start this node with its data directory from there. \
         If that is lost, move this one away, start the node with --join {member} and run: kvctl --endpoints {member} \
         member replace {name}"
    )
}

impl Peers {
    /// Announces this node to the silent members. So a node that starts in the place of one hears of this cluster
    /// before it founds another.
    pub(super) fn call_silent_members(&mut self, core: &Core, now: Time, out: &mut Outbox) {
        if self.claims.next_call.is_some_and(|next| now < next) {
            return;
        }
        self.claims.next_call = None;
        if core.restoring.is_blocked() {
            // The listed peers of a restored node are not yet its members.
            self.claims.next_call = Some(now.after(CALL_INTERVAL));
            core.introduce_restored(out);
        }
        let ours = &core.config.introduction;
        for member in &core.members.current().members {
            let heard = core.presences.last_heard(member.identity);
            let is_silent = heard.is_none_or(|at| now.since(at) > TELL_INTERVAL + CALL_INTERVAL * 2);
            if is_silent
                && member.identity != ours.identity
                && core.mode().votes
                && let Some(to) = core.address_of(raft::NodeId(member.identity.0))
                && *to != ours.address
            {
                self.claims.next_call = Some(now.after(CALL_INTERVAL));
                out.push(Output::Send {
                    to: to.clone(),
                    message: PeerMessage::Membership(MembershipMessage::Present(core.presence())),
                });
            }
        }
    }

    /// Sends the member list to a node of another cluster, which answers with its own.
    pub(super) fn exchange_lists(&mut self, core: &Core, now: Time, with: &Address, out: &mut Outbox) {
        if self.claims.witnesses.take_turn(now, with) {
            core.introduce(with, out);
        }
    }

    /// Gives way, or serves again.
    pub(super) fn judge_claims(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        planted!("second_cluster_of_several_serves_on" if !core.is_bootstrapped_alone() => return);
        let claims = &mut self.claims;
        if let Some(needed) = claims.given_way {
            claims.is_confirmed = claims.witnesses.rival(Needed::Majority, Some(now)).is_some();
            if claims.witnesses.rival(needed, None).is_none() {
                mark("a second cluster serves again, nobody lists it any more");
                claims.given_way = None;
                core.presences.serve_again();
                out.log_event(LogEvent::TakesPart);
            }
            return;
        }
        if !core.mode().votes || claims.witnesses.rival(Needed::One, Some(now)).is_none() {
            return;
        }
        let is_young = Duration::from_micros(core.log_time_now_us(now)) < YOUNG;
        let needed = match is_young && has_founded_empty(core) {
            true => Needed::One,
            false => Needed::Majority,
        };
        if let Some((cluster, member)) = claims.witnesses.rival(needed, Some(now)) {
            mark("a second cluster gave way");
            let explanation = why_given_way(core, cluster, member);
            core.presences.give_way(explanation);
            claims.given_way = Some(needed);
            claims.is_confirmed = claims.witnesses.rival(Needed::Majority, Some(now)).is_some();
            self.set_aside(core);
        }
    }

    /// Returns whether this cluster of one has no data, and has given way to an available cluster.
    pub(in crate::replica) fn is_empty_substitute(&self, core: &Core) -> bool {
        self.claims.is_confirmed
            && self.claims.given_way.is_some()
            && core.config.may_repair
            && core.is_bootstrapped_alone()
            && (core.store.revision() == Revision(1) || mutant("written_cluster_of_one_given_up"))
    }

    /// Asks the members that list this node whether they still do.
    pub(super) fn ask_claimants(&self, core: &Core, out: &mut Outbox) {
        if self.claims.given_way.is_some() {
            let claimants = self.claims.witnesses.claimants();
            claimants.for_each(|claimant| core.introduce(claimant, out));
        }
    }
}
