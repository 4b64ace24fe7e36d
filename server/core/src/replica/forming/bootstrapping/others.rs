//! Detects a cluster that lives on without the listed peers (R102).
//!
//! `--peers` names the first members, and remains on the command line when the cluster has long had other ones. If the
//! first members lose their disks, they agree again. So each of them first listens, and agrees only while no other node
//! that it knows of may have a cluster: see `shared/standing/clusters.rs`. If that cluster is permanently lost,
//! its operator knows that, and restarts the node.

use raftkv_protocol::internal::Restore;
use raftkv_protocol::{Address, ClusterId, FormedIn, Introduction};
use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use super::{Bootstrapping, Heard, say};
use crate::replica::LogEvent;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::restoring::{is_waiting, lists};
use crate::replica::shared::standing::LISTENING;
use crate::replica::shared::standing::clusters::objector;
use crate::replica::shared::standing::statements::{Statements, has_place};
use crate::replica::types::config::ReplicaSettings;
use crate::replica::types::log_event::Repeated;

/// The nodes that `--peers` does not list.
#[derive(Debug)]
pub(super) struct Others {
    listening_until: Time,
    /// The last cluster of theirs, and the subcommand of `kvctl member` that admits this node to it.
    cluster: Option<(ClusterId, &'static str)>,
    said: Repeated,
}

impl Others {
    pub(super) fn new(settings: &ReplicaSettings, statements: &mut Statements, now: Time) -> Others {
        let ours = &settings.introduction;
        for address in &settings.contacts {
            if *address != ours.address && ours.peers.iter().all(|(_, listed)| listed != address) {
                statements.await_answer(now, address);
            }
        }
        Others {
            listening_until: now.after(settings.founding_wait),
            cluster: None,
            said: Repeated::default(),
        }
    }

    /// [`Time::NEVER`] if it has passed.
    pub(super) fn end_of_listening(&self, now: Time) -> Time {
        match now < self.listening_until {
            true => self.listening_until,
            false => Time::NEVER,
        }
    }
}

impl Bootstrapping {
    pub(super) fn is_listed(&self, address: &Address) -> bool {
        self.ours.peers.iter().any(|(_, listed)| listed == address)
    }

    /// Returns whether neither the flags nor the listed peers send this node to a cluster.
    pub(super) fn may_found(&self) -> bool {
        let mut heard = self.peers.iter().map(|peer| &peer.heard);
        self.joining.at.is_none()
            && !heard.any(|heard| matches!(heard, Heard::Formed { .. } | Heard::Restored))
    }

    /// Notes the introduction of a node with a log.
    pub(super) fn learn_of(
        &mut self,
        now: Time,
        theirs: &Introduction,
        cluster: &FormedIn,
        restore: Option<&Restore>,
    ) {
        let (ours, is_listed) = (&self.ours, self.is_listed(&theirs.address));
        let is_meant = has_place(&cluster.members, &ours.name, &ours.address)
            || (restore.is_some() && lists(theirs, ours));
        if is_meant || (is_listed && !is_waiting(restore)) {
            // A restored node may send no members while it waits, or have the address of the backup among them.
            let others = cluster
                .members
                .iter()
                .filter(|member| member.identity != theirs.identity);
            let others = others.map(|member| (&member.name, &member.address));
            for (name, address) in others.chain([(&theirs.name, &theirs.address)]) {
                if !self.is_listed(address) && ours.peers.iter().all(|(listed, _)| listed != name) {
                    self.statements.await_answer(now, address);
                }
            }
        }
        if is_listed || self.statements.is_awaited(&theirs.address) {
            let has_name = cluster.members.iter().any(|member| member.name == ours.name);
            self.others.cluster = Some((cluster.cluster, if has_name { "replace" } else { "add" }));
        }
    }

    /// Asks the awaited nodes. An empty one answers the introduction, and a member needs the join request.
    pub(super) fn ask_others(&mut self, now: Time, out: &mut Outbox) {
        for address in self.statements.awaited() {
            self.introduce(now, address, out);
            self.request_to_join(address, out);
        }
        if now >= self.patient_until
            && self.may_found()
            && !self.expects_repair(now)
            && let Some((cluster, command)) = self.way_in(now)
        {
            say(
                now,
                &mut self.others.said,
                LogEvent::NotAMember { cluster, command },
                out,
            );
        }
    }

    /// The cluster that prevents a new one, and the command that lets this node join it.
    fn way_in(&self, now: Time) -> Option<(ClusterId, String)> {
        let (member, (cluster, verb)) = (objector(&self.ours, &self.statements, now)?, self.others.cluster?);
        let name = &self.ours.name;
        Some((
            cluster,
            format!("kvctl --endpoints {member} member {verb} {name}"),
        ))
    }

    /// Explains why this node neither founds a cluster nor agrees to one, if that is so.
    pub(super) fn objection(&self, now: Time) -> Option<String> {
        planted!("founded_beside_known_members" => return None);
        let Some(member) = objector(&self.ours, &self.statements, now) else {
            return (now < self.others.listening_until).then(|| LISTENING.to_owned());
        };
        if let Some(said) = self
            .statements
            .at(now, member)
            .filter(|said| said.cluster.is_none())
            && let Some(account) = &said.account
        {
            return Some(format!(
                "{} at {member} has damaged files of cluster {}, so no second one is formed: start its other members, or \
                 follow the status of that node. If that cluster is permanently lost, stop that node",
                said.name, account.cluster
            ));
        }
        let finding = match self.way_in(now) {
            Some((cluster, command)) => {
                format!(
                    "cluster {cluster} has a member at {member}, so no second one is formed; run: {command}"
                )
            }
            None => format!(
                "no cluster is formed before the node at {member} has answered, because it may have one"
            ),
        };
        Some(format!(
            "{finding}; if that cluster is permanently lost, move away the directories raftkv.old.N, if any, and \
             restart this node"
        ))
    }
}
