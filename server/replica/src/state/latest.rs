//! A small map of what other nodes have said. When it is full, it evicts the entry that was stored longest ago.

use std::collections::VecDeque;

use super::participation::MAX_ADDRESSES;

/// Up to [`MAX_ADDRESSES`] entries, the oldest first.
#[derive(Debug)]
pub(crate) struct Latest<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for Latest<K, V> {
    fn default() -> Latest<K, V> {
        Latest(VecDeque::new())
    }
}

impl<K: PartialEq, V> Latest<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, value)| value)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.retain(|other| *other != key);
        if self.0.len() == MAX_ADDRESSES {
            self.0.pop_front();
        }
        self.0.push_back((key, value));
    }

    pub(crate) fn retain(&mut self, mut is_kept: impl FnMut(&K) -> bool) {
        self.0.retain(|(key, _)| is_kept(key));
    }
}
