//! Who is who? Two processes can claim one identity, and two clusters one member. Records decide between them, never the
//! order of their starts (R108 to R112). Time decides only how long a statement counts, and how long a node waits.
//!
//! ```text
//! statements.rs  the newest statement of each address; a node with or without a log has one such table
//! decision.rs    whether a node founds a cluster, joins one, takes part or waits
//! census.rs      what an operator can do if no majority votes
//! newcomer.rs    the messages of a node without a log; loss.rs describes its former files
//! member/        the messages of a node with a log; member/fencing.rs has the rules by which it leaves service
//! bootstrap.rs   the first entry of a log
//! ```
//! The decision and the census are pure functions of the table. `shared/presences.rs` keeps the results for the other parts.
//! ```text
//! message           from -> to             when                                  reply
//! Introduce         newcomer -> --peers    every 200 ms                          Introduce, Bootstrap or Admit
//! JoinRequest       newcomer -> member     likewise, with --join                 the same; it is relayed to the leader
//! Rejoin            newcomer -> members    likewise, if they list its place      the verdict of the leader
//! Version           newcomer -> any        before each of those three            none
//! Bootstrap         founder -> all         once the bootstrap entry is durable   none: creates its log
//! Admit             leader -> newcomer     its configuration entry is committed  none: creates its log
//! Present           member -> members      address and incarnation, every 2 s    MembershipStatus
//! Present           member -> silent one   every 100 ms                          Introduce or Superseded, from another cluster
//! ```

pub(crate) mod bootstrap;
mod census;
pub(super) mod decision;
pub(crate) mod loss;
pub(crate) mod member;
pub(crate) mod newcomer;
pub(crate) mod statements;

use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, Introduction, MembershipMessage, PeerMessage, VersionMessage};
use raftkv_raft::Time;

use crate::replica::shared::outbox::Outbox;
use crate::replica::{LogEvent, Output};

/// Interval between the calls to a silent member, and between the requests of a node that waits beside its files. Two
/// nodes answer each other no faster.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between the repetitions of a request or an admission, so that nodes can start in any order.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which a server listens before it founds a cluster.
pub const FOUNDING_WAIT: Duration = Duration::from_millis(300);

/// Interval between the announcements of a member that takes no part, and between the lists that two clusters exchange.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between the announcements of a member that takes part.
pub(crate) const TELL_INTERVAL: Duration = Duration::from_secs(2);

/// Time after which the log says what is missing and what to do. Starting three servers by hand takes about as long.
const PATIENCE: Duration = Duration::from_secs(2);

/// Time for which a statement counts, and its process is taken to run.
pub(crate) const ALIVE: Duration = Duration::from_secs(5);

/// Time after which a state is taken to last: its log event is repeated, and a silent learner is given up.
const LASTING: Duration = Duration::from_secs(10);

/// Time for which a copy or another cluster causes a warning after its last message.
const WARNING: Duration = Duration::from_secs(30);

const _: () = {
    assert!(
        FOUNDING_WAIT.as_millis() >= 3 * CALL_INTERVAL.as_millis(),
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

pub(super) fn send(to: &Address, message: PeerMessage, out: &mut Outbox) {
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
struct Logged(Vec<(LogEvent, Time)>);

impl Logged {
    const MOST_EVENTS: usize = 16;

    fn log(&mut self, now: Time, event: LogEvent, out: &mut Outbox) {
        self.0.retain(|(_, at)| now.since(*at) < LASTING);
        if self.0.len() < Logged::MOST_EVENTS && self.0.iter().all(|(logged, _)| *logged != event) {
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
