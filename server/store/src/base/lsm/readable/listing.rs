//! The tables of a damaged LSM store, from new to old.
//!
//! Only the list tells the order of the tables, and which files are leftovers. An entry of the list has the
//! number and the checksum of its table. So a list that fails its own checksum is searched for the entries of the
//! existing files. A damaged table has another checksum, so it is searched by its number, in the space between those entries.
//! Any space that is left and could hold another entry counts as a missing table.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::table::ReadableTable;
use crate::base::lsm::engine::TABLES;
use crate::base::lsm::list::{self, CURRENT, ENTRY_BYTES, Listed, numbers_in};
use crate::error::StoreError;

/// Size of the parts of a list after its entries: the value files of the engine, which are not used, the
/// contents and the trailer.
const END_BYTES: usize = 8 + 244 + 38;
/// Size of the part of an entry before the checksum.
const NUMBER_BYTES: usize = 9;
/// Maximum number of wrong bytes among the 25 that identify a table.
const MAX_WRONG_BYTES: usize = 4;

/// The tables of the store in `directory`. Adds the paths of a damaged list and `current` to `damaged`.
pub(super) fn tables_in(directory: &Path, damaged: &mut BTreeSet<String>) -> Result<Vec<Listed>, StoreError> {
    let mut current = fs::read(directory.join(CURRENT)).unwrap_or_default();
    if let Ok(Some(version)) = list::version_on_disk(directory)
        && list::outdating(directory, version)?.is_some()
    {
        current.clear();
    }
    let mut lists = Vec::new();
    for version in numbers_in(directory, "v")? {
        if let Ok(list) = fs::read(directory.join(format!("v{version}"))) {
            lists.push((version, list));
        }
    }
    let verified = |(_, list): &&(u64, Vec<u8>)| current.get(8..24) == Some(&xxh3_128(list).to_le_bytes());
    if let Some((version, list)) = lists.iter().find(verified) {
        if list::naming(*version, list) != current {
            damaged.insert(directory.join(CURRENT).display().to_string());
        }
        // If `current` is an older copy, only the next list has the last flush.
        let next = lists.iter().find(|(next, _)| *next == version + 1);
        let next = next.and_then(|(next, list)| proven_entries(directory, *next, list));
        return next.map_or_else(|| list::entries_of(directory, *version), Ok);
    }
    // A complete list that `current` does not name yet is a valid state too.
    let named = |(version, _): &&(u64, Vec<u8>)| current.starts_with(&version.to_le_bytes());
    let is_complete = |(_, list): &&(u64, Vec<u8>)| has_its_end(list);
    let chosen = lists
        .iter()
        .find(named)
        .or_else(|| lists.iter().rfind(is_complete));
    let name = chosen.map_or(String::new(), |(version, _)| format!(" or v{version}"));
    damaged.insert(format!("{}{name}", directory.join(CURRENT).display()));
    let numbers = numbers_in(&directory.join(TABLES), "")?;
    let order = match chosen.filter(is_complete) {
        Some((_, list)) => {
            let entry = |number: u64| (number, entry_of(&directory.join(TABLES), number));
            let entries: Vec<_> = numbers.into_iter().map(entry).collect();
            let is_damaged = |number: u64| {
                let table = ReadableTable::survey(&directory.join(TABLES).join(number.to_string()));
                table.is_ok_and(|table| table.damaged_at.is_some())
            };
            order_in(&list[..list.len() - END_BYTES], &entries, is_damaged)
        }
        // No row is certain. Higher numbers are usually newer.
        None => [None]
            .into_iter()
            .chain(numbers.into_iter().rev().map(Some))
            .collect(),
    };
    let listed = |(run, number)| Listed {
        number,
        run,
        ingestion: None,
        checksum: None,
    };
    Ok(order.into_iter().enumerate().map(listed).collect())
}

/// The entries of a list without a checksum, if each has the checksum of an existing table.
fn proven_entries(directory: &Path, version: u64, list: &[u8]) -> Option<Vec<Listed>> {
    let entries = list::entries_of(directory, version).ok()?;
    let is_proven = |listed: &Listed| {
        listed.number.is_some_and(|number| {
            let entry = entry_of(&directory.join(TABLES), number);
            list.windows(entry.len()).any(|found| found == entry)
        })
    };
    (!entries.is_empty() && entries.iter().all(is_proven)).then_some(entries)
}

/// Returns whether the list has one of the two marks that show its full length.
fn has_its_end(list: &[u8]) -> bool {
    let end = list.len().checked_sub(END_BYTES).map(|start| &list[start..]);
    end.is_some_and(|end| end[8..].starts_with(b"TOC!") || end[END_BYTES - 38..].starts_with(b"SFA!"))
}

/// The bytes with which a list names this table. Those of an unreadable table match no entry.
fn entry_of(tables: &Path, number: u64) -> Vec<u8> {
    let (mut hash, mut buffer) = (Xxh3Default::new(), vec![0; 1 << 16]);
    if let Ok(mut file) = File::open(tables.join(number.to_string())) {
        while let Ok(length @ 1..) = file.read(&mut buffer) {
            hash.update(&buffer[..length]);
        }
    }
    [&number.to_le_bytes()[..], &[0], &hash.digest128().to_le_bytes()].concat()
}

/// The tables whose entries are in `list`, in its order; `None` stands for unknown ones.
fn order_in(list: &[u8], entries: &[(u64, Vec<u8>)], is_damaged: impl Fn(u64) -> bool) -> Vec<Option<u64>> {
    let place = |entry: &[u8]| {
        list.windows(entry.len()).position(|found| {
            let mut wrong = found.iter().zip(entry).rev().filter(|(one, other)| one != other);
            wrong.nth(MAX_WRONG_BYTES).is_none()
        })
    };
    let found = entries
        .iter()
        .filter_map(|(number, entry)| Some((place(entry)?, Some(*number))));
    let mut places: BTreeSet<_> = found.chain([(list.len(), None)]).collect();
    // The number 0 also fits other runs of zeros, so it is last.
    for (number, entry) in entries.iter().rev() {
        let is_free = |place: &usize| {
            let next = places
                .range((place.saturating_sub(ENTRY_BYTES - 1), None)..)
                .next();
            next.is_some_and(|(next, _)| *next >= place + ENTRY_BYTES)
        };
        let mut named = (0..list.len()).filter(|place| list[*place..].starts_with(&entry[..NUMBER_BYTES]));
        if places.iter().all(|(_, placed)| *placed != Some(*number))
            && let Some(place) = named.find(is_free)
            && is_damaged(*number)
        {
            places.insert((place, Some(*number)));
        }
    }
    let (mut order, mut end) = (Vec::new(), 0);
    for (place, number) in places {
        if place >= end + ENTRY_BYTES {
            order.push(None);
        }
        order.extend(number.map(Some));
        end = place + ENTRY_BYTES;
    }
    order
}
