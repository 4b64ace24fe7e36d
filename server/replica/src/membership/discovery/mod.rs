//! Who is who? Two processes can claim one identity, and two clusters one member. Records decide between them, never the
//! order of their starts (R108 to R112). Time decides only how long a report counts, and how long a node waits.
//!
//! ```text
//! node_reports.rs  the newest report of each address; a node with or without a log has one such table
//! decision.rs      whether a node founds a cluster, joins one, takes part or waits
//! census.rs        what an operator can do if no majority votes
//! new_node.rs      the messages of a node without a log
//! member/          the messages of a node with a log
//! bootstrap.rs     the first entry of a log
//! ```
//! The decision and the census are pure functions of the table. `state/participation.rs` keeps the results for the other parts.
//! ```text
//! message           from -> to             when                                  reply
//! Introduce         new node -> --peers    every 200 ms                          Introduce, Bootstrap or Admit
//! JoinRequest       new node -> member     likewise, with --join                 the same; it is relayed to the leader
//! Rejoin            new node -> members    likewise, if they list its place      the verdict of the leader
//! Version           new node -> any        before each of those three            none
//! Bootstrap         founder -> all         once the bootstrap entry is durable   none: creates its log
//! Admit             leader -> new node     its configuration entry is committed  none: creates its log
//! Announce          member -> members      address and incarnation, every 2 s    MembershipStatus
//! Announce          member -> silent one   every 100 ms                          Introduce or Superseded, from another cluster
//! ```

pub(crate) mod bootstrap;
pub(super) mod census;
pub(in crate::membership) mod decision;
pub(crate) mod member;
pub(crate) mod new_node;
pub(crate) mod node_reports;

use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, Introduction, MembershipMessage, PeerMessage, VersionMessage};
use raftkv_raft::Time;

use crate::state::outbox::Outbox;
use crate::{LogEvent, Output};

/// Interval between the calls to a silent member, and between the requests of a node that waits beside its files. Two
/// nodes answer each other no faster.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between the repetitions of a request or an admission, so that nodes can start in any order.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which a server listens before it founds a cluster.
pub const BOOTSTRAP_WAIT: Duration = Duration::from_millis(300);

/// Interval between the announcements of a member that takes no part, and between the lists that two clusters exchange.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between the announcements of a member that takes part.
pub(crate) const TELL_INTERVAL: Duration = Duration::from_secs(2);

/// Time after which the log says what is missing and what to do. Starting three servers by hand takes about as long.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// Time for which a report counts, and its process is taken to run.
pub(crate) const ALIVE: Duration = Duration::from_secs(5);

/// Time after which a state is taken to last: its log event is repeated, and a silent learner is given up.
pub(super) const LASTING: Duration = Duration::from_secs(10);

/// Time for which a copy or another cluster causes a warning after its last message.
pub(super) const WARNING: Duration = Duration::from_secs(30);

const _: () = {
    assert!(
        BOOTSTRAP_WAIT.as_millis() >= 3 * CALL_INTERVAL.as_millis(),
        "a founder hears a call, and its connection"
    );
    assert!(
        ALIVE.as_millis() > 2 * TELL_INTERVAL.as_millis(),
        "one lost announcement ends no statement"
    );
    assert!(
        ASK_INTERVAL.as_millis() < TELL_INTERVAL.as_millis(),
        "each announcement can renew a member list"
    );
    assert!(
        WARNING.as_millis() > 2 * LASTING.as_millis(),
        "a warning covers several introductions to an unlisted peer"
    );
};

pub(in crate::membership) fn send(to: &Address, message: PeerMessage, out: &mut Outbox) {
    let to = to.clone();
    out.push(Output::Send { to, message });
}

/// Sends a message about versions.
pub(crate) fn send_version(to: &Address, message: VersionMessage, out: &mut Outbox) {
    let message = MembershipMessage::Version(message);
    send(to, PeerMessage::Membership(message), out);
}

/// The recent log events. Each passes when it is new, and again when it has lasted.
#[derive(Debug, Default)]
pub(super) struct Logged(Vec<(LogEvent, Time)>);

impl Logged {
    const MAX_EVENTS: usize = 16;

    pub(super) fn log(&mut self, now: Time, event: LogEvent, out: &mut Outbox) {
        self.0.retain(|(_, at)| now.since(*at) < LASTING);
        if self.0.len() < Logged::MAX_EVENTS && self.0.iter().all(|(logged, _)| *logged != event) {
            self.0.push((event.clone(), now));
            out.log_event(event);
        }
    }

    fn foreign_peer(&mut self, now: Time, node: &Introduction, cluster: ClusterId, out: &mut Outbox) {
        let (peer, address) = (node.name.clone(), node.address.clone());
        let event = LogEvent::ForeignPeer {
            peer,
            address,
            cluster,
        };
        self.log(now, event, out);
    }
}
