//! Inputs of a replica, and the parts that take them.

use raftkv_protocol::internal::{Message, NodeMessage};
use raftkv_protocol::{ErrorCode, Failure, NodeId, PeerMessage, RaftBody, Request};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Fetch, Index, Time};

use super::{Phase, Replica};
use crate::cold_files::FilesChecked;
use crate::log::LogDamage;
use crate::replica::shared::mode::SHUTTING_DOWN;
use crate::replica::shared::outbox::{Asked, ReadOptions};
use crate::replica::{Effect, Event, Hop, Token, Warning};
use crate::store::history::HistoryRepair;

/// Something that has happened to a replica.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Input {
    /// One of the released events.
    Event(Event),
    /// Like [`Event::Peer`], for the messages that it cannot carry.
    Message(NodeMessage),
    /// An [`Event::Request`] with the options of a read.
    Request {
        token: Token,
        request: Request,
        hop: Hop,
        deadline: Time,
        read: ReadOptions,
    },
    /// A reader has found damage in the current store; `cause` names the file. Its job needs no answer.
    StateDamaged { cause: String },
    /// A more exact cause of that damage.
    DamageLocated { cause: String },
    /// Result of `Output::Recheck`: the last entry of the intact state (`None`: it is empty), or the damage.
    Rechecked(Result<Option<Index>, String>),
    /// The store of `Output::SwitchStore` is the current one. All later outputs refer to it.
    StoreSwitched,
    /// The damage that [`Effect::Fetch`] has met, in place of an answer.
    FetchDamaged { fetch: Fetch, damage: LogDamage },
    /// Result of [`check_and_locate`](crate::cold_files::check_and_locate).
    FilesChecked {
        checked: FilesChecked,
        of_log: Option<LogDamage>,
    },
    /// Result of [`History::take_repair`](crate::store::history::History::take_repair). It precedes the events of the
    /// reader that has met the damage.
    HistoryRepair(HistoryRepair),
    /// Whether a watch needs previous records; see [`Store::keep_replaced`](crate::store::Store::keep_replaced).
    KeepReplaced(bool),
    /// A member has answered `Output::Probe`.
    ProbeAnswered(NodeId),
    /// A warning of the driver, which lasts until this time and replaces an earlier one of its kind.
    Warning { warning: Warning, until: Time },
}

impl From<Event> for Input {
    fn from(event: Event) -> Input {
        Input::Event(event)
    }
}

impl From<Message> for Input {
    fn from(message: Message) -> Input {
        match message {
            Message::Peer(message) => Input::Event(Event::Peer(message)),
            Message::Node(message) => Input::Message(message),
        }
    }
}

/// Result of [`Replica::handle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handled {
    /// The replica continues.
    Accepted,
    /// The replica cannot repair the damage in [`Input::StateDamaged`] or [`Input::FetchDamaged`]. Repairs are off, it
    /// is the only voter, or it has not applied the damaged entries. The driver stops it if it cannot go on.
    Unrepairable,
}

impl Replica {
    /// Takes an input. The next [`Replica::poll`] gives its outputs.
    pub fn handle(&mut self, now: Time, input: Input) -> Handled {
        let (formed, out) = (self.phase.formed_mut(), &mut self.out);
        match (input, formed) {
            (Input::Event(event), _) => self.handle_event(now, event),
            (Input::Message(message), _) => self.handle_message(now, message),
            (
                Input::Request {
                    token,
                    request,
                    hop,
                    deadline,
                    read,
                },
                _,
            ) => {
                let ticket = out.issue(token, hop, deadline);
                self.request(
                    now,
                    Asked {
                        ticket,
                        request,
                        read,
                    },
                );
            }
            (Input::Warning { warning, until }, _) => self.reported.add(warning, until),
            (Input::StateDamaged { cause }, formed) => {
                if !formed.is_some_and(|formed| formed.state_damaged(&cause, out)) {
                    return Handled::Unrepairable;
                }
            }
            (Input::FetchDamaged { fetch, damage }, formed) => {
                if !formed.is_some_and(|formed| formed.log_damaged(damage, Some(fetch))) {
                    return Handled::Unrepairable;
                }
            }
            (Input::FilesChecked { mut checked, of_log }, Some(formed)) => {
                // The first description is that of the log. Damage that a cut removes needs no warning.
                if of_log.is_some_and(|damage| formed.log_damaged(damage, None)) {
                    checked.damage.drain(..checked.damage.len().min(1));
                }
                formed.handle(now, Event::FilesChecked(checked), out);
            }
            (Input::DamageLocated { cause }, Some(formed)) => formed.repair.describe(cause),
            (Input::Rechecked(result), Some(formed)) => formed.repair.rechecked(&formed.core, now, result),
            (Input::StoreSwitched, Some(formed)) => formed.state_switched(now, out),
            (Input::HistoryRepair(repair), Some(formed)) => formed.history_repair(&repair, out),
            (Input::KeepReplaced(is_wanted), Some(formed)) => formed.core.store.keep_replaced(is_wanted),
            (Input::ProbeAnswered(member), Some(formed)) => {
                formed.reachability.answered(&formed.core, now, member, out)
            }
            // The other inputs concern a state or a member, and a node without a log has neither.
            (_, None) => {}
        }
        Handled::Accepted
    }

    fn handle_message(&mut self, now: Time, message: NodeMessage) {
        match &mut self.phase {
            Phase::Bootstrapping(bootstrapping) => bootstrapping.step(now, message, &mut self.out),
            Phase::Creating { .. } => mark("event ignored while the log is created"),
            Phase::Formed(formed) => formed.handle_message(now, message, &mut self.out),
        }
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        if let Some(rejoin) = &mut self.rejoin {
            rejoin.count(&event);
        }
        match event {
            Event::Request {
                token,
                request,
                hop,
                deadline,
            } => {
                let (ticket, read) = (self.out.issue(token, hop, deadline), ReadOptions::default());
                self.request(
                    now,
                    Asked {
                        ticket,
                        request,
                        read,
                    },
                );
            }
            Event::Shutdown => {
                self.is_stopping = true;
                let failure = Failure::new(ErrorCode::NotServing, SHUTTING_DOWN);
                self.out.push(Effect::EndWatches(failure));
            }
            Event::LogCreated => self.log_created(now),
            Event::WallClock { origin_us } => {
                self.wall_origin_us = Some(origin_us);
                if let Phase::Formed(formed) = &mut self.phase {
                    formed.core.clock.set_wall_origin(origin_us);
                }
            }
            // If two nodes were stopping at the same time, they would transfer leadership back and forth
            // forever.
            Event::Peer(PeerMessage::Raft(message))
                if self.is_stopping && message.body == RaftBody::TimeoutNow => {}
            event => match &mut self.phase {
                Phase::Bootstrapping(_) => self.handle_unformed(now, event),
                // Nothing is guaranteed before the log is durable, and peers repeat what matters.
                Phase::Creating { .. } => mark("event ignored while the log is created"),
                Phase::Formed(formed) => formed.handle(now, event, &mut self.out),
            },
        }
    }
}
