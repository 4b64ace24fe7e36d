//! The costs of one case, and their bounds.
//!
//! Bytes that the node thread allocates stand for its time, because a count is the same on every machine. Each bound
//! has a part for the limits of the rules, and parts in proportion to the request and to the changes that it makes.

use std::fmt;
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, AuthImport, CheckedCommand, Command, Condition, Forgetting, Guard, ImportedUser,
    KeySpan, Keys, Limits, Op, Password, Permission, PermissionKind, Previous, ROOT, Revision, Role,
    SessionId, SigningKey, Txn, WatchRequest,
};
use raftkv_raft::{Entry, EntryKind, Time};

use super::case::{Case, LEASE, Retry, Scale, State};
use super::metered::Metered;
use crate::base::{Base, TwinBase};
use crate::history::EventBlock;
use crate::tests::rig::{Applier, put};
use crate::watch::{Begin, ConnectionId, Effect, Hub, Reader, Start};
use crate::{Applied, BaseRecords, Outcome};

type Rig = Applier<Metered<TwinBase>>;

const USER: &str = "user";
const SESSION: SessionId = SessionId(1 << 61);

/// Number of the kinds of cost.
pub(super) const KINDS: usize = 6;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    kind: &'static str,
    pub(super) amount: u64,
    pub(super) bound: u64,
}

impl Cost {
    pub(super) fn share(self) -> f64 {
        self.amount as f64 / self.bound.max(1) as f64
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} of at most {}", self.kind, self.amount, self.bound)
    }
}

/// The memory that some calls hold.
#[derive(Default)]
struct Memory {
    held: i64,
    peak: u64,
}

impl Memory {
    /// Returns the result of a call, and the bytes that it has allocated.
    fn during<T>(&mut self, call: impl FnOnce() -> T) -> (T, u64) {
        let mut result = None;
        let counted = allocation_counter::measure(|| result = Some(call()));
        self.peak = self.peak.max(counted.bytes_max.saturating_add_signed(self.held));
        self.held += counted.bytes_current;
        (result.expect("it was called"), counted.bytes_total)
    }
}

/// Returns the costs of a case, and whether its request was served; `None`: the request is not valid.
pub(super) fn measure(case: &Case, scale: &Scale) -> Option<([Cost; KINDS], bool)> {
    let (mut command, state, rules) = (case.command(scale)?, &case.state, scale.rules);
    let mut a = filled(state, scale);
    command.set_guard(&a.store.auth().guard(Some(USER), None));
    let stored_before = state.is_flushed.then(|| settled_bytes(&mut a));
    let mut entry = a.entry(EntryKind::Command, 0, command.encoded().clone());
    if case.retry == Retry::Session {
        let stamp = &mut entry.stamp;
        (stamp.session, stamp.sequence, stamp.first_unacknowledged) = (SESSION.0, 1, 1);
    }
    a.base().take_read();
    let mut memory = Memory::default();
    let (outcome, allocated) = apply(&mut a, &entry, &mut memory);
    let [rows, read] = a.base().take_read();
    let events = a.store.take_events();
    let (changes, changed_bytes) = events
        .as_ref()
        .map_or((0, 0), |block| (block.count(), block.memory_bytes()));
    let watched = events.map_or(0, |block| watch(&a, block, case, scale));
    let stored = stored_before.map_or(0, |before| settled_bytes(&mut a).saturating_sub(before));

    let [keys, key, value] = [state.keys, state.key_bytes, state.value_bytes].map(|size| size as u64);
    let (request, steps) = (command.encoded().len() as u64, u64::from(command.effort().steps));
    let (answer, range) = (rules.max_answer_bytes as u64, rules.max_range_bytes as u64);
    let answered = match &outcome {
        Ok(Answer::Txn(result)) => postcard::to_allocvec(result).unwrap().len() as u64,
        _ => 0,
    };
    let max_rows = 2 * rules.max_repeated_visits as u64 + 24 * keys + 8 * steps + 64;
    let preloaded = 32 * (key + value) + range;
    let max_read = rules.max_examined_bytes
        + keys * (9 * key + 2 * value)
        + answer
        + range
        + preloaded
        + rows * (key + 64);
    let kept = (case.kept_values() * value).min(range);
    let of_changes = changes * (1024 + 8 * key) + 4 * changed_bytes;
    let min = (64 << 10) + 64 * request + 128 * steps + 2 * kept + of_changes;
    let max_stored = 512 + u64::from(command.grows_the_store()) * (16 * request + kept);
    let costs = [
        ("rows read", rows, max_rows),
        ("bytes read", read, max_read),
        (
            "bytes allocated on the node thread",
            allocated,
            min + 32 * answered + 2 * read.min(preloaded),
        ),
        (
            "memory of the entry",
            memory.peak,
            min + 4 * answer + 2 * preloaded,
        ),
        (
            "memory of the watch",
            watched,
            min + 8 * scale.hub.max_message_bytes,
        ),
        ("bytes stored on a full disk", stored, max_stored),
    ];
    let costs = costs.map(|(kind, amount, bound)| Cost { kind, amount, bound });
    Some((costs, outcome.is_ok()))
}

/// Returns the outcome of an entry, and the bytes that the node thread has allocated for it.
fn apply(a: &mut Rig, entry: &Entry, memory: &mut Memory) -> (Outcome, u64) {
    let mut allocated = 0;
    loop {
        let (missing, bytes) = memory.during(|| match a.store.apply(entry) {
            Applied::Done(outcome) => ControlFlow::Break(outcome.expect("the command has an answer")),
            Applied::Waits => ControlFlow::Continue(a.store.missing([entry].into_iter())),
        });
        allocated += bytes;
        let missing = match missing {
            ControlFlow::Continue(missing) => missing,
            ControlFlow::Break(outcome) => return (outcome, allocated),
        };
        let (keys, view) = (Vec::<Bytes>::from_iter(missing.keys), a.base().view().unwrap());
        let (found, _) = memory.during(|| BaseRecords::read(&view, &keys, missing.ranges).unwrap());
        allocated += memory.during(|| a.store.gathered(entry.id.index, found)).1;
    }
}

/// Delivers the events of the request to a client that reads at once. Returns the peak of memory.
fn watch(a: &Rig, block: EventBlock, case: &Case, scale: &Scale) -> u64 {
    a.history().push(block.clone());
    let (first, last) = block.revisions();
    let begin = Begin {
        request: WatchRequest {
            previous: case.watch.previous,
            credit_bytes: u32::MAX,
            ..WatchRequest::new(KeySpan::all())
        },
        start: Start::From(first),
        head: if case.watch.lags {
            last
        } else {
            Revision(first.0 - 1)
        },
        connection: ConnectionId(1),
    };
    let reader = Reader::new(a.history().clone(), a.base().clone());
    let (mut hub, mut out, mut memory) = (Hub::new(scale.hub), Vec::new(), Memory::default());
    let id = hub.begin(Time(0), &begin, &mut out);
    if !case.watch.is_metered {
        hub.limit_by_queue_only(id);
    }
    out.clear();
    memory.during(|| {
        hub.block_applied(Time(0), block, &reader, &mut out).unwrap();
        while hub.catch_up(Time(0), &reader, &mut out).unwrap() {}
    });
    let is_complete = |effect: &Effect| match effect {
        Effect::Send { part, .. } => part.through == last,
        Effect::End { .. } => true,
        Effect::Release(_) => false,
    };
    assert!(
        out.iter().any(is_complete),
        "the watch gets its events or its end"
    );
    memory.peak
}

/// The size of the LSM store once history and stored answers have given way, as they do on a full disk.
fn settled_bytes(a: &mut Rig) -> u64 {
    a.apply_checked(
        0,
        &CheckedCommand::auth(AdminCommand::Forget(Forgetting::Beyond(0))),
    );
    let mut later =
        CheckedCommand::new(&put(b"other", b"", Condition::Always, None), &Limits::default()).unwrap();
    later.set_guard(&Guard::Node);
    a.apply_checked(0, &later).unwrap().unwrap();
    let oldest = a.store.revision();
    a.apply(0, &Command::KeepHistoryFrom { oldest });
    a.freeze();
    a.flush_memtable();
    a.base().stored_bytes()
}

fn filled(state: &State, scale: &Scale) -> Rig {
    let mut a = Applier::over(Metered::new(), if state.is_flushed { 0 } else { 1 << 40 });
    a.raise_version();
    let (id, ttl_ms) = (Some(LEASE), 1 << 30);
    a.apply(0, &Command::GrantLease { id, ttl_ms });
    a.apply(
        0,
        &Command::OpenSessionAs {
            session: SESSION,
            ttl_ms,
        },
    );
    let (keys, value) = (
        Vec::from_iter((0..state.keys).map(|number| state.key(number))),
        vec![b'0'; state.value_bytes],
    );
    let (lifetime, previous) = (state.lifetime, Previous::Unwanted);
    let txn = |then| {
        Command::Txn(Txn {
            then,
            ..Txn::default()
        })
    };
    for keys in keys.chunks(((256 << 10) / (state.key_bytes + state.value_bytes + 64)).max(1)) {
        let puts = keys.iter().map(|key| Op::Put {
            key,
            value: &value,
            lifetime,
            previous,
        });
        a.apply(0, &txn(puts.collect()));
    }
    if state.is_flushed {
        a.freeze();
        a.flush_memtable();
    }
    for keys in keys[..state.deleted].chunks(1000) {
        let deletes = keys.iter().map(|key| Op::Delete {
            keys: Keys::One(key),
            previous,
        });
        a.apply(0, &txn(deletes.collect()));
    }
    for change in [
        AdminCommand::Import(users(state.permissions)),
        AdminCommand::Enable(SigningKey([1; 32])),
    ] {
        a.apply_checked(0, &CheckedCommand::auth(change));
    }
    assert!(a.store.auth().is_enabled());
    a.store.rules = scale.rules;
    a
}

/// The administrator, and a user that may write all keys of the state.
fn users(permissions: usize) -> AuthImport {
    let permission = |number: usize| {
        let prefix = if number == 0 {
            "k".to_owned()
        } else {
            format!("p{number}/")
        };
        Permission::new(PermissionKind::ReadWrite, &KeySpan::prefix(prefix.as_bytes()))
    };
    let (mut import, permissions) = (
        AuthImport::default(),
        Vec::from_iter((0..permissions).map(permission)),
    );
    let role = |(number, permissions): (usize, &[Permission])| {
        Role::new(format!("role{number}"), permissions.to_vec())
    };
    import.roles = permissions.chunks(1000).enumerate().map(role).collect();
    let user = |name: &str, roles| ImportedUser {
        name: name.to_owned(),
        password: Password::Never,
        roles,
    };
    let roles = import.roles.iter().map(|role| role.name.clone()).collect();
    import.users = vec![user(USER, roles), user(ROOT, vec![ROOT.to_owned()])];
    import
}
