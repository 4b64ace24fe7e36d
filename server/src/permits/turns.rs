//! A queue in which clients take turns, however many entries each of them has.

use std::collections::{BTreeMap, VecDeque};

use raftkv_store::client::ClientKey;

/// The position of an entry among those of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn(bool, u64);

/// Entries that wait, by client.
#[derive(Debug)]
pub(crate) struct Turns<T> {
    /// The client that has waited longest for its turn is first. No line is empty.
    lines: VecDeque<(ClientKey, BTreeMap<Turn, T>)>,
    last: u64,
}

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns {
            lines: VecDeque::new(),
            last: 0,
        }
    }
}

impl<T> Turns<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Adds an entry after all others of its client.
    pub(crate) fn push(&mut self, client: &ClientKey, entry: T) -> Turn {
        self.insert(client, entry, true)
    }

    /// Adds an entry before those that [`Turns::push`] has added for its client.
    pub(crate) fn push_ahead(&mut self, client: &ClientKey, entry: T) -> Turn {
        self.insert(client, entry, false)
    }

    fn insert(&mut self, client: &ClientKey, entry: T, is_behind: bool) -> Turn {
        self.last += 1;
        let turn = Turn(is_behind, self.last);
        match self.position(client) {
            Some(position) => drop(self.lines[position].1.insert(turn, entry)),
            None => self.lines.push_back((client.clone(), [(turn, entry)].into())),
        }
        turn
    }

    /// Removes an entry. If it was the first of its client, that goes behind the other clients.
    pub(crate) fn remove(&mut self, client: &ClientKey, turn: Turn) -> Option<T> {
        let position = self.position(client)?;
        let line = &mut self.lines[position].1;
        let entry = line.remove(&turn)?;
        if line.first_key_value().is_none_or(|(first, _)| turn < *first) {
            let line = self.lines.remove(position);
            self.lines.extend(line.filter(|(_, line)| !line.is_empty()));
        }
        Some(entry)
    }

    /// Returns whether a client has an entry.
    pub(crate) fn has(&self, client: &ClientKey) -> bool {
        self.position(client).is_some()
    }

    /// The first entry of each client, in the order of their turns.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (&ClientKey, Turn, &T)> {
        self.lines.iter().filter_map(|(client, line)| {
            let (turn, entry) = line.first_key_value()?;
            Some((client, *turn, entry))
        })
    }

    fn position(&self, client: &ClientKey) -> Option<usize> {
        self.lines.iter().position(|(other, _)| other == client)
    }
}
