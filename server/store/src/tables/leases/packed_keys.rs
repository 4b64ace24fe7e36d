//! A sorted set of keys that takes little memory: each key omits the prefix that it shares with the one before.
//!
//! The keys are in blocks, whose first key is whole. An entry of a block has the length of the omitted prefix, the length
//! of the rest, the rest, and a value of `N` bytes. A length takes one byte, or five from [`LONG`] on.

use std::cmp::{Ordering, Reverse};
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use crate::records::key::Key;

/// A block is split above this number of keys.
const MAX_KEYS: usize = 128;
/// A block with at least this number of keys is also split above [`MAX_BYTES`], without its first key.
const FEW_KEYS: usize = 16;
const MAX_BYTES: usize = 4096;

const LONG: u8 = u8::MAX;

#[derive(Clone, Debug, Default)]
pub(crate) struct PackedKeys<const N: usize = 0> {
    /// None of them is empty.
    blocks: VecDeque<Block<N>>,
    count: usize,
    key_bytes: u64,
    distinct_bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct Block<const N: usize> {
    bytes: Vec<u8>,
    count: usize,
}

struct Entry<'a, const N: usize> {
    shared: usize,
    rest: &'a [u8],
    value: [u8; N],
    /// Offset of the next entry.
    end: usize,
}

/// The position of a key, or else of its successor within the block.
#[derive(Default)]
struct Place {
    block: usize,
    offset: usize,
    is_taken: bool,
    /// Lengths of the prefixes that an absent key shares with its neighbours.
    with_previous: usize,
    with_next: usize,
}

/// A position in one of the sets that [`PackedKeys::union`] merges. There can be millions of those, and it is much
/// smaller than an iterator.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cursor {
    key: Vec<u8>,
    set: usize,
    /// The entry after `key`.
    block: usize,
    offset: usize,
}

impl Cursor {
    /// Moves to the next key; `None`: the set has no further one.
    fn advance(&mut self, set: &PackedKeys) -> Option<()> {
        let block = set.blocks.get(self.block)?;
        let entry = block.entry(self.offset)?;
        self.key.truncate(entry.shared);
        self.key.extend_from_slice(entry.rest);
        self.offset = entry.end;
        if self.offset == block.bytes.len() {
            (self.block, self.offset) = (self.block + 1, 0);
        }
        Some(())
    }
}

impl<const N: usize> PackedKeys<N> {
    /// The keys of all sets, each with the value of the first set that has it.
    pub(super) fn union(sets: &[(&PackedKeys, [u8; N])]) -> PackedKeys<N> {
        let mut cursors = BinaryHeap::with_capacity(sets.len());
        for (set, (keys, _)) in sets.iter().enumerate() {
            let mut cursor = Cursor {
                set,
                ..Cursor::default()
            };
            cursors.extend(cursor.advance(keys).map(|()| Reverse(cursor)));
        }
        let (mut union, mut last) = (PackedKeys::default(), Vec::new());
        while let Some(mut lowest) = cursors.peek_mut() {
            let (keys, value) = sets[lowest.0.set];
            union.push(&mut last, &lowest.0.key, value);
            if lowest.0.advance(keys).is_none() {
                PeekMut::pop(lowest);
            }
        }
        union
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Total length of the keys.
    pub(super) fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// Total length of the keys without the prefixes that they share with their predecessors. Unlike the size of the
    /// blocks, it does not depend on the order of the changes.
    pub(super) fn distinct_bytes(&self) -> u64 {
        self.distinct_bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<[u8; N]> {
        let place = Some(self.place(key)).filter(|place| place.is_taken)?;
        Some(self.blocks[place.block].entry(place.offset)?.value)
    }

    /// The keys from one on, ascending.
    pub(crate) fn keys_from(&self, from: &[u8]) -> impl Iterator<Item = Key> + use<'_, N> {
        let Place { block, offset, .. } = self.place(from);
        let blocks = self.blocks.range(block..).enumerate();
        let entries = blocks.flat_map(move |(at, block)| block.entries(if at == 0 { offset } else { 0 }));
        // The first entry shares no more with its predecessor than `from` does.
        whole(entries, from.to_vec()).map(|(key, _)| key)
    }

    /// Adds a key, unless it is there.
    pub(super) fn insert(&mut self, key: &[u8], value: [u8; N]) {
        self.add(&self.place(key), key, value);
    }

    /// Like [`PackedKeys::insert`] for ascending keys, which need no search. `last` has the key of the previous call,
    /// and gets this one.
    pub(super) fn push(&mut self, last: &mut Vec<u8>, key: &[u8], value: [u8; N]) {
        let end = self.blocks.back().map(|block| {
            assert!(last[..] <= *key, "the keys ascend");
            Place {
                block: self.blocks.len() - 1,
                offset: block.bytes.len(),
                is_taken: last == key,
                with_previous: common(last, key),
                with_next: 0,
            }
        });
        self.add(&end.unwrap_or_default(), key, value);
        key.clone_into(last);
    }

    fn add(&mut self, place: &Place, key: &[u8], value: [u8; N]) {
        if !place.is_taken {
            self.count += 1;
            self.key_bytes += key.len() as u64;
            self.distinct_bytes += place.distinct_bytes(key);
            self.insert_at(place, key, value);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<[u8; N]> {
        let place = Some(self.place(key)).filter(|place| place.is_taken)?;
        let block = &mut self.blocks[place.block];
        let value = block.remove(place.offset, key)?;
        if block.count == 0 || (block.is_small() && self.blocks.len() > 1) {
            let block = self.blocks.remove(place.block)?;
            for (key, value) in whole(block.entries(0), Vec::new()) {
                self.insert_at(&self.place(key.as_bytes()), key.as_bytes(), value);
            }
        }
        self.count -= 1;
        self.key_bytes -= key.len() as u64;
        self.distinct_bytes -= self.place(key).distinct_bytes(key);
        Some(value)
    }

    pub(crate) fn pop_first(&mut self) -> Option<Key> {
        let key = Key::from(self.blocks.front()?.first_key());
        self.remove(key.as_bytes()).map(|_| key)
    }

    fn insert_at(&mut self, place: &Place, key: &[u8], value: [u8; N]) {
        if self.blocks.is_empty() {
            // Most leases have few keys.
            self.blocks = VecDeque::from([Block::default()]);
        }
        let block = &mut self.blocks[place.block];
        block.insert(place, key, value);
        if block.is_large() {
            let second = block.split();
            self.blocks.insert(place.block + 1, second);
        }
    }

    fn place(&self, key: &[u8]) -> Place {
        let before = self.blocks.partition_point(|block| block.first_key() <= key);
        let mut place = Place {
            block: before.saturating_sub(1),
            ..Place::default()
        };
        let block = self.blocks.get(place.block);
        for entry in block.into_iter().flat_map(|block| block.entries(0)) {
            if entry.shared < place.with_previous {
                place.with_next = entry.shared;
                return place;
            }
            // An entry that shares more with its predecessor is below the key for the same reason.
            if entry.shared == place.with_previous {
                let equal = common(entry.rest, &key[entry.shared..]);
                let order = entry.rest.get(equal).cmp(&key.get(entry.shared + equal));
                if order != Ordering::Less {
                    (place.is_taken, place.with_next) = (order == Ordering::Equal, entry.shared + equal);
                    return place;
                }
                place.with_previous += equal;
            }
            place.offset = entry.end;
        }
        let next = self.blocks.get(place.block + 1);
        place.with_next = next.map_or(0, |next| common(next.first_key(), key));
        place
    }
}

impl Place {
    /// The part of an absent key that no other one has.
    fn distinct_bytes(&self, key: &[u8]) -> u64 {
        (key.len() - self.with_previous.max(self.with_next)) as u64
    }
}

impl<const N: usize> Block<N> {
    fn entry(&self, offset: usize) -> Option<Entry<'_, N>> {
        let (shared, bytes) = split_length(&self.bytes[offset..])?;
        let (length, bytes) = split_length(bytes)?;
        let (rest, bytes) = bytes.split_at(length);
        let (value, bytes) = bytes.split_first_chunk()?;
        Some(Entry {
            shared,
            rest,
            value: *value,
            end: self.bytes.len() - bytes.len(),
        })
    }

    fn entries(&self, offset: usize) -> impl Iterator<Item = Entry<'_, N>> {
        std::iter::successors(self.entry(offset), |entry| self.entry(entry.end))
    }

    fn first_key(&self) -> &[u8] {
        self.entry(0).map_or(&[], |entry| entry.rest)
    }

    fn is_large(&self) -> bool {
        self.count > MAX_KEYS
            || (self.count >= FEW_KEYS && self.bytes.len() - self.first_key().len() > MAX_BYTES)
    }

    fn is_small(&self) -> bool {
        self.count < FEW_KEYS && self.bytes.len() - self.first_key().len() < MAX_BYTES / 8
    }

    fn insert(&mut self, place: &Place, key: &[u8], value: [u8; N]) {
        let (mut new, mut end) = (Vec::with_capacity(key.len() + N + 20), place.offset);
        write_head(&mut new, place.with_previous, key.len() - place.with_previous);
        new.extend_from_slice(&key[place.with_previous..]);
        new.extend_from_slice(&value);
        if let Some(next) = self.entry(place.offset) {
            let kept = next.shared + next.rest.len() - place.with_next;
            write_head(&mut new, place.with_next, kept);
            end = next.end - N - kept;
        }
        self.replace(place.offset..end, &new);
        self.count += 1;
    }

    fn remove(&mut self, offset: usize, key: &[u8]) -> Option<[u8; N]> {
        let old = self.entry(offset)?;
        let (mut new, mut end, value) = (Vec::new(), old.end, old.value);
        if let Some(next) = self.entry(old.end) {
            let shared = old.shared.min(next.shared);
            write_head(&mut new, shared, next.shared - shared + next.rest.len());
            new.extend_from_slice(&key[shared..next.shared]);
            end = next.end - N - next.rest.len();
        }
        self.replace(offset..end, &new);
        self.count -= 1;
        Some(value)
    }

    /// Keeps little spare capacity.
    fn replace(&mut self, range: std::ops::Range<usize>, new: &[u8]) {
        let (before, after) = (self.bytes.len(), self.bytes.len() - range.len() + new.len());
        if after > self.bytes.capacity() {
            self.bytes.reserve_exact(after - before + before / 4);
        }
        self.bytes.resize(before.max(after), 0);
        self.bytes.copy_within(range.end..before, range.start + new.len());
        self.bytes[range.start..][..new.len()].copy_from_slice(new);
        self.bytes.truncate(after);
        if after < self.bytes.capacity() / 2 {
            self.bytes.shrink_to_fit();
        }
    }

    /// Returns the second half.
    fn split(&mut self) -> Block<N> {
        let (kept, mut key, mut offset) = (self.count / 2, Vec::new(), 0);
        let mut second = Block {
            bytes: Vec::new(),
            count: self.count - kept,
        };
        for (number, entry) in self.entries(0).enumerate().take(kept + 1) {
            key.truncate(entry.shared);
            key.extend_from_slice(entry.rest);
            if number < kept {
                offset = entry.end;
            } else {
                let mut head = Vec::new();
                write_head(&mut head, 0, key.len());
                second.bytes = [&head[..], &key, &self.bytes[entry.end - N..]].concat();
            }
        }
        self.bytes.truncate(offset);
        self.bytes.shrink_to_fit();
        self.count = kept;
        second
    }
}

/// The whole keys of entries. `key` begins with the prefix that the first one omits.
fn whole<'a, const N: usize>(
    entries: impl Iterator<Item = Entry<'a, N>>,
    mut key: Vec<u8>,
) -> impl Iterator<Item = (Key, [u8; N])> {
    entries.map(move |entry| {
        key.truncate(entry.shared);
        key.extend_from_slice(entry.rest);
        (Key::from(&key[..]), entry.value)
    })
}

fn common(one: &[u8], other: &[u8]) -> usize {
    one.iter()
        .zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

fn write_head(out: &mut Vec<u8>, shared: usize, rest: usize) {
    for length in [shared, rest] {
        let first = u8::try_from(length).unwrap_or(LONG);
        out.push(first);
        if first == LONG {
            out.extend_from_slice(&(length as u32).to_le_bytes());
        }
    }
}

fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes.split_first()? {
        (&LONG, bytes) => {
            let (length, bytes) = bytes.split_first_chunk()?;
            Some((u32::from_le_bytes(*length) as usize, bytes))
        }
        (&length, bytes) => Some((length.into(), bytes)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Short keys are often prefixes of others, and long runs need the long form of lengths.
    fn drawn_key(rng: &mut fastrand::Rng, run: usize) -> Vec<u8> {
        let mut key = Vec::new();
        for _ in 0..rng.u8(..7) {
            let length = if rng.u8(..8) == 0 { run } else { 1 };
            key.extend(std::iter::repeat_n(rng.u8(..3) * 127, length));
        }
        key
    }

    #[test]
    fn a_union_equals_the_set_into_which_each_key_was_inserted() {
        for (seed, run) in [1, 9, 255, 700].into_iter().enumerate() {
            let mut rng = fastrand::Rng::with_seed(seed as u64);
            let (mut sets, mut expected) = (Vec::new(), PackedKeys::<1>::default());
            for (number, count) in (0..).zip([0, 1, 900, 20, 300]) {
                let mut keys = Vec::from_iter((0..count).map(|_| drawn_key(&mut rng, run)));
                keys.sort();
                let (mut set, mut last) = (PackedKeys::default(), b"of another set".to_vec());
                for key in &keys {
                    set.push(&mut last, key, []);
                    expected.insert(key, [number]);
                }
                sets.push((set, [number]));
            }
            let union = PackedKeys::union(&Vec::from_iter(sets.iter().map(|(set, value)| (set, *value))));
            let content = |set: &PackedKeys<1>| {
                let values = set.keys_from(&[]).map(|key| (set.get(key.as_bytes()), key));
                (
                    Vec::from_iter(values),
                    set.len(),
                    set.key_bytes(),
                    set.distinct_bytes(),
                )
            };
            assert_eq!(content(&union), content(&expected));
            assert!(union.blocks.len() > 3, "{}", union.blocks.len());
        }
    }

    #[test]
    fn packed_keys_behave_like_a_map() {
        for (seed, run) in [1, 1, 9, 254, 255, 700].into_iter().enumerate() {
            let mut rng = fastrand::Rng::with_seed(seed as u64);
            let (mut packed, mut map) = (PackedKeys::<2>::default(), BTreeMap::new());
            let mut max_blocks = 0;
            for step in 0..6000_u16 {
                let key = drawn_key(&mut rng, run);
                match (step % 3000 < 2000, rng.u8(..4)) {
                    (true, 1..) => {
                        packed.insert(&key, step.to_le_bytes());
                        map.entry(key.clone()).or_insert(step.to_le_bytes());
                    }
                    (false, 0) => {
                        let first = packed.pop_first().map(|key| key.as_bytes().to_vec());
                        assert_eq!(first, map.pop_first().map(|(key, _)| key));
                    }
                    (is_growing, _) => {
                        let next = map.range(key.clone()..).next().filter(|_| !is_growing);
                        let key = next.map_or(&key, |(key, _)| key).clone();
                        assert_eq!(packed.remove(&key), map.remove(&key));
                    }
                }
                max_blocks = max_blocks.max(packed.blocks.len());
                assert_eq!(packed.get(&key), map.get(&key).copied());
                if step % 20 == 0 {
                    let keys = packed.keys_from(&key).map(|key| key.as_bytes().to_vec());
                    assert!(keys.eq(map.range(key..).map(|(key, _)| key.clone())));
                    let bytes: usize = map.keys().map(Vec::len).sum();
                    let pairs = map.keys().zip(map.keys().skip(1));
                    let shared: usize = pairs.map(|(one, next)| common(one, next)).sum();
                    assert_eq!(
                        (packed.len(), packed.key_bytes(), packed.distinct_bytes()),
                        (map.len(), bytes as u64, (bytes - shared) as u64)
                    );
                }
            }
            assert!(max_blocks > 3, "{max_blocks}");
        }
    }
}
