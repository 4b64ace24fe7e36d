//! Computes the configuration that a membership request leads to, starting from the one in effect.

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Force, Introduction, Member, MemberCommand, NodeId, NodeName, Promotion, shell_operand, shell_word,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, ChangeChecks, Time};

use super::Peers;
use super::follow_ups::learner;
use super::rejoin::replacement::{occupant, with_successor};
use crate::state::shared::SharedState;

/// A configuration to propose.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) membership: Membership,
    pub(super) subject: NodeId,
    pub(super) checks: ChangeChecks,
}

/// Reason why a change does not fit the present members.
pub(super) type Unfit = String;

impl Peers {
    /// The new node that has asked last to join under this name.
    pub(super) fn candidate(
        &self,
        shared: &SharedState,
        now: Time,
        name: &NodeName,
    ) -> Option<&Introduction> {
        self.candidates(shared, now, name).first().copied()
    }

    /// Returns the first step of a request that has arrived at the time `since`, or `None` while it has to wait for a node
    /// that it names.
    pub(super) fn next_step(
        &self,
        shared: &SharedState,
        (since, now): (Time, Time),
        command: &MemberCommand,
    ) -> Result<Option<Step>, Unfit> {
        if let MemberCommand::Add {
            name, address: None, ..
        }
        | MemberCommand::Replace { name, .. } = command
            && let [one, other, ..] = self.candidates(shared, now, name)[..]
        {
            return Err(format!(
                "two new nodes named {name} ask to join, at {} and {}: stop the wrong one, wait 5 s, then retry; nothing \
                 was changed",
                one.address, other.address
            ));
        }
        match command {
            MemberCommand::Add { name, promotion, .. } => self.step_to_add(shared, now, name, *promotion),
            MemberCommand::Promote { name, force } => self.step_to_promote(shared, name, *force).map(Some),
            MemberCommand::Remove { name, force } => self.step_to_remove(shared, name, *force).map(Some),
            MemberCommand::Replace { name, force } => {
                self.step_to_replace(shared, (since, now), name, *force)
            }
            MemberCommand::TransferLeader { .. } => Ok(None),
        }
    }

    fn step_to_add(
        &self,
        shared: &SharedState,
        now: Time,
        name: &NodeName,
        promotion: Promotion,
    ) -> Result<Option<Step>, Unfit> {
        let current = shared.members.current();
        if current.named(name).is_some() {
            return Err(format!(
                "{name} is already a member; if its disk was lost, run: kvctl member replace {}",
                shell_operand(&name.0)
            ));
        }
        self.check_own_peers(shared, now, name)?;
        let Some(theirs) = self.candidate(shared, now, name) else {
            return Ok(None);
        };
        self.check_version(shared, theirs)?;
        self.check_address(shared, theirs, None)?;
        let mut membership = with_learner(current, theirs);
        if promotion == Promotion::Asked {
            membership.held.insert(theirs.identity);
        }
        Ok(Some(Step {
            membership,
            subject: theirs.identity,
            checks: ChangeChecks::All,
        }))
    }

    fn step_to_promote(&self, shared: &SharedState, name: &NodeName, force: Force) -> Result<Step, Unfit> {
        let current = shared.members.current();
        let member = named(current, name)?;
        if member.voter {
            return Err(format!("{name} is already a voter"));
        }
        if !self.holds_the_log(shared, member.identity) {
            mark("promotion of a node without a log refused");
            return Err(format!(
                "{name} has not confirmed any log entry to this leader yet, so it can not vote: check that \
                 it runs and is reachable, then retry; nothing was changed"
            ));
        }
        Ok(Step {
            membership: current.with_promoted(member.identity),
            subject: member.identity,
            checks: checks(force),
        })
    }

    fn step_to_remove(&self, shared: &SharedState, name: &NodeName, force: Force) -> Result<Step, Unfit> {
        let current = shared.members.current();
        let subject = named(current, name)?.identity;
        let Some(membership) = current.without(subject) else {
            return Err("it is the only voter: removing it would leave no cluster".to_owned());
        };
        Ok(Step {
            membership,
            subject,
            checks: checks(force),
        })
    }

    fn step_to_replace(
        &self,
        shared: &SharedState,
        (since, now): (Time, Time),
        name: &NodeName,
        force: Force,
    ) -> Result<Option<Step>, Unfit> {
        let current = shared.members.current();
        let member = named(current, name)?;
        let old = member.identity;
        let theirs = self.candidate(shared, now, name);
        if let Some(pair) = current.replacing.iter().find(|pair| pair.old == old) {
            return self.step_during_replacement(shared, now, name, pair.new);
        }
        let Some(theirs) = theirs else {
            return Ok(None);
        };
        // A node that listens at the member's address has replaced it already, however recently the member
        // responded.
        let is_gone = theirs.address == member.address;
        if force == Force::No && !is_gone && shared.is_alive(now, old) {
            // It may have been killed just before the request.
            if shared.last_response(now, old) <= Some(since) {
                return Ok(None);
            }
            return Err(format!(
                "{name} is still running, so it was not replaced: stop it first, or add the new node under \
                 another name and then remove {name}; --force replaces it anyway"
            ));
        }
        self.check_version(shared, theirs)?;
        self.check_address(shared, theirs, Some(old))?;
        Ok(Some(Step {
            membership: with_successor(current, member, theirs),
            subject: theirs.identity,
            checks: ChangeChecks::All,
        }))
    }

    /// The step for a member that is being replaced by `learner`, which may have lost its disk too, or have died.
    fn step_during_replacement(
        &self,
        shared: &SharedState,
        now: Time,
        name: &NodeName,
        learner: NodeId,
    ) -> Result<Option<Step>, Unfit> {
        let current = shared.members.current();
        let theirs = self.candidate(shared, now, name);
        let place = theirs.and_then(|theirs| occupant(current, theirs));
        let is_alive = shared.is_alive(now, learner);
        match (theirs, current.member(raft::NodeId(learner.0))) {
            (Some(_), lost) if is_alive && place == lost => Ok(None),
            (Some(theirs), Some(lost)) if !is_alive => {
                self.check_version(shared, theirs)?;
                if place.is_none() {
                    self.check_address(shared, theirs, None)?;
                }
                Ok(Some(Step {
                    membership: with_successor(current, lost, theirs),
                    subject: theirs.identity,
                    checks: ChangeChecks::All,
                }))
            }
            // The request succeeds when the learner answers.
            (None, _)
                if shared.config.may_repair
                    && shared
                        .members
                        .member_table()
                        .successor(name, shared.log_time_now_us(now))
                        == Some(learner) =>
            {
                Ok(None)
            }
            _ => Err(format!(
                "{name} is already being replaced by node {learner}, which takes over once it has caught up"
            )),
        }
    }

    /// Explains why a member was not replaced.
    pub(super) fn why_not_replaced(&self, shared: &SharedState, now: Time, name: &NodeName) -> String {
        let old = shared.members.current().named(name);
        let nobody = self.nobody_asked_to_join(shared, name);
        match old.is_some_and(|old| shared.is_alive(now, old.identity)) {
            true => format!("{name} is still running, and {nobody}"),
            false => nobody,
        }
    }

    /// Explains that no new node has asked to join under this name.
    pub(super) fn nobody_asked_to_join(&self, shared: &SharedState, name: &NodeName) -> String {
        let address = &shared.config.introduction.address;
        format!(
            "no new node named {name} has asked to join: start it on an empty data directory with \
             `--id {} --join {}`, then retry; nothing was changed",
            shell_word(&*name.0),
            shell_word(address.to_string())
        )
    }

    /// Returns whether `member` has acknowledged durable entries to this leader. Without that, the member may
    /// have no log at all. Only a leader can admit it, so if an election needed its vote, there could never
    /// be a leader again. An operator can not override this.
    pub(super) fn holds_the_log(&self, shared: &SharedState, member: NodeId) -> bool {
        let progress = shared.raft.progress(raft::NodeId(member.0));
        progress.is_some_and(|progress| progress.matched.is_some())
    }

    /// Refuses a second member while the settings of the first name no other node (R164). If the first one lost its disk, it
    /// would found a new cluster at the address that clients know.
    fn check_own_peers(&self, shared: &SharedState, now: Time, new_node: &NodeName) -> Result<(), Unfit> {
        if !shared.config.lacks_peers || shared.members.current().members.len() > 1 {
            return Ok(());
        }
        let address = self
            .candidate(shared, now, new_node)
            .map(|theirs| &*theirs.address.0);
        Err(format!(
            "{} has neither --peers nor --join, so after the loss of its disk it would found a new, empty cluster. Restart \
             it with the new nodes in its settings, as in --peers {}, then retry; nothing was changed",
            shared.config.introduction.name,
            format_args!(
                "{}={}",
                shell_word(&*new_node.0),
                shell_word(address.unwrap_or("HOST:PORT"))
            ),
        ))
    }

    /// Refuses a new node whose build cannot apply the log.
    pub(super) fn check_version(&self, shared: &SharedState, theirs: &Introduction) -> Result<(), Unfit> {
        let (version, reported) = (
            shared.members.version(),
            self.node_reports.highest_version(theirs.identity),
        );
        let highest = reported.unwrap_or(shared.config.lowest_serving_version);
        if highest >= version || mutant("older_build_admitted") {
            return Ok(());
        }
        mark("admission of an older build refused");
        Err(format!(
            "the cluster has version {version}, and {} can apply only version {highest}: upgrade raftkv there, then \
             retry; nothing was changed",
            theirs.name
        ))
    }

    /// Refuses a second member at one address, which would receive the first one's messages. Only the
    /// replacement of a member may use that member's address.
    pub(super) fn check_address(
        &self,
        shared: &SharedState,
        theirs: &Introduction,
        place_of: Option<NodeId>,
    ) -> Result<(), Unfit> {
        let taken = shared
            .members
            .current()
            .everyone()
            .find(|member| member.address == theirs.address && Some(member.identity) != place_of);
        match taken {
            None => Ok(()),
            Some(member) => Err(format!(
                "{} is already the address of member {}; use another address for the new node",
                theirs.address, member.name
            )),
        }
    }
}

fn with_learner(current: &Membership, theirs: &Introduction) -> Membership {
    let mut members = current.members.clone();
    members.push(learner(theirs));
    current.towards(members)
}

pub(super) fn named<'a>(current: &'a Membership, name: &NodeName) -> Result<&'a Member, Unfit> {
    current.named(name).ok_or_else(|| {
        let names: Vec<_> = current.members.iter().map(|member| &*member.name.0).collect();
        format!("no member is named {name}; the members are {}", names.join(", "))
    })
}

fn checks(force: Force) -> ChangeChecks {
    planted!("force_ignored" => return ChangeChecks::All);
    match force {
        Force::Yes => ChangeChecks::SafetyAlone,
        Force::No => ChangeChecks::All,
    }
}
