//! The store with flushes to an LSM store, compared with the model of the simulator, which shares no code with it.

use bytes::Bytes;
use proptest::prelude::*;
use raftkv_log::membership::cluster_version_in;
use raftkv_model::{Model, Moment, ProposalId};
use raftkv_protocol::{
    Answer, KeySpan, LeaseId, LeaseState, Lifetime, Order, Previous, Record, Relation, Revision, SessionId,
};

use super::commands::{
    Ask, ConditionSpec, KEYS, KeysSpec, OpSpec, Step, TestSpec, TxnSpec, commands, encoded, writes,
};
use super::rig::Applier;
use crate::base::TwinView;
use crate::history::{Known, Layers, Past};
use crate::{Looked, Slot, State, StoreError, Stored};

type Listed = Vec<(Bytes, Record)>;

/// A store and a model that apply the same entries.
struct Both {
    a: Applier,
    model: Model,
    /// Index of the last entry.
    index: u64,
    /// All sessions ever opened.
    opened: Vec<SessionId>,
    held: Vec<(State<TwinView>, Listed)>,
}

impl Both {
    fn new(memtables_bytes: u64) -> Both {
        Both {
            a: Applier::with_memtables(memtables_bytes),
            model: Model::new(cluster_version_in),
            index: 0,
            opened: Vec::new(),
            held: Vec::new(),
        }
    }

    fn run(&mut self, log_time_ms: u64, step: &Step) {
        match step {
            Step::Ask(ask) => self.ask(log_time_ms, ask),
            Step::Freeze => self.a.freeze(),
            Step::FlushMemtable => self.a.flush_memtable(),
            Step::Lookup(key) => self.a.look_up(KEYS[*key]),
            Step::Hold => self
                .held
                .push((self.a.hold(), self.listed(self.model.revision()))),
            Step::Restart => self.a.restart(),
        }
    }

    /// Executes a command on both. The answers must agree.
    fn ask(&mut self, log_time_ms: u64, ask: &Ask) {
        let outcome = self
            .a
            .apply_checked(log_time_ms, &encoded(&self.model, &self.opened, ask));
        let reply = outcome.map(|outcome| outcome.map_err(|failure| failure.code));
        let entry = self.a.last_entry();
        self.model.apply(entry, Moment::default());
        self.index += 1;
        let done = self
            .model
            .done(ProposalId::of(&entry.payload, &entry.stamp))
            .last();
        assert_eq!(reply.as_ref(), done.map(|done| &done.outcome), "{ask:?}");
        if let Some(Ok(Answer::SessionOpened { session, .. })) = reply
            && !self.opened.contains(&session)
        {
            self.opened.push(session);
        }
    }

    fn listed(&self, revision: u64) -> Listed {
        let records = self.model.state_at(revision);
        records
            .map(|(key, record, _)| (key.clone(), record.clone()))
            .collect()
    }

    fn check_keys(&self) {
        let revision = self.model.revision();
        assert_eq!(self.a.store.revision(), Revision(revision), "revision");
        assert_eq!(listed_by(&self.a.hold()), self.listed(revision));
        for key in KEYS {
            let expected = self.model.record_at(key, revision);
            match self.a.store.look(key) {
                Looked::Found(record) => assert_eq!(Some(record), expected, "key {key:?}"),
                Looked::Absent => assert_eq!(None, expected, "key {key:?}"),
                Looked::Unknown => {}
            }
        }
    }

    fn check_tables(&self) {
        let (store, model, index) = (&self.a.store, &self.model, self.index);
        let now_us = model.log_time_at_index(index).expect("the entry was applied");
        assert_eq!(store.log_time_us(), now_us);
        let mut listed = Vec::new();
        for (&id, lease) in model.leases_at(index) {
            let keys = model.keys_on(id, model.revision());
            let mut state = LeaseState {
                id,
                ttl_ms: lease.ttl_ms,
                remaining_ms: (lease.deadline_us - now_us) / 1000,
                key_count: keys.len() as u64,
                keys,
            };
            assert_eq!(store.lease(id, now_us).as_ref(), Some(&state));
            state.keys.clear();
            listed.push(state);
        }
        assert_eq!(store.leases_after(LeaseId(0), now_us), listed);
        assert_eq!(store.tables.sessions.count(), model.sessions_at(index).count());
        let of_keys = model
            .state_at(model.revision())
            .filter_map(|(.., deadline_us)| deadline_us);
        let of_leases = model.leases_at(index).map(|(_, lease)| lease.deadline_us);
        let of_sessions = model.sessions_at(index).map(|(_, session)| session.deadline_us);
        if let Some(first_us) = of_keys.chain(of_leases).chain(of_sessions).min() {
            let reported_us = store.next_deadline_us().expect("something can expire");
            assert!(reported_us <= first_us, "the leader would tick too late");
        }
    }
}

fn listed_by(state: &State<TwinView>) -> Listed {
    let record = |item: Result<(Bytes, Stored), StoreError>| {
        let (key, stored) = item.expect("reads cannot fail");
        (key, stored.record().expect("a scan resolves lineages"))
    };
    let forwards: Listed = state.range(&[], None).map(record).collect();
    let mut backwards: Listed = state.range(&[], None).rev().map(record).collect();
    backwards.reverse();
    assert_eq!(forwards, backwards, "both directions");
    // Reads a part of the range from both ends at once.
    let mut both = state.range(KEYS[1], Some(KEYS[4]));
    let (mut front, mut back) = (Vec::new(), Vec::new());
    while let Some(item) = both.next() {
        front.push(record(item));
        back.extend(both.next_back().map(record));
    }
    front.extend(back.into_iter().rev());
    let part: Listed = forwards
        .iter()
        .filter(|(key, _)| KEYS[1..4].contains(&&key[..]))
        .cloned()
        .collect();
    assert_eq!(front, part, "from both ends");
    for (key, record) in &forwards {
        let found = state.get(key).expect("reads cannot fail").expect("listed");
        assert_eq!(found.value[..], record.value[..]);
    }
    forwards
}

/// Checks that the state known from the layers at the latest revision is equal to a lookup of each key.
fn check_known(state: &State<TwinView>) {
    let all = |direction| -> Vec<(Bytes, Known)> {
        let known = state.known_at(&KeySpan::all(), state.revision(), direction);
        known.map(|item| item.expect("reads cannot fail")).collect()
    };
    let forwards = all(Order::Ascending);
    let mut backwards = all(Order::Descending);
    backwards.reverse();
    assert_eq!(forwards, backwards, "both directions");
    for key in KEYS {
        let listed = forwards.iter().find(|(at, _)| at == key);
        let newest = state.newest(key).expect("reads cannot fail");
        let live = state.get(key).expect("reads cannot fail");
        assert_eq!(newest.as_ref().and_then(Slot::live), live.as_ref(), "key {key:?}");
        let known = listed.map_or(Known::Absent, |(_, known)| known.clone());
        assert_eq!(known, Known::from(live), "key {key:?}");
    }
}

/// Checks the store after each step, and the held snapshot views at the end.
fn check_steps(steps: &[(u64, Step)], memtables_bytes: u64) {
    let mut both = Both::new(memtables_bytes);
    for (log_time_ms, step) in steps {
        both.run(*log_time_ms, step);
        both.check_keys();
        both.check_tables();
    }
    for (state, expected) in &both.held {
        assert_eq!(&listed_by(state), expected, "a scan sees the state it began with");
    }
}

fn put(key: usize) -> Step {
    Step::Ask(Ask::Put(key, Vec::new(), ConditionSpec::Always, None))
}

#[test]
fn a_key_is_looked_up_after_its_memtable_was_dropped() {
    let steps = [put(0), Step::Freeze, Step::FlushMemtable, Step::Lookup(0)];
    check_steps(&steps.map(|step| (0, step)), 0);
}

#[test]
fn a_nested_condition_on_a_range_is_replayed_over_flushed_keys() {
    let txn = |compare, then| TxnSpec {
        compare,
        then,
        otherwise: Vec::new(),
    };
    let write = txn(
        vec![],
        vec![OpSpec::Put(0, 0, Lifetime::Unlimited, Previous::Unwanted)],
    );
    let test = txn(
        vec![(KeysSpec::Range(0, None), TestSpec::Version(Relation::Equal, 0))],
        vec![],
    );
    let nested = Step::Ask(Ask::Txn(txn(vec![], vec![OpSpec::Txn(write), OpSpec::Txn(test)])));
    let steps = [put(1), Step::Freeze, nested, Step::FlushMemtable, Step::Restart];
    check_steps(&steps.map(|step| (0, step)), 0);
}

fn steps() -> impl Strategy<Value = Vec<(u64, Step)>> {
    prop_oneof![writes(), commands()]
}

proptest! {
    // The usual number of cases for each of the two kinds of steps.
    #![proptest_config(ProptestConfig::with_cases(2 * ProptestConfig::default().cases))]

    #[test]
    fn store_over_a_base_equals_the_model_and_so_does_every_scan_held_open(steps in steps(), memtables_bytes in 0..3000u64) {
        check_steps(&steps, memtables_bytes);
    }

    #[test]
    fn a_held_state_and_history_tell_what_was_at_every_revision(steps in steps(), memtables_bytes in 0..3000u64) {
        let mut both = Both::new(memtables_bytes);
        for (log_time_ms, step) in &steps {
            both.run(*log_time_ms, step);
        }
        check_known(&both.a.hold());
        let past = Past::new(both.a.history(), both.a.hold(), both.a.store.revision());
        for at in 1..=both.model.revision() {
            for direction in [Order::Ascending, Order::Descending] {
                let range = past.range_at(&KeySpan::all(), Revision(at), direction).expect("it is kept");
                let mut found: Listed = range.map(|item| item.expect("reads cannot fail")).collect();
                if direction == Order::Descending {
                    found.reverse();
                }
                prop_assert_eq!(found, both.listed(at), "at {}, {:?}", at, direction);
            }
            for key in KEYS {
                let found = past.record_at(key, Revision(at)).expect("it is kept");
                prop_assert_eq!(found, both.model.record_at(key, at));
            }
        }
    }

    #[test]
    fn replay_gives_the_same_hash_whatever_was_flushed_between(steps in steps()) {
        let (mut layered, mut plain) = (Both::new(500), Both::new(1 << 30));
        for (log_time_ms, step) in &steps {
            layered.run(*log_time_ms, step);
            if matches!(step, Step::Ask(_)) {
                plain.run(*log_time_ms, step);
            }
        }
        prop_assert_eq!(layered.a.store.state_hash(), plain.a.store.state_hash());
    }
}
