//! The sender and the possible work of a write, by which the leader admits it.

use crate::{Command, Keys, Lifetime, Op, Txn, decode_command};

/// Number of steps beyond which the size of a transaction says too little about its work.
const MAX_PLAIN_STEPS: usize = 64;

/// Largest transaction that counts as the request for a lock: its steps, and the bytes of its value.
const MAX_LOCK_STEPS: usize = 8;
const MAX_LOCK_BYTES: usize = 1024;

/// The start of a status's explanation while committed entries wait long to be applied.
pub const BACKLOG: &str = crate::Reason::Backlog.text();

/// A number for the client that has sent a write. It is the same on all nodes; the default is an unknown client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sender(pub u32);

/// Kind of a request. A client has a separate share for each, so its own load does not delay its leases and locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Lane {
    /// Renewals of leases and sessions.
    Renewals,
    /// Other commands of leases and sessions, requests for locks, and changes of users and members.
    Control,
    /// Everything else.
    Data,
}

/// The work of a command, as far as the command itself shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Effort {
    /// Number of conditions, operations or leases; at least 1.
    pub steps: u16,
    /// True if only the stored data determines the work, as for a range.
    pub is_open_ended: bool,
    /// The share that the command counts towards.
    pub lane: Lane,
}

impl Effort {
    fn new(steps: usize, is_open_ended: bool, lane: Lane) -> Effort {
        Effort {
            steps: u16::try_from(steps.max(1)).unwrap_or(u16::MAX),
            is_open_ended,
            lane,
        }
    }

    pub(crate) fn of(command: &Command<'_>) -> Effort {
        let plain = |lane| Effort::new(1, false, lane);
        match command {
            Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. } => Effort::of_txn(txn),
            Command::Once { command, .. } => {
                decode_command(command).map_or(plain(Lane::Data), |inner| Effort::of(&inner))
            }
            Command::RenewLeases { ids } => Effort::new(ids.len(), false, Lane::Renewals),
            Command::RenewSession { .. } => plain(Lane::Renewals),
            // A lease can have any number of keys.
            Command::RevokeLease { .. } => Effort::new(1, true, Lane::Control),
            Command::GrantLease { .. }
            | Command::OpenSession { .. }
            | Command::OpenSessionAs { .. }
            | Command::CloseSession { .. }
            | Command::Admin(_) => plain(Lane::Control),
            Command::Put { .. }
            | Command::Delete { .. }
            | Command::Tick
            | Command::KeepHistoryFrom { .. }
            | Command::Scrub { .. }
            | Command::WallTime { .. }
            | Command::Authors { .. }
            | Command::Compact { .. }
            | Command::Replay(_) => plain(Lane::Data),
        }
    }

    fn of_txn(txn: &Txn<'_>) -> Effort {
        let is_range = |keys: &Keys<'_>| matches!(keys, Keys::Range { .. });
        let steps = txn.compare.len() + txn.then.len() + txn.otherwise.len();
        let mut is_open_ended =
            steps > MAX_PLAIN_STEPS || txn.compare.iter().any(|compare| is_range(&compare.keys));
        let mut lane = Lane::Data;
        for op in txn.then.iter().chain(&txn.otherwise) {
            match op {
                Op::Put {
                    value,
                    lifetime: Lifetime::Lease(_),
                    ..
                }
                | Op::Update {
                    value: Some(value),
                    lifetime: Lifetime::Lease(_),
                    ..
                } if steps <= MAX_LOCK_STEPS && value.len() <= MAX_LOCK_BYTES => lane = Lane::Control,
                Op::Put { .. } | Op::Update { .. } | Op::Increment { .. } => {}
                Op::Delete { keys, .. } | Op::Get { keys, .. } | Op::Select { keys, .. } => {
                    is_open_ended |= is_range(keys);
                }
                Op::Txn(_) => is_open_ended = true,
            }
        }
        Effort::new(steps, is_open_ended, lane)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::{
        Author, CheckedCommand, FrameDecoder, LeaseId, Limits, Previous, Request, RequestId, decode_request,
        encode_request,
    };

    fn txn(then: Vec<Op<'_>>) -> Command<'_> {
        Command::Txn(Txn {
            then,
            ..Txn::default()
        })
    }

    fn delete(keys: Keys<'_>) -> Op<'_> {
        let previous = Previous::Unwanted;
        Op::Delete { keys, previous }
    }

    fn leased(value: &[u8]) -> Op<'_> {
        Op::Put {
            key: b"lock",
            value,
            lifetime: Lifetime::Lease(LeaseId(1)),
            previous: Previous::Unwanted,
        }
    }

    #[test]
    fn a_command_shows_its_steps_its_lane_and_whether_its_work_is_known() {
        let (one, all) = (Keys::One(b"k"), Keys::Range { from: b"m", to: None });
        let range = CheckedCommand::new(&txn(vec![delete(all)]), &Limits::default()).unwrap();
        let once = Command::Once {
            idempotency_key: b"once",
            command: range.encoded(),
        };
        let ids = vec![LeaseId(1); 3];
        for (command, (steps, is_open_ended, lane)) in [
            (txn(vec![delete(one)]), (1, false, Lane::Data)),
            (txn(vec![delete(one); 65]), (65, true, Lane::Data)),
            (once, (1, true, Lane::Data)),
            (txn(vec![leased(b""), delete(all)]), (2, true, Lane::Control)),
            (txn(vec![leased(&[0; 1025])]), (1, false, Lane::Data)),
            (Command::RenewLeases { ids }, (3, false, Lane::Renewals)),
            (Command::RevokeLease { id: LeaseId(1) }, (1, true, Lane::Control)),
        ] {
            let expected = Effort::new(steps, is_open_ended, lane);
            assert_eq!(Effort::of(&command), expected, "{command:?}");
        }
    }

    #[test]
    fn a_forwarded_write_keeps_its_sender_and_its_author() {
        for author in [None, Author::new("alice")] {
            let limits = Limits::default();
            let mut command = CheckedCommand::new(&txn(vec![leased(b"v")]), &limits).unwrap();
            command.set_author(author);
            command.set_sender(Sender(0x0102_0304));
            let (request, mut frame) = (Request::Write(command), BytesMut::new());
            encode_request(&mut frame, RequestId(1), 0, &request);
            let body = FrameDecoder::new(1024).take_frame(&mut frame).unwrap().unwrap();
            assert_eq!(decode_request(body, &limits).unwrap().request, Ok(request));
        }
    }
}
