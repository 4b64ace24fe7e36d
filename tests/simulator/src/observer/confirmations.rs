//! Checks of the evidence on which linearizable reads are served (I41). A read without a quorum is stale only if
//! another leader commits at that moment, which few runs reach. These checks find it in any case.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use raftkv_protocol::{Consistency, RaftBody, RaftMessage, Request, Response};
use raftkv_raft::{Configuration, NodeId};
use raftkv_replica::Token;

use super::Observer;
use super::view::at;

/// Position in the order of all consensus messages that were sent.
type Moment = u64;

/// Messages and reads so far.
#[derive(Default)]
pub(super) struct Confirmations {
    now: Moment,
    /// Last message of each identity in each of its terms.
    shown: HashMap<u64, BTreeMap<u64, Moment>>,
    /// First transmission of each read index request, by identity and id.
    requests: HashMap<(u64, u64), Moment>,
    /// Last start of the process of each view.
    starts: HashMap<usize, Moment>,
    /// Linearizable gets by view and token, with their arrival and the index of the committed configuration then.
    gets: HashMap<(usize, Token), (Moment, u64)>,
    /// Every configuration that was the latest one of a log, with its index.
    configurations: Vec<(u64, Arc<Configuration>)>,
}

impl Confirmations {
    /// Records the start of a process.
    pub(super) fn started(&mut self, view: usize) {
        self.starts.insert(view, self.now);
    }

    /// Records a consensus message.
    pub(super) fn note_sent(&mut self, message: &RaftMessage) {
        if let RaftBody::ReadIndexRequest { id } = message.body {
            self.requests.entry((message.from.0, id)).or_insert(self.now);
        }
        self.now += 1;
        let terms = self.shown.entry(message.from.0).or_default();
        terms.insert(message.term, self.now);
    }

    /// Returns whether `node` and those that have sent a message of at most `term` after `since` are a quorum.
    fn is_confirmed(&self, configuration: &Configuration, node: u64, term: u64, since: Moment) -> bool {
        let has_shown = |voter: &&NodeId| {
            let mut sent = self
                .shown
                .get(&voter.0)
                .into_iter()
                .flat_map(|terms| terms.range(..=term));
            voter.0 == node || sent.any(|(_, moment)| *moment > since)
        };
        let is_majority = |half: &BTreeSet<NodeId>| half.iter().filter(has_shown).count() > half.len() / 2;
        is_majority(&configuration.voters) && configuration.outgoing.as_ref().is_none_or(is_majority)
    }
}

impl Observer {
    /// Checks a consensus message if it is about a read index.
    pub(super) fn check_read_message(&mut self, view: usize, message: &RaftMessage) {
        let seen = &mut self.confirmations;
        if let Some(latest) = self.views[view].configurations.last()
            && !seen.configurations.iter().rev().any(|known| known == latest)
        {
            seen.configurations.push(latest.clone());
        }
        match message.body {
            RaftBody::ReadIndexRequest { id } => {
                let first = seen.requests[&(message.from.0, id)];
                if seen.starts.get(&view).is_some_and(|start| first < *start) {
                    self.violate_at(
                        "I41",
                        view,
                        format!("asks for read {id}, as its former process did"),
                    );
                }
            }
            RaftBody::ReadIndexReply {
                id,
                index: Some(index),
            } => self.check_read_index(view, message, (id, index)),
            _ => {}
        }
    }

    fn check_read_index(&mut self, view: usize, message: &RaftMessage, (id, index): (u64, u64)) {
        let (node, term) = (&self.views[view], message.term);
        if at(&node.log, index).is_none_or(|entry| entry.term != term) {
            let what = format!("sends the read index {index}, which is no entry of its term {term}");
            return self.violate_at("I41", view, what);
        }
        // An early index has an id that no request has, and needs no quorum.
        let Some(since) = self.confirmations.requests.get(&(message.to.0, id)) else {
            return;
        };
        let mut configurations = node.governing.clone().into_iter().chain(node.configuration());
        if !configurations.any(|known| {
            self.confirmations
                .is_confirmed(&known, node.identity, term, *since)
        }) {
            let what = format!(
                "confirms read {id} of {}, but no quorum has shown term {term} since",
                message.to
            );
            self.violate_at("I41", view, what);
        }
    }

    /// Records that a node gets a request.
    pub(crate) fn is_asked(&mut self, slot: usize, token: Token, request: &Request) {
        let key = (self.current[slot], token);
        // A former process may have used the token.
        self.confirmations.gets.remove(&key);
        if let Request::Get {
            consistency: Consistency::Linearizable,
            ..
        } = request
        {
            let committed = self.decided_configurations.last().map_or(0, |(index, _)| *index);
            let seen = &mut self.confirmations;
            seen.gets.insert(key, (seen.now, committed));
        }
    }

    /// Checks that a quorum has confirmed a linearizable get. Its configuration must not be older than the one
    /// that was committed when the get arrived.
    pub(crate) fn check_confirmed(&mut self, slot: usize, token: Token, response: &Response) {
        let view = self.current[slot];
        let Some((since, committed)) = self.confirmations.gets.remove(&(view, token)) else {
            return;
        };
        if response.outcome.is_err() || !self.is_watched(slot) {
            return;
        }
        let (seen, node) = (&self.confirmations, &self.views[view]);
        let known = seen.configurations.iter().chain(&node.configurations);
        let mut recent = known.filter(|(index, _)| *index >= committed);
        if !recent.any(|(_, known)| seen.is_confirmed(known, node.identity, node.term, since)) {
            let what = format!(
                "serves {token:?}, but no quorum has shown term {} since it arrived",
                node.term
            );
            self.violate_at("I41", view, what);
        }
    }
}
