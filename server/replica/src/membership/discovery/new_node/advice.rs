//! What a node without a log tells its operator, in its status and its log.

use raftkv_protocol::{
    Address, ClusterId, FenceCause, KnownCluster, Member, Repair, shell_operand, shell_word,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use super::super::ALIVE;
use super::super::decision::{BootstrapDecision, LISTENING, Obstacle};
use super::NewNode;
use crate::LogEvent;
use crate::membership::discovery::node_reports::{Introduced, has_any};
use crate::state::members::enumerate;

impl NewNode {
    /// Explains why this node does not serve yet, and what to do about it.
    pub(crate) fn explanation(&self, now: Time) -> String {
        match self.cut_off_from_leader(now).zip(self.rejoining.cause()) {
            Some((obstacle, cause)) => format!("{cause}, so this node rejoins its cluster: {obstacle}"),
            None => self.rejoining.explanation(now, self.advice(now)),
        }
    }

    /// The repair of a node that was a member.
    pub(crate) fn repair(&self) -> Option<Repair> {
        let now = self.polled_at;
        let mut repair = self.rejoining.repair(now, || self.advice(now))?;
        repair.obstacle = self.cut_off_from_leader(now).or(repair.obstacle);
        Some(repair)
    }

    /// Explains that the cluster has a leader, which this node does not hear. Suppose that C has lost its disk, and its
    /// link to the leader A is down. C hears only B, and so counts no majority. But B has a leader, so the cluster serves,
    /// and a recovery would create a second one.
    fn cut_off_from_leader(&self, now: Time) -> Option<String> {
        planted!("unheard_leader_counts_as_lost" => return None);
        let (list, initialized) = self.contact(now).filter(|_| now >= self.patient_until)?;
        let accounts = initialized.members.iter().filter_map(|member| {
            let account = self.node_reports.account(now, member)?;
            (account.cluster == initialized.cluster).then_some((member, account))
        });
        let (witness, _) = accounts.clone().find(|(_, account)| account.has_leader)?;
        let hears_leader = accounts.clone().any(|(_, account)| account.term_start.is_some());
        let is_silent = |member: &&Member| {
            member.voter
                && member.address != self.ours.address
                && self.node_reports.at(now, &member.address).is_none()
        };
        let silent = Vec::from_iter(
            initialized
                .members
                .iter()
                .filter(is_silent)
                .map(|member| &*member.name.0),
        );
        (list.has_place_of(&self.ours) && !hears_leader && !silent.is_empty()).then(|| {
            format!(
                "{} follows a leader, but this node does not hear {}; check the links in both directions",
                witness.name,
                silent.join(", ")
            )
        })
    }

    /// The running member that has answered last.
    fn contact(&self, now: Time) -> Option<(&Introduced, &KnownCluster)> {
        let last = self.node_reports.last_list();
        last.filter(|(list, _)| now.since(list.at) < ALIVE)
    }

    /// The log event for the present standing. No command is advised while a leader may admit this node by itself.
    pub(in crate::membership) fn log_event(&self, now: Time) -> Option<LogEvent> {
        let (is_patient, was_member) = (now < self.patient_until, self.rejoining.cause().is_some());
        let needs_command = !(self.rejoining.needs_no_command(now) || (was_member && is_patient));
        let bootstrap_decision = self.bootstrap_decision(now);
        match (&bootstrap_decision, self.way_in(now, &bootstrap_decision)) {
            (BootstrapDecision::Join, Some((cluster, command))) => {
                needs_command.then_some(LogEvent::WaitingForAdmission { cluster, command })
            }
            _ if is_patient => None,
            (_, Some((cluster, command))) => {
                needs_command.then_some(LogEvent::NotAMember { cluster, command })
            }
            (BootstrapDecision::Join, None)
                if self.rejoining.loss.is_none() && self.contact(now).is_none() =>
            {
                Some(LogEvent::NoAnswerToJoin {
                    at: self.join_flag()?,
                })
            }
            (BootstrapDecision::Wait(_), None) if !was_member => {
                let answers = self.own().answers(&self.node_reports, now).into_iter();
                let missing = answers.filter(|(_, answer)| answer.is_missing(true));
                let peers = Vec::from_iter(missing.map(|(peer, _)| peer));
                (!peers.is_empty()).then_some(LogEvent::WaitingFor { peers })
            }
            _ => None,
        }
    }

    fn join_flag(&self) -> Option<Address> {
        let addresses = Vec::from_iter(self.join.as_ref()?.iter().map(Address::to_string));
        Some(Address::from(addresses.join(",").as_str()))
    }

    /// The cluster for which this node waits, and the command that lets it in.
    fn way_in(&self, now: Time, bootstrap_decision: &BootstrapDecision) -> Option<(ClusterId, String)> {
        let at = |address: &Address| {
            let mut lists = self.node_reports.lists();
            let own = lists.find(|(list, _)| list.node.address == *address);
            let is_named =
                |(list, _): &(&Introduced, _)| list.members().iter().any(|one| one.address == *address);
            own.or_else(|| self.node_reports.last_list().filter(is_named))
        };
        let (list, initialized) = match bootstrap_decision {
            BootstrapDecision::Join => self.contact(now).filter(|_| self.warning(now).is_none())?,
            BootstrapDecision::Wait(Obstacle::Foreign((_, address), _) | Obstacle::Objector(address)) => {
                at(address)?
            }
            _ => return None,
        };
        // A member that knows this identity has seen its former log.
        let (ours, mut members) = (&self.ours, initialized.members.iter());
        let change = match members.find(|member| member.name == ours.name || member.identity == ours.identity)
        {
            Some(member) => format!("member replace {}", shell_operand(&member.name.0)),
            None => format!("member add {}", shell_operand(&ours.name.0)),
        };
        // The operator of a removed node may have no other endpoint than that node.
        let was_removed = self.rejoining.loss.as_ref().is_some_and(|loss| loss.was_removed);
        let command = match bootstrap_decision {
            BootstrapDecision::Wait(Obstacle::Objector(at)) => {
                format!("kvctl --endpoints {} {change}", shell_word(at.to_string()))
            }
            _ if was_removed => format!(
                "kvctl {change} --endpoints {}",
                shell_word(list.node.address.to_string())
            ),
            _ => format!("kvctl {change}"),
        };
        Some((initialized.cluster, command))
    }

    /// Explains that the admission of this node could cost its data, or a running member.
    fn warning(&self, now: Time) -> Option<String> {
        let (own, (list, initialized)) = (&self.rejoining.remains()?.membership, self.contact(now)?);
        if own.cluster != initialized.cluster && !has_any(&own.members, &list.predecessors) {
            return Some(format!(
                "its files belong to cluster {}, but the node at {} has cluster {}, which may have begun on an empty \
                 directory. Do not add this node there, unless that cluster has the right data. Start the other members, or \
                 run `raftkv recover --salvage` on a copy of this directory",
                own.cluster, list.node.address, initialized.cluster
            ));
        }
        let name = &self.ours.name;
        let namesake = initialized.members.iter().find(|member| member.name == *name);
        let address = &namesake.filter(|_| !list.has_place_of(&self.ours))?.address;
        Some(format!(
            "the cluster has {name} at {address}. If that node runs, stop this one; if it is lost, run: kvctl member replace {}",
            shell_operand(&name.0)
        ))
    }

    /// The explanation while no leader repairs this node.
    fn advice(&self, now: Time) -> String {
        let bootstrap_decision = self.bootstrap_decision(now);
        let way_in = self.way_in(now, &bootstrap_decision);
        let obstacle = match bootstrap_decision {
            BootstrapDecision::Join => return self.advice_to_join(now, way_in),
            BootstrapDecision::Wait(obstacle) => obstacle,
            _ => Obstacle::NotFirst(self.ours.name.clone()),
        };
        let said = |address: &Address| self.node_reports.at(now, address);
        let is_running = |address| said(address).is_some_and(|said| said.cluster.is_none());
        let is_fenced = |address| said(address).is_some_and(|said| said.is_fenced_by(FenceCause::Superseded));
        match (obstacle, way_in) {
            (Obstacle::Foreign((name, address), _), _) if is_fenced(&address) => format!(
                "the cluster of {name} ({address}) is fenced: follow its status, or give this node the --peers of one that serves"
            ),
            (Obstacle::Foreign((name, _), _), Some((cluster, command))) => format!(
                "{name} already belongs to cluster {cluster}, which does not list this node as a member; run: {command}"
            ),
            (Obstacle::OtherList((name, address)), _) => format!(
                "{name} ({address}) was started with a different --peers list; start all nodes with the same names and addresses"
            ),
            (Obstacle::Ahead(name), _) => format!(
                "{name} was restored or recovered, and admits this node when it has started the cluster; the status of \
                 {name} says what it waits for"
            ),
            (Obstacle::Objector(at), way_in) => self.advice_beside(now, &at, way_in),
            (Obstacle::Listening, _) => LISTENING.to_owned(),
            (Obstacle::Missing(peers), _) if self.peers.iter().all(|(_, address)| is_running(address)) => {
                format!(
                    "the cluster is not formed yet: waiting for {} to agree; its status says why",
                    enumerate(&peers[..1])
                )
            }
            (Obstacle::Missing(peers), _) => format!(
                "the cluster is not formed yet: waiting for {}; start them with the same --peers list. A majority is not \
                 enough, because an absent node may hold the data of this cluster",
                enumerate(&peers)
            ),
            _ => "all peers have answered; the cluster is being formed".to_owned(),
        }
    }

    fn advice_to_join(&self, now: Time, way_in: Option<(ClusterId, String)>) -> String {
        match (self.removed_from, self.warning(now), way_in, self.join_flag()) {
            (Some(cluster), ..) => format!(
                "this data directory belonged to a member of cluster {cluster} that was removed; start with an empty one to \
                 join again"
            ),
            (_, Some(warning), ..) => warning,
            (_, _, Some((cluster, command)), _) => format!("waiting for admission to cluster {cluster}; \
                 until then, clients must use other nodes. If this node is not meant to be a member, stop \
                 it. To admit it, run: {command}"),
            (.., Some(at)) if self.rejoining.loss.is_none() => {
                let caller = self.node_reports.fresh(now).find(|(_, said)| said.cluster.is_some());
                let other = caller.map(|(address, _)| format!(" If {address} is of the right cluster, use --join {address}"));
                let other = other.unwrap_or_default();
                format!("waiting for an answer from {at} (--join); is a server of the cluster running there?{other}")
            }
            _ if now < self.patient_until => "waiting for an answer of the other members".to_owned(),
            _ => "no member has answered. Start the other nodes; if they are lost too, stop this node and use `raftkv \
                  recover` or `raftkv restore`"
                .to_owned(),
        }
    }

    /// Explains why the node at an address prevents a new cluster.
    fn advice_beside(&self, now: Time, at: &Address, way_in: Option<(ClusterId, String)>) -> String {
        let said = self
            .node_reports
            .at(now, at)
            .filter(|said| said.cluster.is_none());
        if let Some((said, account)) = said.and_then(|said| Some((said, said.account.as_ref()?))) {
            return format!(
                "{} at {at} has damaged files of cluster {}, so no second one is formed: start its other members, or \
                 follow the status of that node. If that cluster is permanently lost, stop that node",
                said.name, account.cluster
            );
        }
        let finding = match way_in {
            Some((cluster, command)) => {
                format!(
                    "cluster {cluster} has a member at {at}, so no second one is formed. It may be outdated, so start the nodes of --peers first, if they have data. To join it, run: {command}"
                )
            }
            None => {
                format!("no cluster is formed before the node at {at} has answered, because it may have one")
            }
        };
        format!(
            "{finding}; if that cluster is permanently lost, move away the directories raftkv.old.N, if any, and \
             restart this node"
        )
    }
}
