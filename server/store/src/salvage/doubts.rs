//! Which parts of a salvaged state are unknown, and which entries depend on them. It reads no file.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use raftkv_protocol::{
    Command, Condition, KeySpan, Keys, LeaseId, Lifetime, Op, Part, Previous, Replay, Revision, SizeLimit,
    Test, Txn, decode_command,
};
use raftkv_raft::Stamp;
use xxhash_rust::xxh3::xxh3_128;

/// How much of a key's record is known, from most to least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Known {
    All,
    /// It was put over an unknown record, so its version and creation revision are not the true ones.
    WithoutLineage,
    Nothing,
}

/// How much of the users, roles and tokens is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Users {
    #[default]
    All,
    /// The rows that exist are right, and so is the switch of authentication.
    Some,
    Unknown,
}

/// The unknown parts of a state.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Ranges in which unreadable blocks had keys.
    pub(super) holes: Vec<KeySpan>,
    /// Keys whose state the log has changed. They override all other knowledge.
    pub(super) keys: BTreeMap<Bytes, Known>,
    /// Ranges that undecided entries may have changed.
    pub(super) ranges: Vec<KeySpan>,
    /// Hashes of the keys that have zeros in the place of their values.
    lost_values: BTreeSet<u128>,
    /// Unknown entries may have changed any key.
    is_blind: bool,
    /// The revisions above this one are not the true ones.
    pub(super) exact_through: Option<Revision>,
    /// Log time at which an unknown key can expire, which would take a revision.
    pub(super) expiry_us: Option<u64>,
    /// Leases with unknown keys.
    pub(super) leases: BTreeSet<LeaseId>,
    pub(super) has_lost_leases: bool,
    /// The highest sequence number of an undecided write, by session.
    sessions: BTreeMap<u64, u64>,
    pub(super) has_lost_sessions: bool,
    /// Idempotency keys of undecided writes.
    once: BTreeSet<Bytes>,
    pub(super) has_lost_once: bool,
    pub(super) has_lost_hold: bool,
    /// Any row of the tables may be missing, so a refusal may not be the true outcome.
    pub(super) has_lost_rows: bool,
    pub(super) users: Users,
}

/// Tells whether the record of a key may have been in a hole.
pub(super) type Hidden<'a> = &'a dyn Fn(&[u8]) -> bool;

impl Doubts {
    pub(super) fn with_holes(holes: Vec<KeySpan>) -> Doubts {
        Doubts {
            holes,
            ..Doubts::default()
        }
    }

    pub(super) fn lose_value(&mut self, key: &[u8]) {
        self.lost_values.insert(xxh3_128(key));
    }

    pub(super) fn lacks_value(&self, key: &[u8]) -> bool {
        !self.lost_values.is_empty() && self.lost_values.contains(&xxh3_128(key))
    }

    /// Notes that the state has changed in unknown ways.
    pub(super) fn go_blind(&mut self, users: Users) {
        self.keys.retain(|_, known| *known == Known::Nothing);
        (self.is_blind, self.has_lost_leases) = (true, true);
        (self.has_lost_once, self.has_lost_rows) = (true, true);
        if self.users != Users::Unknown {
            self.users = users;
        }
    }

    /// Returns whether an undecided entry or a lost lease may have changed the key last.
    pub(super) fn is_undecided(&self, key: &[u8]) -> bool {
        match self.keys.get(key) {
            Some(known) => *known == Known::Nothing,
            None => self.ranges.iter().any(|range| range.contains(key)),
        }
    }

    fn known(&self, keys: Keys<'_>, hidden: Hidden<'_>) -> Known {
        let span = span_of(keys);
        let is_unknown = match keys {
            Keys::One(key) => {
                !self.keys.contains_key(key) && (self.is_blind || self.is_undecided(key) || hidden(key))
            }
            Keys::Range { .. } => {
                self.is_blind
                    || self
                        .holes
                        .iter()
                        .chain(&self.ranges)
                        .any(|other| overlap(other, &span))
            }
        };
        let marked = self
            .keys
            .range::<Bytes, _>(bounds_of(&span))
            .map(|(_, known)| *known);
        match is_unknown {
            true => Known::Nothing,
            false => marked.max().unwrap_or(Known::All),
        }
    }

    /// Returns whether the command has its true effects on this state, unless the store refuses it. `is_confirmed`: the remaining
    /// users confirm its guard.
    pub(super) fn decides(
        &self,
        stamp: &Stamp,
        command: &Command<'_>,
        is_confirmed: bool,
        hidden: Hidden<'_>,
    ) -> bool {
        let mut writes = false;
        tell_writes(command, &mut |_| writes = true);
        let is_revocation = matches!(*inner(command), Command::RevokeLease { .. });
        if !writes && !is_revocation {
            return true;
        }
        let is_retry = self
            .sessions
            .get(&stamp.session)
            .is_some_and(|last| stamp.sequence <= *last);
        let is_unknown = |id: &LeaseId| self.has_lost_leases || self.leases.contains(id);
        let has_rights = self.users == Users::All || (self.users == Users::Some && is_confirmed);
        let is_admitted = has_rights && !self.has_lost_hold;
        is_admitted
            && !is_retry
            && !command.used_leases().iter().any(is_unknown)
            && self.has_records(command, hidden)
    }

    /// Returns whether the size limits decide about the command as they truly did: all keys of the prefixes into which it can
    /// put are known.
    pub(super) fn has_sizes(&self, command: &Command<'_>, limits: &[SizeLimit], hidden: Hidden<'_>) -> bool {
        let mut has_all = true;
        tell_writes(command, &mut |keys| {
            let Keys::One(key) = keys else { return };
            for limit in limits.iter().filter(|limit| key.starts_with(&limit.prefix)) {
                let KeySpan { from, to } = &KeySpan::prefix(&limit.prefix);
                has_all &= self.known(
                    Keys::Range {
                        from,
                        to: to.as_deref(),
                    },
                    hidden,
                ) != Known::Nothing;
            }
        });
        has_all || !command.grows_the_store()
    }

    fn has_records(&self, command: &Command<'_>, hidden: Hidden<'_>) -> bool {
        match command {
            Command::Put {
                condition: Condition::Always,
                ..
            } => true,
            Command::Put { key, condition, .. } | Command::Delete { key, condition } => {
                let is_exact =
                    !matches!(condition, Condition::ModRevision(revision) if !self.is_exact(*revision));
                is_exact && self.known(Keys::One(key), hidden) != Known::Nothing
            }
            Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. } => {
                self.decides_txn(txn, hidden)
            }
            Command::Once { idempotency_key, .. } => {
                let is_new = !self.has_lost_once && !self.once.contains(*idempotency_key);
                is_new && self.has_records(&inner(command), hidden)
            }
            _ => true,
        }
    }

    /// Returns whether comparisons with this revision have their true result. All later changes have higher
    /// revisions, here and in truth.
    fn is_exact(&self, revision: Revision) -> bool {
        self.exact_through.is_none_or(|last| revision <= last)
    }

    /// Reads count too, because their size can fail a transaction. Zeros have the length of the lost value.
    fn decides_txn(&self, txn: &Txn<'_>, hidden: Hidden<'_>) -> bool {
        let has_record = |keys| self.known(keys, hidden) != Known::Nothing;
        let has_lineage = |keys| self.known(keys, hidden) == Known::All;
        let has_value = |keys| match keys {
            Keys::One(key) => has_record(keys) && !self.lacks_value(key),
            Keys::Range { .. } => has_record(keys) && self.lost_values.is_empty(),
        };
        let compares = txn.compare.iter().all(|compare| match compare.test {
            Test::Exists | Test::Absent | Test::Lease(..) => has_record(compare.keys),
            Test::Version(_, 0) | Test::CreateRevision(_, Revision(0)) => has_record(compare.keys),
            Test::Value(..) => has_value(compare.keys),
            Test::Version(..) => has_lineage(compare.keys),
            Test::CreateRevision(_, revision) => self.is_exact(revision) && has_lineage(compare.keys),
            Test::ModRevision(_, revision) => self.is_exact(revision) && has_record(compare.keys),
        });
        compares
            && txn.then.iter().chain(&txn.otherwise).all(|op| match op {
                Op::Put {
                    key,
                    lifetime,
                    previous,
                    ..
                } => {
                    (*lifetime != Lifetime::Kept && *previous == Previous::Unwanted)
                        || has_record(Keys::One(key))
                }
                Op::Increment { key, .. } | Op::Update { key, value: None, .. } => has_value(Keys::One(key)),
                Op::Update { key, .. } => has_record(Keys::One(key)),
                Op::Select { query, .. } if query.at.is_some() => {
                    self.exact_through.is_none() && !self.has_lost_rows
                }
                Op::Delete { keys, .. } | Op::Get { keys, .. } | Op::Select { keys, .. } => has_record(*keys),
                Op::Txn(nested) => Txn::decode(nested).is_ok_and(|nested| self.decides_txn(&nested, hidden)),
            })
    }

    /// Notes a command with its true effects. `exists_anew` tells whether it has put a key (true), has deleted it
    /// (false) or has left it.
    pub(super) fn decided(
        &mut self,
        command: &Command<'_>,
        hidden: Hidden<'_>,
        exists_anew: impl Fn(&[u8]) -> Option<bool>,
    ) {
        if let Command::OpenSessionAs { session, .. } = *inner(command)
            && self.has_lost_sessions
        {
            self.sessions.insert(session.0, u64::MAX);
        }
        tell_writes(command, &mut |keys| {
            let Keys::One(key) = keys else { return };
            let known = match (exists_anew(key), self.known(keys, hidden)) {
                (None, _) | (Some(false), Known::Nothing) => return,
                (Some(_), Known::All) => None,
                (Some(true), _) => Some(Known::WithoutLineage),
                (Some(false), Known::WithoutLineage) => Some(Known::All),
            };
            self.keys
                .extend(known.map(|known| (Bytes::copy_from_slice(key), known)));
            self.lost_values.remove(&xxh3_128(key));
        });
    }

    /// Notes a command whose effects are unknown.
    pub(super) fn undecided(&mut self, stamp: &Stamp, command: &Command<'_>) {
        if stamp.session != 0 {
            let last = self.sessions.entry(stamp.session).or_default();
            *last = stamp.sequence.max(*last);
        }
        if let Command::Once { idempotency_key, .. } = command {
            self.once.insert(Bytes::copy_from_slice(idempotency_key));
        }
        self.leases.extend(command.used_leases());
        tell_writes(command, &mut |keys| self.forget(keys));
    }

    /// Makes keys unknown.
    pub(super) fn forget(&mut self, keys: Keys<'_>) {
        let span = span_of(keys);
        if let Keys::One(_) = keys {
            self.keys.insert(span.from, Known::Nothing);
        } else if !span.is_empty() {
            let marked = self.keys.range_mut::<Bytes, _>(bounds_of(&span));
            marked.for_each(|(_, known)| *known = Known::Nothing);
            self.ranges.push(span);
            self.ranges = KeySpan::joined(std::mem::take(&mut self.ranges));
        }
    }
}

/// The command without its idempotency key.
pub(super) fn inner<'c, 'a>(command: &'c Command<'a>) -> Cow<'c, Command<'a>> {
    match command {
        Command::Once { command, .. } => Cow::Owned(decode_command(command).expect("an entry was checked")),
        _ => Cow::Borrowed(command),
    }
}

/// Calls `tell` for all keys that the command can write, whichever branch it takes. Those of leases are left out.
fn tell_writes(command: &Command<'_>, tell: &mut dyn FnMut(Keys<'_>)) {
    command.walk(|part| match part {
        Part::Key(key) => tell(Keys::One(key)),
        Part::Op(Op::Get { .. } | Op::Select { .. }) => {}
        Part::Op(op) => op.keys().into_iter().for_each(&mut *tell),
        Part::AnyData => match &*inner(command) {
            Command::Replay(Replay::Changes { changes, .. }) => {
                changes.iter().for_each(|change| tell(Keys::One(change.key)));
            }
            Command::Replay(Replay::Parts { .. }) => tell(Keys::Range { from: &[], to: None }),
            _ => {}
        },
        Part::Txn | Part::Compare(_) | Part::NewLease(_) | Part::Leases(_) => {}
        Part::NewSession | Part::Session(_) | Part::Administration => {}
    });
}

fn span_of(keys: Keys<'_>) -> KeySpan {
    match keys {
        Keys::One(key) => KeySpan::one(key),
        Keys::Range { from, to } => KeySpan {
            from: Bytes::copy_from_slice(from),
            to: to.map(|to| Bytes::copy_from_slice(to.max(from))),
        },
    }
}

fn bounds_of(span: &KeySpan) -> (Bound<&Bytes>, Bound<&Bytes>) {
    (
        Bound::Included(&span.from),
        span.to.as_ref().map_or(Bound::Unbounded, Bound::Excluded),
    )
}

pub(super) fn overlap(one: &KeySpan, other: &KeySpan) -> bool {
    one.contains(&other.from) || other.contains(&one.from)
}
