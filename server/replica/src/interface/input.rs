//! The inputs that a replica takes in every phase.

use raftkv_protocol::{ErrorCode, Failure, PeerMessage, RaftBody};
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::{Phase, Replica};
use crate::io::input::Handled;
use crate::state::mode::SHUTTING_DOWN;
use crate::state::outbox::Asked;
use crate::{Input, Output};

impl Replica {
    /// Takes an input. The next [`Replica::poll`] gives its outputs.
    pub fn handle(&mut self, now: Time, input: Input) -> Handled {
        if let Some(rejoin) = &mut self.rejoin {
            rejoin.count(&input);
        }
        match input {
            Input::Request {
                token,
                request,
                hop,
                deadline,
                patience,
                read,
            } => {
                let ticket = self.out.issue(token, hop, deadline, patience);
                self.request(
                    now,
                    Asked {
                        ticket,
                        request,
                        read,
                    },
                );
            }
            Input::Warning { warning, until } => self.reported.add(warning, until),
            Input::Shutdown => {
                self.is_stopping = true;
                let failure = Failure::new(ErrorCode::NotServing, SHUTTING_DOWN);
                self.out.push(Output::EndWatches(failure));
            }
            Input::LogCreated => self.log_created(now),
            Input::WallClock { origin_us } => {
                self.wall_origin_us = Some(origin_us);
                if let Phase::Running(running) = &mut self.phase {
                    running.shared.clock.set_wall_origin(origin_us);
                }
            }
            Input::FreeSpace(_) if self.running().is_none() => self.early_space = Some(input),
            // If two nodes were stopping at the same time, they would transfer leadership back and forth
            // forever.
            Input::Peer(PeerMessage::Raft(message))
                if self.is_stopping && message.body == RaftBody::TimeoutNow => {}
            input => match &mut self.phase {
                Phase::Running(running) => return running.handle(now, input, &mut self.out),
                _ if matches!(
                    input,
                    Input::StateDamaged { .. } | Input::StateUnreadable { .. } | Input::FetchDamaged { .. }
                ) =>
                {
                    return Handled::Unrepairable;
                }
                Phase::NewNode(_) => self.handle_uninitialized(now, input),
                // Nothing is guaranteed before the log is durable, and peers repeat what matters.
                Phase::Creating { .. } => mark("event ignored while the log is created"),
            },
        }
        Handled::Accepted
    }
}
