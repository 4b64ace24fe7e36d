//! The events of a node without a log, and the creation of its log.

use raftkv_protocol::{MembershipMessage, PeerMessage};
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::{Author, Phase, Replica};
use crate::replica::formed::Formed;
use crate::replica::forming::bootstrap::Bootstrapped;
use crate::replica::forming::rejoin::Progress;
use crate::replica::types::mend::Mended;
use crate::replica::{Input, LogEvent, Output};

impl Replica {
    pub(super) fn handle_unformed(&mut self, now: Time, event: Input) {
        let Phase::Bootstrapping(bootstrapping) = &mut self.phase else {
            return;
        };
        match bootstrapping.statements.hear(now, event) {
            Input::Peer(PeerMessage::Introduce(theirs)) => {
                bootstrapping.meet(now, &theirs, None, &mut self.out)
            }
            Input::Peer(PeerMessage::Bootstrap(bootstrap)) => {
                if let Some(bootstrapped) = bootstrapping.accept(&bootstrap) {
                    self.create_log(bootstrapped, Author::Another);
                }
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::Admit(admission))) => {
                if let Some(bootstrapped) = bootstrapping.admit(&admission) {
                    mark("node let into a running cluster");
                    self.rejoin = bootstrapping.rejoining.cause().map(Progress::new);
                    self.create_log(bootstrapped, Author::Another);
                }
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::MembershipStatus(reply))) => {
                bootstrapping.membership_status(&reply)
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::Version(message))) => {
                bootstrapping.version_received(now, &message)
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::Present(presence))) => {
                bootstrapping.called(now, &presence, &mut self.out)
            }
            Input::Peer(PeerMessage::Membership(
                MembershipMessage::JoinRequest(_) | MembershipMessage::Room(_) | MembershipMessage::Urls(_),
            )) => mark("membership message to an unformed node dropped"),
            Input::Peer(PeerMessage::Raft(_)) => mark("consensus message to an unformed node dropped"),
            Input::Message(message) => bootstrapping.step(now, message, &mut self.out),
            Input::Mended(result) => {
                if let Mended::Read(read) = *result {
                    bootstrapping.pieces_read(read, &mut self.out);
                }
            }
            // The others are results of an earlier process, or concern a state or a member. A node without a log has neither.
            _ => {}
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
        let mut formed = Formed::new(
            self.settings.clone(),
            bootstrapped.restored(),
            self.rng.u64(..),
            now,
        )
        .expect(
            "a log with only the bootstrap entry is consistent, and the settings were checked at startup",
        );
        if let Some(origin_us) = self.wall_origin_us {
            formed.core.clock.set_wall_origin(origin_us);
        }
        formed.core.admitted_as = bootstrapped.admitted_as;
        if *author == Author::Itself {
            formed.announce(&mut self.out);
            self.out
                .log_event(LogEvent::Bootstrapped(bootstrapped.membership.cluster));
        }
        // The configuration that lists a joining node and its members is not in its log yet.
        for member in bootstrapped.membership.everyone() {
            formed.core.presences.learn(member.identity, &member.address);
        }
        self.out
            .log_event(LogEvent::Formed(bootstrapped.membership.clone()));
        self.phase = Phase::Formed(Box::new(formed));
    }
}
