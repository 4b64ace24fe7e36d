//! Detects a cluster of one that was bootstrapped by mistake, in place of a member of another cluster.
//!
//! A member that is restarted on an empty data directory, without `--peers` and `--join`, bootstraps a
//! cluster of its own. The other members still know its name and address and keep contacting it. This node
//! then asks them for their member list, and stops serving if they list it:
//!
//! ```text
//! member ──Present────► cluster of one      the message names another cluster
//! member ◄──Introduce── cluster of one      request for the member list
//! member ──Introduce──► cluster of one      its name and address are listed: it stops serving
//! ```
//! **Clusters that never yield to such a claim**: one that has or had other members, and one that was recovered or
//! restored. Its configuration marks the members of the old cluster as removed, which may still run and send
//! messages. `restoring.rs` has the rule for that case.
//!
//! **Older clusters require a majority.** In its first hour a cluster of one stops serving if any single
//! member lists it: little was written, and the other cluster may have lost its majority together with this
//! node's disk. Later it may be a production store, which a forgotten node of a former cluster must not stop.
//! Then a majority of the voters of the other cluster must list it, which proves that the other cluster is
//! available.
//!
//! The node serves again when the members report that they no longer list it, or after a restart.
//!
//! **A cluster without writes rejoins.** If a majority lists the node and no key was ever written, it is superseded:
//! it continues like a node with damaged files (`rejoins.rs`). Written data needs the decision of an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, FormedIn, Introduction, NodeId, Presence, Revision};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, mutant};

use super::Peers;
use crate::replica::LogEvent;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;

/// Minimum interval between two requests for the member list to one sender.
const QUESTION_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which a claim counts towards a majority. Members send `Present` every two seconds.
const FRESHNESS: Duration = Duration::from_secs(10);

/// Age in log time up to which a cluster of one yields to a single member.
const YOUNG: Duration = Duration::from_secs(3600);

/// Maximum number of remembered senders, which exceeds the size of any cluster.
const MAX_CALLERS: usize = 64;

/// Members of other clusters that have contacted this node.
#[derive(Debug, Default)]
pub(super) struct Claims {
    callers: BTreeMap<NodeId, Caller>,
    /// Whether a majority of another cluster has listed this node when the last member list arrived.
    is_confirmed: bool,
}

#[derive(Debug)]
struct Caller {
    address: Address,
    asked_at: Time,
    /// `None`: the member does not list this node, or has not answered yet.
    claim: Option<Claim>,
}

/// Statement of another cluster's member that it lists this node's name and address.
#[derive(Debug)]
struct Claim {
    cluster: ClusterId,
    voters: BTreeSet<NodeId>,
    at: Time,
}

impl Claims {
    /// Notes a message of another cluster's member. Returns whether to request its member list.
    fn called(&mut self, now: Time, identity: NodeId, address: &Address) -> bool {
        if let Some(caller) = self.callers.get_mut(&identity) {
            let is_due = now.since(caller.asked_at) >= QUESTION_INTERVAL;
            if is_due {
                (caller.asked_at, caller.address) = (now, address.clone());
            }
            return is_due;
        }
        if self.callers.len() >= MAX_CALLERS {
            self.callers
                .retain(|_, caller| caller.claim.is_some() || now.since(caller.asked_at) < QUESTION_INTERVAL);
        }
        let has_room = self.callers.len() < MAX_CALLERS;
        if has_room {
            let caller = Caller {
                address: address.clone(),
                asked_at: now,
                claim: None,
            };
            self.callers.insert(identity, caller);
        }
        has_room
    }

    /// Notes a received member list. Lists that were not requested are dropped.
    fn answered(&mut self, identity: NodeId, claim: Option<Claim>) {
        if let Some(caller) = self.callers.get_mut(&identity) {
            caller.claim = claim;
        }
    }

    /// Returns the claim that this node has to yield to, with the address of the member that made it.
    fn decisive(&self, now: Time, age: Duration) -> Option<(&Claim, &Address)> {
        let claims = self
            .callers
            .values()
            .filter_map(|caller| Some((caller.claim.as_ref()?, &caller.address)));
        claims
            .filter(|(claim, _)| now.since(claim.at) < FRESHNESS)
            .find(|(claim, _)| age < YOUNG || self.is_of_a_majority(now, claim))
    }

    fn is_of_a_majority(&self, now: Time, claim: &Claim) -> bool {
        let agrees = |caller: &Caller| {
            let theirs = caller.claim.as_ref();
            theirs.is_some_and(|theirs| theirs.cluster == claim.cluster && now.since(theirs.at) < FRESHNESS)
        };
        let agreeing = self.callers.iter().filter(|(_, caller)| agrees(caller));
        let voters = agreeing.filter(|(identity, _)| claim.voters.contains(identity));
        voters.count() * 2 > claim.voters.len()
    }

    fn are_withdrawn(&self) -> bool {
        self.callers.values().all(|caller| caller.claim.is_none())
    }

    /// Addresses of the members that list this node.
    fn claimants(&self) -> impl Iterator<Item = &Address> {
        let claimants = self.callers.values().filter(|caller| caller.claim.is_some());
        claimants.map(|caller| &caller.address)
    }
}

impl Peers {
    /// Handles a `Present` message that names another cluster.
    pub(super) fn called_by_another_cluster(
        &mut self,
        core: &mut Core,
        now: Time,
        presence: &Presence,
        out: &mut Outbox,
    ) {
        mark("called by a member of another cluster");
        if self.claims.called(now, presence.identity, &presence.address) {
            self.ask_who_they_are(core, &presence.address, out);
        }
    }

    fn ask_who_they_are(&self, core: &Core, to: &Address, out: &mut Outbox) {
        core.introduce(to, out);
    }

    /// Handles the member list of another cluster.
    pub(super) fn judge_claim(
        &mut self,
        core: &mut Core,
        now: Time,
        theirs: &Introduction,
        formed: &FormedIn,
        out: &mut Outbox,
    ) {
        if !core.is_bootstrapped_alone() || core.restoring.is_blocked() {
            return;
        }
        let ours = &core.config.introduction;
        let mut members = formed.members.iter();
        let lists_us = members.any(|member| member.name == ours.name && member.address == ours.address);
        let voters = formed.members.iter().filter(|member| member.voter);
        let claim = lists_us.then(|| Claim {
            cluster: formed.cluster,
            voters: voters.map(|member| member.identity).collect(),
            at: now,
        });
        self.claims.answered(theirs.identity, claim);
        self.claims.is_confirmed = self.claims.decisive(now, YOUNG).is_some();
        if core.presences.has_given_way() {
            if self.claims.are_withdrawn() {
                mark("a cluster of one serves again, nobody lists it any more");
                core.presences.serve_again();
                out.log_event(LogEvent::TakesPart);
            }
            return;
        }
        let age = Duration::from_micros(core.log_time_now_us(now));
        if let Some((claim, member)) = self.claims.decisive(now, age) {
            mark("a cluster of one gave way");
            let explanation = self.why_given_way(core, claim.cluster, member);
            core.presences.give_way(explanation);
            self.set_aside(core);
        }
    }

    /// Returns whether this cluster of one has no data, and has given way to an available cluster.
    pub(in crate::replica) fn is_empty_substitute(&self, core: &Core) -> bool {
        self.claims.is_confirmed
            && core.config.may_repair
            && core.presences.has_given_way()
            && (core.store.revision() == Revision(1) || mutant("written_cluster_of_one_given_up"))
    }

    fn why_given_way(&self, core: &Core, cluster: ClusterId, member: &Address) -> String {
        let name = &core.config.introduction.name;
        format!(
            "cluster {cluster} lists {name} as a member at this address, but this node was started on an \
             empty data directory and created a second cluster. If the member's data still exists, start the \
             node with it. If it is lost, move this data directory away, start the node with --join {member} \
             and run: kvctl --endpoints {member} member replace {name}"
        )
    }

    /// Asks the members that list this node whether they still do.
    pub(super) fn ask_claimants(&self, core: &Core, out: &mut Outbox) {
        if core.presences.has_given_way() {
            self.claims
                .claimants()
                .for_each(|claimant| self.ask_who_they_are(core, claimant, out));
        }
    }
}
