//! The events of a node without a log, and the creation of its log.

use raftkv_protocol::{NodeMessage, PeerMessage};
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::{Author, Phase, Replica};
use crate::io::partial_repair::PartialRepairResult;
use crate::membership::discovery::bootstrap::Bootstrapped;
use crate::membership::rejoin::loss::RejoinProgress;
use crate::running::RunningNode;
use crate::{Input, LogEvent, Output};

impl Replica {
    pub(super) fn handle_uninitialized(&mut self, now: Time, event: Input) {
        let Phase::NewNode(new_node) = &mut self.phase else {
            return;
        };
        match (event, new_node.rejoining.remains()) {
            (Input::Peer(PeerMessage::Node(NodeMessage::AskPieces(request))), Some(remains)) => {
                self.donor.asked(remains, *request, &mut self.out);
            }
            (Input::PartialRepairResult(result), Some(remains)) => {
                if let PartialRepairResult::Read(read) = *result {
                    let name = &self.settings.introduction.name;
                    self.donor.send(remains, name, read, &mut self.out);
                }
            }
            (event, _) => {
                let Some(bootstrapped) = new_node.handle(now, event, &mut self.out) else {
                    return;
                };
                if bootstrapped.admitted_as.is_some() {
                    mark("node let into a running cluster");
                    self.rejoin = new_node.rejoining.cause().map(RejoinProgress::new);
                }
                self.create_log(bootstrapped, Author::Another);
            }
        }
    }

    pub(super) fn create_log(&mut self, bootstrapped: Bootstrapped, author: Author) {
        self.out.push(Output::CreateLog {
            membership: bootstrapped.membership.clone(),
            bootstrap: bootstrapped.entry.clone(),
            hard_state: bootstrapped.hard_state(),
        });
        self.phase = Phase::Creating {
            bootstrapped: Box::new(bootstrapped),
            author,
        };
    }

    /// Handles the end of the log's creation: the bootstrap entry is durable, so this node belongs to the
    /// cluster.
    pub(super) fn log_created(&mut self, now: Time) {
        let Phase::Creating { bootstrapped, author } = &self.phase else {
            mark("log created twice");
            return;
        };
        let mut running = RunningNode::new(
            self.settings.clone(),
            bootstrapped.restored(),
            self.rng.u64(..),
            now,
        )
        .expect(
            "a log with only the bootstrap entry is consistent, and the settings were checked at startup",
        );
        if let Some(origin_us) = self.wall_origin_us {
            running.shared.clock.set_wall_origin(origin_us);
        }
        running.shared.admitted_as = bootstrapped.admitted_as;
        if *author == Author::Itself {
            running.shared.send_bootstrap(&mut self.out);
            self.out
                .log_event(LogEvent::Bootstrapped(bootstrapped.membership.cluster));
        }
        // The configuration that lists a joining node and its members is not in its log yet.
        for member in bootstrapped.membership.everyone() {
            running
                .shared
                .participation
                .learn(member.identity, &member.address);
        }
        self.out
            .log_event(LogEvent::Formed(bootstrapped.membership.clone()));
        self.phase = Phase::Running(Box::new(running));
        if let Some(space) = self.early_space.take() {
            let _ = self.handle(now, space);
        }
    }
}
