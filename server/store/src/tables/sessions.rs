//! Client sessions: within a session, a retried write is applied only once (thesis 6.3, R75).
//!
//! A session stores the results of its writes, starting with the first one that the client has not
//! acknowledged. A write with a stored result is not applied again. Failures are stored as well: a delayed
//! duplicate must not be applied after the client was informed that the write failed.

mod commands;
#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{Answer, ErrorCode, Failure, Once, Owner, Revision, SESSION_WINDOW, SessionId};
use raftkv_raft::simulation::{mark, planted};
use serde::{Deserialize, Serialize};

use super::context::Context;
use super::outcome::{Kept, Outcome};
use super::shares::{Shares, share_of};
use super::{ChangedRows, SHORT_KEY, Table};
use crate::base::Row;
use crate::effects::kind;
use crate::records::rows;
use crate::rules::Rules;

/// Maximum size of the results stored for one session, in bytes.
const MAX_BYTES_PER_SESSION: usize = 1 << 20;
/// Maximum size of the results stored for all sessions, in bytes.
const MAX_BYTES: usize = 256 << 20;

/// Size of results after which one command drops no further ones, in bytes.
const DROPPED_AT_ONCE_BYTES: usize = 8 << 20;

/// Approximate memory use of a session's row in addition to its stored results, in bytes.
const ROW_BYTES: u64 = 128;

const FORMAT_VERSION: u8 = 1;

/// A client session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    /// Time to live without a write or renewal, in milliseconds.
    pub(super) ttl_ms: u64,
    /// Log time at which the session expires, in microseconds.
    pub(super) deadline_us: u64,
    first_unacknowledged: u64,
    /// Results of the writes from `first_unacknowledged` on; `None`: not applied yet.
    outcomes: VecDeque<Option<Kept>>,
    kept_bytes: usize,
    /// Position in the order of deadlines: the session's deadline or earlier.
    hint_us: u64,
    is_changed: bool,
}

/// Format on disk: a version byte, then this struct in postcard. A released struct never changes.
#[derive(Serialize, Deserialize)]
struct Version1 {
    ttl_ms: u64,
    deadline_us: u64,
    first_unacknowledged: u64,
    /// Sequence numbers with their results, ascending.
    outcomes: Vec<(u64, Vec<u8>)>,
}

impl Session {
    fn encode(&self) -> Bytes {
        let numbered = (self.first_unacknowledged..).zip(&self.outcomes);
        let version_1 = Version1 {
            ttl_ms: self.ttl_ms,
            deadline_us: self.deadline_us,
            first_unacknowledged: self.first_unacknowledged,
            outcomes: numbered
                .filter_map(|(sequence, kept)| Some((sequence, kept.as_ref()?.encode())))
                .collect(),
        };
        let encoded = postcard::to_extend(&version_1, vec![FORMAT_VERSION]);
        encoded.expect("numbers and bytes always encode").into()
    }

    /// Decodes the value of a session's row.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub(super) fn decode(bytes: &[u8]) -> Result<Session, &'static str> {
        let (version, rest) = bytes.split_first().ok_or("the row of a session is empty")?;
        if *version != FORMAT_VERSION {
            return Err("a session has an unknown format version");
        }
        let read: Version1 = postcard::from_bytes(rest).map_err(|_| "a session cannot be decoded")?;
        let mut session = Session::new(read.ttl_ms, read.deadline_us);
        session.first_unacknowledged = read.first_unacknowledged;
        session.is_changed = false;
        for (sequence, encoded) in &read.outcomes {
            let at = sequence.checked_sub(read.first_unacknowledged);
            let at = at.filter(|at| *at < SESSION_WINDOW);
            let at = at.ok_or("a session has a result outside of its window")?;
            session.keep(at, Kept::decode(encoded)?);
        }
        Ok(session)
    }

    /// Results of the unacknowledged writes, by sequence number.
    pub(super) fn outcomes(&self) -> BTreeMap<u64, Outcome> {
        let numbered = (self.first_unacknowledged..).zip(&self.outcomes);
        let applied = numbered.filter_map(|(sequence, kept)| Some((sequence, kept.as_ref()?.outcome())));
        applied.collect()
    }

    fn new(ttl_ms: u64, deadline_us: u64) -> Session {
        Session {
            ttl_ms,
            deadline_us,
            first_unacknowledged: 1,
            outcomes: VecDeque::new(),
            kept_bytes: 0,
            hint_us: deadline_us,
            is_changed: true,
        }
    }

    /// Stores a result. `at` is the distance of the sequence number from the first unacknowledged one.
    fn keep(&mut self, at: u64, kept: Kept) {
        let at = usize::try_from(at).expect("a distance within the window");
        if self.outcomes.len() <= at {
            self.outcomes.resize(at + 1, None);
        }
        self.kept_bytes += kept.size_bytes();
        self.outcomes[at] = Some(kept);
    }

    /// Drops the results below `first_unacknowledged`, which the client has acknowledged. Returns the number
    /// of bytes freed.
    fn acknowledge(&mut self, first_unacknowledged: u64) -> usize {
        let mut freed = 0;
        while self.first_unacknowledged < first_unacknowledged {
            match self.outcomes.pop_front() {
                Some(kept) => freed += kept.as_ref().map_or(0, Kept::size_bytes),
                None => {
                    self.first_unacknowledged = first_unacknowledged;
                    break;
                }
            }
            self.first_unacknowledged += 1;
        }
        self.kept_bytes -= freed;
        freed
    }
}

/// Decision about a write within a session.
#[derive(Debug)]
pub(super) enum MembershipStatus {
    /// Apply the write, then call [`Sessions::applied`].
    Fresh,
    /// Return this result: the write was already applied, or cannot be applied.
    Answered(Outcome),
}

/// All client sessions.
///
/// # Invariants
/// * `hints` contains each session once, at its `hint_us`, which is never later than its deadline: a write
///   moves only the deadline.
/// * `kept_bytes` is the sum over all sessions; `owned` counts the sessions of each owner, and `owned_bytes` their
///   `kept_bytes`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    by_id: BTreeMap<SessionId, Session>,
    pub(super) owned: Shares,
    pub(super) owned_bytes: Shares,
    hints: BTreeSet<(u64, SessionId)>,
    /// Sessions opened, used or ended since the last freeze; can contain duplicates.
    changed: Vec<SessionId>,
    /// Upper bound of the size of their rows, in bytes.
    changed_bytes: u64,
    kept_bytes: usize,
}

impl Sessions {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SessionId, &Session)> {
        self.by_id.iter()
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn count_of(&self, owner: Option<Owner>) -> usize {
        self.owned.of(owner)
    }

    /// The sessions of an owner, ascending.
    pub(super) fn ids_of(&self, owner: Owner) -> impl Iterator<Item = SessionId> {
        let own = SessionId(owner.id(0))..=SessionId(owner.id(u32::MAX));
        self.by_id.range(own).map(|(id, _)| *id)
    }

    /// Opens a new session.
    pub(super) fn open(&mut self, id: SessionId, ttl_ms: u64, deadline_us: u64) {
        let session = Session::new(ttl_ms, deadline_us);
        self.hints.insert((session.hint_us, id));
        self.by_id.insert(id, session);
        self.owned.add(Owner::of_session(id), 1);
        self.changed.push(id);
        self.changed_bytes += ROW_BYTES;
    }

    /// Time to live of a session; `None` if it does not exist.
    pub(super) fn ttl_ms(&self, id: SessionId) -> Option<u64> {
        self.by_id.get(&id).map(|session| session.ttl_ms)
    }

    /// Changes the deadline of an existing session.
    pub(super) fn renew(&mut self, id: SessionId, deadline_us: u64) {
        let Some(session) = self.by_id.get_mut(&id) else {
            return;
        };
        session.deadline_us = deadline_us;
        if !std::mem::replace(&mut session.is_changed, true) {
            self.changed.push(id);
            self.changed_bytes += ROW_BYTES + session.kept_bytes as u64;
        }
    }

    /// Ends a session. Returns whether it existed.
    pub(super) fn end(&mut self, id: SessionId) -> bool {
        let Some(session) = self.by_id.remove(&id) else {
            return false;
        };
        self.hints.remove(&(session.hint_us, id));
        self.owned.remove(Owner::of_session(id), 1);
        self.owned_bytes.remove(Owner::of_session(id), session.kept_bytes);
        self.kept_bytes -= session.kept_bytes;
        self.changed.push(id);
        self.changed_bytes += ROW_BYTES;
        true
    }

    /// Decides whether to apply a write of an existing session.
    pub(super) fn membership_status(&mut self, once: Once) -> MembershipStatus {
        let session = self.by_id.get_mut(&once.session);
        let session = session.expect("the caller has checked that it exists");
        let freed = session.acknowledge(once.first_unacknowledged);
        self.kept_bytes -= freed;
        self.owned_bytes.remove(Owner::of_session(once.session), freed);
        let Some(at) = once.sequence.checked_sub(session.first_unacknowledged) else {
            mark("session: copy after its acknowledgement refused");
            return MembershipStatus::Answered(Err(forgotten(once, session.first_unacknowledged)));
        };
        if at >= SESSION_WINDOW {
            return MembershipStatus::Answered(Err(too_far_ahead(once)));
        }
        let at = usize::try_from(at).expect("a distance within the window");
        match session.outcomes.get(at) {
            Some(Some(kept)) => {
                mark("session: write answered again");
                MembershipStatus::Answered(kept.outcome())
            }
            Some(None) | None => MembershipStatus::Fresh,
        }
    }

    /// Stores the result of a write that was applied. `revision` is the store's revision after it. Ignored if
    /// the write itself ended the session.
    pub(crate) fn applied(&mut self, once: Once, outcome: &Outcome, revision: Revision, rules: &Rules) {
        let Some(session) = self.by_id.get_mut(&once.session) else {
            return;
        };
        let owner = Owner::of_session(once.session);
        let mut room =
            (MAX_BYTES_PER_SESSION - session.kept_bytes).min(MAX_BYTES.saturating_sub(self.kept_bytes));
        // The result of a put uses none of that budget, and is too frequent for a needless search.
        if rules.charges_callers && !matches!(outcome, Ok(Answer::Put { .. })) {
            room = room.min(share_of(MAX_BYTES).saturating_sub(self.owned_bytes.of(owner)));
        }
        let kept = Kept::of(outcome, revision, room, rules);
        self.owned_bytes.add(owner, kept.size_bytes());
        self.kept_bytes += kept.size_bytes();
        self.changed_bytes += kept.size_bytes() as u64;
        let at = once.sequence - session.first_unacknowledged;
        planted!("X25_answer_kept_for_another_sequence" => let at = at + 1);
        session.keep(at, kept);
    }

    /// Size of the results of all sessions, in bytes.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.kept_bytes as u64
    }

    /// Drops the results of the largest sessions while all have more than `max_bytes`. A retry is still not applied
    /// again. `revision` is the present one.
    pub(crate) fn drop_results_beyond(
        &mut self,
        max_bytes: u64,
        revision: Revision,
        context: &mut Context<'_>,
    ) {
        let until_bytes = max_bytes.max(self.kept_bytes.saturating_sub(DROPPED_AT_ONCE_BYTES) as u64);
        if self.kept_bytes() <= until_bytes {
            return;
        }
        let sizes = self.by_id.iter().map(|(id, session)| (session.kept_bytes, *id));
        let mut largest: BinaryHeap<_> = sizes.collect();
        while self.kept_bytes() > until_bytes
            && let Some((bytes, id)) = largest.pop()
            && let Some(session) = self.by_id.get_mut(&id)
        {
            let results = session.outcomes.iter_mut().flatten();
            results.for_each(|kept| kept.drop_content(revision));
            (session.kept_bytes, session.is_changed) = (0, true);
            self.kept_bytes -= bytes;
            self.owned_bytes.remove(Owner::of_session(id), bytes);
            self.changed.push(id);
            self.changed_bytes += ROW_BYTES;
            context.effects.add(kind::RESULTS_DROPPED, id.0);
        }
    }

    /// The earliest session that has expired at `log_time_us`. Updates outdated hints on the way.
    pub(super) fn first_due(&mut self, log_time_us: u64) -> Option<(u64, SessionId)> {
        while let Some(&(hint_us, id)) = self.hints.first() {
            if hint_us > log_time_us {
                return None;
            }
            let session = self.by_id.get_mut(&id).expect("every hint belongs to a session");
            if session.deadline_us == hint_us {
                return Some((hint_us, id));
            }
            self.hints.pop_first();
            session.hint_us = session.deadline_us;
            self.hints.insert((session.hint_us, id));
        }
        None
    }

    /// Lower bound of the earliest deadline, in microseconds of log time.
    pub(crate) fn next_us(&self) -> Option<u64> {
        self.hints.first().map(|(hint_us, _)| *hint_us)
    }
}

impl Table for Sessions {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::SESSIONS]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let id = SessionId(rows::number_of_row(key).ok_or(SHORT_KEY)?);
        let session = Session::decode(value)?;
        planted!("X19_answers_of_sessions_lost_at_a_restart" => let session = session.without_answers());
        self.kept_bytes += session.kept_bytes;
        self.owned_bytes.add(Owner::of_session(id), session.kept_bytes);
        self.hints.insert((session.hint_us, id));
        self.owned.add(Owner::of_session(id), 1);
        self.by_id.insert(id, session);
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        self.changed_bytes = 0;
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        changed.dedup();
        planted!("X19_sessions_not_in_the_snapshot" => changed.clear());
        let row = |id: SessionId| {
            let session = self.by_id.get_mut(&id);
            Row {
                key: rows::session_row(id),
                value: session.map(|session| {
                    session.is_changed = false;
                    session.encode()
                }),
            }
        };
        Box::new(changed.into_iter().map(row).collect::<Vec<_>>())
    }
}

/// Failure for a write of a session that does not exist.
pub(super) fn expired(session: SessionId) -> Failure {
    Failure::new(
        ErrorCode::SessionExpired,
        format!("session {session} has expired, was closed or never existed; nothing was applied"),
    )
}

fn forgotten(once: Once, first_unacknowledged: u64) -> Failure {
    let message = format!(
        "write {} of session {} is a late duplicate: the client has acknowledged all writes below {first_unacknowledged}; \
         the duplicate was not applied",
        once.sequence, once.session
    );
    Failure::new(ErrorCode::BadRequest, message)
}

fn too_far_ahead(once: Once) -> Failure {
    let message = format!(
        "write {} of session {} is {SESSION_WINDOW} or more ahead of the first unacknowledged one; nothing was applied",
        once.sequence, once.session
    );
    Failure::new(ErrorCode::BadRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SessionId = SessionId(7);

    fn once(sequence: u64, first_unacknowledged: u64) -> Once {
        Once {
            session: ID,
            sequence,
            first_unacknowledged,
        }
    }

    fn put(revision: u64) -> Outcome {
        Ok(Answer::Put {
            revision: Revision(revision),
        })
    }

    fn opened() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.open(ID, 10, 100);
        sessions
    }

    fn is_fresh(sessions: &mut Sessions, once: Once) -> bool {
        matches!(sessions.membership_status(once), MembershipStatus::Fresh)
    }

    #[test]
    fn writes_come_in_any_order_and_each_is_fresh_once() {
        let mut sessions = opened();
        for sequence in [3, 1, 2] {
            assert!(is_fresh(&mut sessions, once(sequence, 1)));
            sessions.applied(once(sequence, 1), &put(sequence), Revision(sequence), &Rules::V1);
        }
        for sequence in [1, 2, 3] {
            let MembershipStatus::Answered(outcome) = sessions.membership_status(once(sequence, 1)) else {
                panic!("{sequence} was applied");
            };
            assert_eq!(outcome, put(sequence));
        }
        assert!(is_fresh(&mut sessions, once(4, 3)));
        let MembershipStatus::Answered(Err(failure)) = sessions.membership_status(once(2, 1)) else {
            panic!("2 was acknowledged");
        };
        assert_eq!(failure.code, ErrorCode::BadRequest);
    }

    #[test]
    fn a_jump_of_the_acknowledgement_leaves_nothing() {
        let mut sessions = opened();
        sessions.applied(once(1, 1), &put(1), Revision(1), &Rules::V1);
        assert!(is_fresh(&mut sessions, once(u64::MAX, u64::MAX)));
        let MembershipStatus::Answered(Err(_)) = sessions.membership_status(once(5, 5)) else {
            panic!("all below was acknowledged");
        };
    }

    #[test]
    fn outcomes_that_are_too_large_are_known_as_applied() {
        let mut sessions = opened();
        let large = Err(Failure::new(ErrorCode::TooLarge, "x".repeat(70 << 10)));
        assert!(is_fresh(&mut sessions, once(1, 1)));
        sessions.applied(once(1, 1), &large, Revision(9), &Rules::V1);
        let MembershipStatus::Answered(Err(failure)) = sessions.membership_status(once(1, 1)) else {
            panic!("1 was applied");
        };
        assert_eq!(failure.code, ErrorCode::OutcomeUnknown);
        assert!(failure.message.contains("revision 9"), "{failure}");
    }

    #[test]
    fn a_session_comes_back_from_its_row() {
        let mut sessions = opened();
        let refused = Err(Failure::new(ErrorCode::LeaseNotFound, "none"));
        sessions.applied(once(2, 1), &refused, Revision(1), &Rules::V1);
        sessions.applied(once(4, 1), &put(4), Revision(4), &Rules::V1);
        let rows: Vec<_> = sessions.take_changed().rows().collect();
        let value = rows[0].value.as_ref().expect("it is there");
        let read = Session::decode(value).expect("just encoded");
        assert_eq!(Some(&read), sessions.by_id.get(&ID));
        assert_eq!(read.encode(), value);
        let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "010a64010202070 90d046e6f6e650402 0004".replace(' ', ""));
        for length in 0..value.len() {
            assert!(Session::decode(&value[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_write_moves_the_deadline_and_its_hint_follows_when_it_is_due() {
        let mut sessions = opened();
        sessions.renew(ID, 500);
        assert_eq!(sessions.next_us(), Some(100));
        assert_eq!(sessions.first_due(200), None);
        assert_eq!(sessions.next_us(), Some(500));
        assert_eq!(sessions.first_due(500), Some((500, ID)));
        assert!(sessions.end(ID) && !sessions.end(ID));
        assert_eq!(sessions.next_us(), None);
    }

    #[test]
    fn from_version_4_on_one_client_cannot_take_the_room_for_all_results() {
        let [alice, bob] = ["alice", "bob"].map(Owner::of);
        let large = |length| {
            let message = "x".repeat(length);
            Err(Failure::new(ErrorCode::BadRequest, message))
        };
        for (rules, has_quota) in [(Rules::V3, false), (Rules::V4, true)] {
            // Refusals with their full size are the cheapest large results.
            let rules = Rules {
                has_fixed_size_refusals: false,
                ..rules
            };
            let mut sessions = Sessions::default();
            let write = |sessions: &mut Sessions, owner: Owner, number| {
                let session = SessionId(owner.id(number));
                let once = Once {
                    session,
                    ..once(1, 1)
                };
                sessions.open(session, 10, 100);
                sessions.applied(once, &large(60_000), Revision(1), &rules);
                sessions.by_id[&session].kept_bytes > 0
            };
            let kept = (0..600)
                .filter(|number| write(&mut sessions, alice, *number))
                .count();
            assert_eq!(kept, if has_quota { 559 } else { 600 });
            assert!(write(&mut sessions, bob, 0));
            // An acknowledgement and the end of a session each free their room.
            let session = SessionId(alice.id(0));
            assert!(is_fresh(
                &mut sessions,
                Once {
                    session,
                    ..once(2, 2)
                }
            ));
            assert!(sessions.end(SessionId(alice.id(1))));
            let again = [600, 601, 602].map(|number| write(&mut sessions, alice, number));
            assert_eq!(again, [true, true, !has_quota]);
        }
    }
}
