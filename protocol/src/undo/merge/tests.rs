use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::{Change, HistoryCursor, HistoryEpoch, Record};

/// The values of all keys at each revision, from revision 1 on.
struct Store(Vec<BTreeMap<Bytes, u8>>);

impl Store {
    /// Each write is one revision, and the value 0 deletes.
    fn new(writes: impl IntoIterator<Item = BTreeMap<u16, u8>>) -> Store {
        let mut states = vec![BTreeMap::new()];
        for write in writes {
            let mut state = states[states.len() - 1].clone();
            state.extend(write.into_iter().map(|(number, value)| (key(number), value)));
            states.push(state);
        }
        Store(states)
    }

    fn value(&self, key: &Bytes, at: u64) -> u8 {
        self.0[at as usize - 1].get(key).copied().unwrap_or(0)
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0[self.0.len() - 1].keys()
    }

    fn diff(&self, request: &HistoryRequest) -> DiffPage {
        let (HistorySubject::Diff { span, from }, Some(to)) = (&request.subject, request.to) else {
            panic!("{request:?} is no diff");
        };
        let At::Revision(from) = *from else {
            panic!("{from:?} is no revision");
        };
        let differs = |key: &&Bytes| span.contains(key) && self.value(key, from.0) != self.value(key, to.0);
        let mut keys = self.keys().filter(differs).cloned();
        let difference = |key: Bytes| Difference {
            before: record(self.value(&key, from.0)),
            before_remaining_ms: None,
            change: Change {
                revision: to,
                record: record(self.value(&key, to.0)),
                remaining_ms: None,
                time_us: None,
                author: None,
            },
            key,
        };
        let epoch = HistoryEpoch(1);
        DiffPage {
            from,
            to,
            differences: keys
                .by_ref()
                .take(request.limit as usize)
                .map(difference)
                .collect(),
            cursor: keys
                .next()
                .map(|key| HistoryCursor { epoch, from, to, key }.encode()),
        }
    }

    /// Reads all pages. Returns each key with its older and newer value, and the number of requests.
    fn merged(&self, mut merge: Merge, spans: &[KeySpan]) -> (Vec<(Bytes, u8, u8)>, usize) {
        let (mut found, mut requests) = (Vec::new(), 0);
        let value = |record: Option<Record>| record.map_or(0, |record| record.value[0]);
        loop {
            while let Some(request) = merge.request(spans) {
                merge.accept(&self.diff(&request), spans).unwrap();
                requests += 1;
            }
            let page = merge.take_page(Bytes::copy_from_slice);
            assert!(page.differences.len() <= merge.max_keys as usize);
            let values = |one: Difference| (one.key, value(one.before), value(one.change.record));
            found.extend(page.differences.into_iter().map(values));
            if page.cursor.is_none() {
                return (found, requests);
            }
        }
    }
}

fn key(number: u16) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn record(value: u8) -> Option<Record> {
    (value != 0).then(|| Record {
        value: vec![value].into(),
        create_revision: Revision(2),
        mod_revision: Revision(2),
        version: 1,
        lease: None,
    })
}

fn listed(revisions: impl IntoIterator<Item = u64>) -> Revisions {
    let mut listed = Revisions::default();
    listed.extend(revisions.into_iter().map(Revision));
    listed
}

proptest! {
    #[test]
    fn pages_of_any_size_have_each_key_once_with_its_joined_changes(
        writes in vec(btree_map(0..40_u16, 0..4_u8, 0..25), 9),
        revisions in btree_set(2..=10_u64, 1..7),
        bounds in btree_set(0..42_u16, 2..8),
        max_keys in 1..20_u32,
    ) {
        let (store, revisions) = (Store::new(writes), listed(revisions));
        let bounds = Vec::from_iter(bounds.into_iter().map(key));
        let span = |pair: &[Bytes]| KeySpan { from: pair[0].clone(), to: pair.get(1).cloned() };
        let spans = Vec::from_iter(bounds.chunks(2).map(span));
        let joined = |key: &Bytes| {
            let mut joined = None;
            for range in revisions.ranges() {
                let (before, after) = (store.value(key, range.start().0 - 1), store.value(key, range.end().0));
                joined = match joined {
                    None => Some((before, after)),
                    Some((oldest, between)) if between == before => Some((oldest, after)),
                    interrupted => interrupted,
                };
                joined = joined.filter(|(before, after)| before != after);
            }
            joined.map(|(before, after)| (key.clone(), before, after))
        };
        let covered = store.keys().filter(|key| spans.iter().any(|span| span.contains(key)));
        let expected = Vec::from_iter(covered.filter_map(joined));
        let merge = Merge::new(&revisions, &Bytes::new(), max_keys);
        prop_assert_eq!(store.merged(merge, &spans).0, expected);
    }
}

#[test]
fn a_page_that_a_later_diff_ends_has_no_keys_beyond_that_end() {
    let writes = [
        [(1, 1), (4, 1)].into(),
        [].into(),
        [(1, 0), (2, 1), (3, 1), (4, 2)].into(),
    ];
    let all = KeySpan {
        from: key(0),
        to: None,
    };
    let merge = Merge::new(&listed([2, 4]), &Bytes::new(), 2);
    assert_eq!(
        Store::new(writes).merged(merge, &[all]).0,
        [(key(2), 0, 1), (key(3), 0, 1), (key(4), 0, 2)]
    );
}

#[test]
fn the_requests_for_a_sorted_import_grow_with_its_keys_and_not_with_their_square() {
    let batch = |number: u16| (0..10).map(|place| (number * 10 + place, 1)).collect();
    let store = Store::new((0..100).flat_map(|number| [batch(number), BTreeMap::new()]));
    let merge = Merge::new(&listed((1..=100).map(|number| 2 * number)), &Bytes::new(), 20);
    let (found, requests) = store.merged(merge, &[KeySpan::all()]);
    assert_eq!(found.len(), 1000);
    assert!(requests <= 300, "{requests} requests");
}
