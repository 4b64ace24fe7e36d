//! The state of the model, and the actions that change it.
//!
//! A method for an action returns `None` if the action is not possible in this state.

use std::ops::{Index, IndexMut};

use crate::log::{Command, Log};
use crate::members::NodeId;
use crate::model::Renewals;
use crate::node::{Leader, Node, Term};
use crate::time::{STEP, Time};

/// One step of a trace. Nothing forces an action, so a lost message, a stalled disk or a pause is an action not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// One step of real time passes.
    Wait,
    /// The client asks this leader for a renewal, and the leader makes a promise.
    Promise(NodeId),
    /// A node notes the promise of the leader's open round, and replies.
    Note { node: NodeId, leader: NodeId },
    /// The newest leader proposes its gathered promises.
    ProposePromises,
    /// The newest leader proposes an entry that only advances log time.
    ProposeTick,
    /// The newest leader proposes a renewal as an ordinary write.
    ProposeRenewal,
    /// The newest leader proposes a record of the wall-clock time.
    ProposeRecord,
    /// The newest leader proposes the next configuration of the change of the members.
    ProposeConfiguration,
    /// The newest leader commits and applies its next entry.
    Commit,
    /// A follower applies all committed entries.
    CatchUp(NodeId),
    /// A node crashes, loses its memory, and starts again.
    Restart(NodeId),
    /// A restarted node asks a leader for the log time.
    AskLogTime { node: NodeId, leader: NodeId },
    /// A node wins an election with `kept` of the uncommitted entries. Its clock starts at the log time of its last entry,
    /// or `extrapolates` from it as far as possible.
    Elect {
        node: NodeId,
        kept: usize,
        extrapolates: bool,
    },
}

/// The nodes, the log and the client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cluster {
    /// Real time. It stops when the lease ends, so that the property can compare that moment with later answers too.
    pub(crate) now: Time,
    /// The latest real time until which an answer has told the client that its lease lasts.
    pub(crate) told: Time,
    /// The newest term, which is also the number of elections.
    pub(crate) term: Term,
    /// The log of that term's leader. It outlives a crash of the leader.
    pub(crate) log: Log,
    pub(crate) nodes: [Node; 3],
    /// The number of restarts so far.
    pub(crate) restarts: u8,
    /// The number of [`Action::ProposeRecord`] so far.
    pub(crate) records: u8,
}

/// Ends an action with `?` unless the condition holds.
pub(crate) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl Cluster {
    /// A leads, and has just granted the lease.
    pub(crate) fn new(model: &Renewals) -> Cluster {
        let mut nodes = <[Node; 3]>::default();
        nodes[NodeId::A as usize].leader = Some(Leader::default());
        let log = Log::new(model.bounds.voters, model.bounds.ttl_steps * STEP);
        Cluster {
            now: 0,
            told: 0,
            term: 0,
            log,
            nodes,
            restarts: 0,
            records: 0,
        }
    }

    pub(crate) fn has_lease_ended(&self) -> bool {
        self.log.store.lease.is_none()
    }

    /// The nodes that believe that they lead.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = (NodeId, &Leader)> {
        [NodeId::A, NodeId::B, NodeId::C]
            .into_iter()
            .filter_map(|id| Some((id, self[id].leader.as_ref()?)))
    }

    /// The leader of the newest term, unless it has crashed or left.
    pub(crate) fn newest_leader(&self) -> Option<NodeId> {
        self.leaders()
            .map(|(id, _)| id)
            .find(|id| self[*id].term == self.term)
    }

    /// The log time by the clock of this leader.
    pub(crate) fn log_time_of(&self, leader: NodeId) -> Option<Time> {
        Some(self[leader].leader.as_ref()?.clock.read(self.now))
    }

    /// Lists the actions that the bounds permit.
    pub(crate) fn list_actions(&self, model: &Renewals, actions: &mut Vec<Action>) {
        let (bounds, members) = (&model.bounds, model.bounds.members());
        for (leader, _) in self.leaders() {
            actions.push(Action::Promise(leader));
            for node in members.without(leader).iter() {
                actions.push(Action::Note { node, leader });
                if self[node].forgotten.is_some() {
                    actions.push(Action::AskLogTime { node, leader });
                }
            }
        }
        // From here on, only a late answer can still break the property.
        if self.has_lease_ended() {
            return;
        }
        actions.extend([
            Action::ProposePromises,
            Action::ProposeTick,
            Action::ProposeRenewal,
            Action::ProposeConfiguration,
            Action::Commit,
        ]);
        if self.now < bounds.steps * STEP {
            actions.push(Action::Wait);
        }
        if self.records < bounds.records {
            actions.push(Action::ProposeRecord);
        }
        for node in members.iter() {
            actions.push(Action::CatchUp(node));
            if self.restarts < bounds.restarts {
                actions.push(Action::Restart(node));
            }
            if self.term < bounds.elections {
                for kept in 0..=self.log.uncommitted.len() {
                    actions.extend([false, true].map(|extrapolates| Action::Elect {
                        node,
                        kept,
                        extrapolates,
                    }));
                }
            }
        }
    }

    pub(crate) fn act(&mut self, model: &Renewals, action: Action) -> Option<()> {
        match action {
            Action::Wait => self.now += STEP,
            Action::Promise(leader) => self.promise(model, leader)?,
            Action::Note { node, leader } => self.note_promise(model, node, leader)?,
            Action::ProposePromises => self.propose_promises(model, self.newest_leader()?)?,
            Action::ProposeTick => self.propose(model, Command::Tick)?,
            Action::ProposeRenewal => self.propose(model, Command::Renew)?,
            Action::ProposeRecord => {
                self.records += 1;
                self.propose(model, Command::Record)?;
            }
            Action::ProposeConfiguration => {
                require(!self.log.has_uncommitted_configuration())?;
                let next = self.log.store.configuration.towards(model.bounds.final_voters)?;
                self.propose(model, Command::Configure(next))?;
            }
            Action::Commit => self.commit()?,
            Action::CatchUp(node) => self.catch_up(node),
            Action::Restart(node) => {
                self.restarts += 1;
                let now = self.now;
                self[node].restart(now);
            }
            Action::AskLogTime { node, leader } => self.ask_log_time(model, node, leader)?,
            Action::Elect {
                node,
                kept,
                extrapolates,
            } => {
                self.elect(node, kept, extrapolates)?;
                self.take_over_promises(model, node)?;
            }
        }
        Some(())
    }

    fn commit(&mut self) -> Option<()> {
        let leader = self.newest_leader()?;
        require(!self.log.uncommitted.is_empty())?;
        self.log.commit(1);
        self.catch_up(leader);
        self.answer_from_the_log(leader);
        if !self.log.store.configuration.can_lead(leader) {
            self[leader].leader = None;
        }
        Some(())
    }

    /// A follower needs no store of its own: its lag only decides when it forgets, and the checker tries each moment.
    pub(crate) fn catch_up(&mut self, node: NodeId) {
        let (term, log_time) = (self.term, self.log.store.log_time);
        self[node].apply(term, log_time);
    }
}

impl Index<NodeId> for Cluster {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }
}

impl IndexMut<NodeId> for Cluster {
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }
}
