//! Rules for leases, sessions and idempotency keys: when each expires, which keys are deleted with a lease,
//! which write of a session is applied, and which answer its copies receive.
//!
//! Each change is kept with the index of its entry, so the content of an LSM store or a snapshot can be
//! compared as of any entry.

use std::collections::BTreeMap;

use raftkv_protocol::{
    Answer, ClusterVersion, Command, ErrorCode, Forgetting, Guard, Holdings, KeyTerms, LeaseId, MAX_TTL_MS,
    Once, Owner, Revision, SESSION_WINDOW, SessionId, Txn, decode_command, split_guard,
};
use raftkv_raft::Entry;
use raftkv_raft::simulation::mark;

use super::{Ended, Model, Moment, Outcome};

/// Lifetime of an idempotency key, in microseconds of log time.
const REMEMBERED_US: u64 = 24 * 3600 * 1_000_000;

/// Number of keys, leases and sessions that expire before one entry.
const EXPIRIES_PER_ENTRY: u64 = 1000;

/// Maximum size of a stored answer, and of all those of one session, in bytes.
const MAX_ANSWER_BYTES: usize = 64 << 10;
const MAX_SESSION_BYTES: usize = 1 << 20;

/// Size that an idempotency key takes in addition to its answer, or a little more.
const CACHED_RESPONSE_BYTES: usize = 400;

/// Returns the size of a stored answer. Only that of a transaction can be large.
fn answer_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Ok(Answer::Txn(result)) => {
            1 + postcard::to_allocvec(result)
                .expect("plain data always encodes")
                .len()
        }
        _ => 0,
    }
}

/// Returns the answer to a retry. If the first one does not fit into `room_bytes`, a retry learns only that it has run.
fn stored(outcome: &Outcome, room_bytes: usize) -> Outcome {
    match answer_bytes(outcome) <= room_bytes.min(MAX_ANSWER_BYTES) {
        true => outcome.clone(),
        false => Err(ErrorCode::OutcomeUnknown),
    }
}

/// Objects of one kind after each entry.
#[derive(Debug)]
pub(super) struct Versions<K, V>(BTreeMap<K, Vec<(u64, Option<V>)>>);

impl<K, V> Default for Versions<K, V> {
    fn default() -> Self {
        Versions(BTreeMap::new())
    }
}

impl<K: Ord + Clone, V> Versions<K, V> {
    pub(super) fn set(&mut self, index: u64, key: &K, value: Option<V>) {
        self.0.entry(key.clone()).or_default().push((index, value));
    }

    pub(super) fn now(&self, key: &K) -> Option<&V> {
        self.0.get(key)?.last()?.1.as_ref()
    }

    /// Returns the object with this key as of the entry at `index`.
    pub(super) fn at_of(&self, index: u64, key: &K) -> Option<&V> {
        let versions = self.0.get(key)?;
        let count = versions.partition_point(|(at, _)| *at <= index);
        versions[..count].last()?.1.as_ref()
    }

    pub(super) fn at(&self, index: u64) -> impl Iterator<Item = (&K, &V)> {
        let keys = self.0.keys();
        keys.filter_map(move |key| Some((key, self.at_of(index, key)?)))
    }

    pub(super) fn all_now(&self) -> impl Iterator<Item = (&K, &V)> {
        self.at(u64::MAX)
    }
}

/// A lease that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Time to live.
    pub ttl_ms: u64,
    /// Log time of the expiry.
    pub deadline_us: u64,
    /// The client that has granted it, from cluster version 4 on.
    pub caller: Option<Owner>,
    /// Last grant or renewal.
    pub(super) renewed: Moment,
    granted_in: u64,
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Time to live.
    pub ttl_ms: u64,
    /// Log time of the expiry.
    pub deadline_us: u64,
    /// Lowest sequence number whose result is kept.
    pub first_unacknowledged: u64,
    /// Results by sequence number.
    pub outcomes: BTreeMap<u64, Outcome>,
    renewed: Moment,
}

/// A command that was executed under an idempotency key.
#[derive(Clone, Debug)]
pub struct Named {
    /// The idempotency key.
    pub name: Vec<u8>,
    /// Result of the command.
    pub outcome: Outcome,
    command: Vec<u8>,
    until_us: u64,
    /// Whether it was stored at cluster version 4 or later. An administrator can drop only such keys.
    is_cached_response: bool,
}

impl Model {
    /// Expires due keys, each at a revision of its own; then leases in the order of (deadline, id), each with its attached
    /// keys at one revision; then sessions, then idempotency keys. What exceeds the limit of an entry waits for the next one.
    pub(super) fn end_due(&mut self) {
        let mut left = EXPIRIES_PER_ENTRY;
        while let Some((at, _)) = self.deadlines.first()
            && *at <= self.log_time_us
            && left > 0
        {
            let (_, key) = self.deadlines.pop_first().expect("it was just seen");
            self.change(&key, None, None);
            // From cluster version 5 on, a long key counts for several.
            let extra = u64::from(self.version >= ClusterVersion::V5) * (key.len() as u64 / 256);
            left = left.saturating_sub(1 + extra);
        }
        self.end_due_leases(&mut left);
        self.end_due_sessions(&mut left);
        self.end_due_names(&mut left);
        self.backlog_until_us = (left == 0).then_some(self.log_time_us);
    }

    fn end_due_leases(&mut self, left: &mut u64) {
        let now_us = self.log_time_us;
        let mut due: Vec<(u64, LeaseId, Lease)> = self
            .leases
            .all_now()
            .filter(|(_, lease)| lease.deadline_us <= now_us)
            .map(|(id, lease)| (lease.deadline_us, *id, *lease))
            .collect();
        due.sort_unstable_by_key(|(deadline_us, id, _)| (*deadline_us, *id));
        for (deadline_us, id, lease) in due {
            if *left == 0 {
                return;
            }
            self.reported_end(format!("lease {id}"), (lease.ttl_ms, deadline_us), lease.renewed)
                .lease = Some(id);
            if lease.granted_in != self.moment.term {
                mark("tenants: a lease ended under another leader than the one that granted it");
            }
            *left = left.saturating_sub(1 + self.end_lease(id));
        }
    }

    fn end_due_sessions(&mut self, left: &mut u64) {
        let now_us = self.log_time_us;
        let mut due: Vec<(u64, SessionId, u64, Moment)> = self
            .sessions
            .all_now()
            .filter(|(_, session)| session.deadline_us <= now_us)
            .map(|(id, session)| (session.deadline_us, *id, session.ttl_ms, session.renewed))
            .collect();
        due.sort_unstable_by_key(|(deadline_us, id, ..)| (*deadline_us, *id));
        let index = self.index();
        for (deadline_us, id, ttl_ms, renewed) in due.into_iter().take(*left as usize) {
            self.reported_end(format!("session {id}"), (ttl_ms, deadline_us), renewed);
            self.sessions.set(index, &id, None);
            *left -= 1;
        }
    }

    /// Only the idempotency keys from before cluster version 4 can outlast their time in a backlog.
    fn end_due_names(&mut self, left: &mut u64) {
        let due = self
            .names
            .all_now()
            .filter(|(_, named)| named.until_us <= self.log_time_us);
        let index = self.index();
        for (at, is_cached_response) in Vec::from_iter(due.map(|(at, named)| (*at, named.is_cached_response)))
        {
            if is_cached_response || *left > 0 {
                self.names.set(index, &at, None);
                *left -= u64::from(!is_cached_response);
            }
        }
    }

    /// Records an expiry for the check against real time.
    fn reported_end(
        &mut self,
        what: String,
        (ttl_ms, deadline_us): (u64, u64),
        renewed: Moment,
    ) -> &mut Ended {
        self.ended.push(Ended {
            what,
            lease: None,
            ttl_ms,
            renewed,
            at: self.moment,
            has_waited: self.backlog_until_us >= Some(deadline_us),
        });
        self.ended.last_mut().expect("it was just added")
    }

    fn end_lease(&mut self, id: LeaseId) -> u64 {
        let index = self.index();
        self.leases.set(index, &id, None);
        let hanging = self.keys_on(id, self.revision);
        if !hanging.is_empty() {
            self.revision += 1;
        }
        for key in &hanging {
            self.set(key, None, None);
        }
        hanging.len() as u64
    }

    /// Executes the command of an entry as a write of the session in its stamp.
    pub(super) fn execute_entry(&mut self, entry: &Entry, command: &Command<'_>) -> Option<Outcome> {
        (self.passes_guard(entry, command) && self.passes_hold(command)).then_some(())?;
        self.caller = match split_guard(&entry.payload) {
            Ok((Some(Guard::User { name, .. } | Guard::File { name, .. }), _))
                if self.version >= ClusterVersion::V4 =>
            {
                Some(Owner::of(&name))
            }
            _ => None,
        };
        let stamp = &entry.stamp;
        if stamp.session == 0 {
            return self.execute(command);
        }
        let once = Once {
            session: SessionId(stamp.session),
            sequence: stamp.sequence,
            first_unacknowledged: stamp.first_unacknowledged,
        };
        let Some(mut session) = self.sessions.now(&once.session).cloned() else {
            return Some(Err(ErrorCode::SessionExpired));
        };
        let index = self.index();
        session.deadline_us = self.log_time_us + session.ttl_ms * 1000;
        session.renewed = self.moment;
        session.first_unacknowledged = session.first_unacknowledged.max(once.first_unacknowledged);
        session.outcomes = session.outcomes.split_off(&session.first_unacknowledged);
        let kept = session.outcomes.get(&once.sequence).cloned();
        let first = session.first_unacknowledged;
        self.sessions.set(index, &once.session, Some(session));
        if once.sequence < first {
            return Some(Err(ErrorCode::BadRequest));
        }
        if once.sequence - first >= SESSION_WINDOW {
            return Some(Err(ErrorCode::BadRequest));
        }
        if kept.is_some() {
            return kept;
        }
        let outcome = self.execute(command)?;
        if let Some(mut session) = self.sessions.now(&once.session).cloned() {
            let room_bytes = MAX_SESSION_BYTES - session.outcomes.values().map(answer_bytes).sum::<usize>();
            session
                .outcomes
                .insert(once.sequence, stored(&outcome, room_bytes));
            self.sessions.set(index, &once.session, Some(session));
        }
        Some(outcome)
    }

    pub(super) fn execute_named(&mut self, name: &[u8], encoded: &[u8]) -> Option<Outcome> {
        let command = Command::without_drawn_id(encoded);
        let KeyTerms { seconds, owner } = KeyTerms::before(encoded);
        let own = owner.map_or(name.to_vec(), |owner| owner.idempotency_key(name));
        let find = |name: &[u8]| self.names.all_now().find(|(_, named)| named.name == name);
        if let Some((_, named)) = find(&own).or_else(|| find(name)) {
            if named.command == command {
                return Some(named.outcome.clone());
            }
            return Some(Err(ErrorCode::IdempotencyConflict));
        }
        let decoded = decode_command(encoded).expect("it was checked before it was proposed");
        let outcome = self.execute(&decoded)?;
        let is_read = matches!(&decoded, Command::Txn(txn) | Command::EtcdTxn(txn) if txn.only_reads() && *txn != Txn::default());
        if self.version >= ClusterVersion::V5
            && (is_read || matches!(outcome, Err(ErrorCode::Overloaded | ErrorCode::NoSpace)))
        {
            return Some(outcome);
        }
        let named = Named {
            name: own,
            outcome: stored(&outcome, MAX_ANSWER_BYTES),
            command: command.to_vec(),
            is_cached_response: self.version >= ClusterVersion::V4,
            until_us: self.log_time_us
                + seconds.map_or(REMEMBERED_US, |seconds| u64::from(seconds) * 1_000_000),
        };
        let index = self.index();
        self.cached_response_bytes += CACHED_RESPONSE_BYTES + answer_bytes(&named.outcome);
        self.names.set(index, &index, Some(named));
        Some(outcome)
    }

    /// Drops the idempotency keys of one owner. The answer counts none, because the store also counts some that have expired.
    pub(super) fn forget(&mut self, forgetting: Forgetting) -> Outcome {
        let Forgetting::KeysOf(owner) = forgetting else {
            unreachable!("no run stores so many answers that the leader drops some")
        };
        let is_dropped =
            |named: &Named| named.is_cached_response && Owner::of_idempotency_key(&named.name) == owner;
        let dropped = self.names.all_now().filter(|(_, named)| is_dropped(named));
        let index = self.index();
        for at in Vec::from_iter(dropped.map(|(at, _)| *at)) {
            self.names.set(index, &at, None);
        }
        let (keys, has_more) = (0, false);
        let answer = raftkv_protocol::AuthAnswer::Holdings(Holdings::Forgotten { keys, has_more });
        Ok(Answer::Auth(Box::new(answer)))
    }

    /// Returns the size of all answers that were ever stored under idempotency keys, or a little more.
    pub fn cached_response_bytes(&self) -> usize {
        self.cached_response_bytes
    }

    pub(super) fn grant_lease(&mut self, id: Option<LeaseId>, ttl_ms: u64) -> Outcome {
        let next = |name: &u64| Some((name + 0x278d_de6e_5fd2_9f05) % (1 << 62));
        let names = std::iter::successors(Some(self.fresh_name()), next);
        let mut own = names.map(|name| LeaseId(LeaseId::FIRST_OF_SERVER.0 + name));
        let id = id.or_else(|| own.find(|id| self.leases.now(id).is_none()));
        let id = id.expect("the candidates never end");
        if self.leases.now(&id).is_some() {
            return Err(ErrorCode::LeaseExists);
        }
        self.let_lease_live(id, ttl_ms, self.moment.term);
        let (index, caller) = (self.index(), self.caller);
        let granted = self.leases.now(&id).map(|lease| Lease { caller, ..*lease });
        self.leases.set(index, &id, granted);
        Ok(Answer::LeaseGranted { id, ttl_ms })
    }

    pub(super) fn renew_leases(&mut self, ids: &[LeaseId]) -> Outcome {
        let renew = |id: &LeaseId| {
            let Lease {
                ttl_ms, granted_in, ..
            } = *self.leases.now(id)?;
            self.let_lease_live(*id, ttl_ms, granted_in);
            Some(ttl_ms)
        };
        Ok(Answer::LeasesRenewed(ids.iter().map(renew).collect()))
    }

    pub(super) fn let_lease_live(&mut self, id: LeaseId, ttl_ms: u64, granted_in: u64) {
        let lives_ms = if self.is_held() { MAX_TTL_MS } else { ttl_ms };
        let lease = Lease {
            ttl_ms,
            deadline_us: self.log_time_us + lives_ms * 1000,
            caller: self.leases.now(&id).and_then(|lease| lease.caller),
            renewed: self.moment,
            granted_in,
        };
        let index = self.index();
        self.leases.set(index, &id, Some(lease));
    }

    pub(super) fn revoke_lease(&mut self, id: LeaseId) -> Outcome {
        self.leases.now(&id).ok_or(ErrorCode::LeaseNotFound)?;
        let deleted = self.end_lease(id);
        Ok(Answer::LeaseRevoked {
            deleted,
            revision: Revision(self.revision),
        })
    }

    pub(super) fn open_session(&mut self, id: SessionId, ttl_ms: u64) -> Outcome {
        if self.sessions.now(&id).is_some() {
            return Err(ErrorCode::Overloaded);
        }
        let index = self.index();
        let session = Session {
            ttl_ms,
            deadline_us: self.log_time_us + ttl_ms * 1000,
            first_unacknowledged: 1,
            outcomes: BTreeMap::new(),
            renewed: self.moment,
        };
        self.sessions.set(index, &id, Some(session));
        Ok(Answer::SessionOpened { session: id, ttl_ms })
    }

    pub(super) fn keep_session(&mut self, id: SessionId) -> Outcome {
        let mut session = self.sessions.now(&id).cloned().ok_or(ErrorCode::SessionExpired)?;
        session.deadline_us = self.log_time_us + session.ttl_ms * 1000;
        session.renewed = self.moment;
        let index = self.index();
        self.sessions.set(index, &id, Some(session));
        Ok(Answer::SessionDone)
    }

    pub(super) fn close_session(&mut self, id: SessionId) -> Outcome {
        if self.sessions.now(&id).is_some() {
            let index = self.index();
            self.sessions.set(index, &id, None);
        }
        Ok(Answer::SessionDone)
    }

    /// Returns whether any key, lease or session will expire without a request.
    pub fn awaits_an_end(&self) -> bool {
        !self.deadlines.is_empty()
            || self.leases.all_now().next().is_some()
            || self.sessions.all_now().next().is_some()
    }

    /// Returns the leases after the entry at `index`.
    pub fn leases_at(&self, index: u64) -> impl Iterator<Item = (&LeaseId, &Lease)> {
        self.leases.at(index)
    }

    /// Returns one lease after the entry at `index`.
    pub fn lease_at(&self, index: u64, id: LeaseId) -> Option<&Lease> {
        self.leases.at_of(index, &id)
    }

    /// Returns the sessions after the entry at `index`.
    pub fn sessions_at(&self, index: u64) -> impl Iterator<Item = (&SessionId, &Session)> {
        self.sessions.at(index)
    }

    /// Returns idempotency keys by the index of the entry that was executed under each.
    pub fn names_at(&self, index: u64) -> impl Iterator<Item = (&u64, &Named)> {
        self.names.at(index)
    }
}
