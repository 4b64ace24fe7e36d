//! The keys of the API v2. raftkv does not import them, and has to say so.
//!
//! They are not in the database, but in the last snapshot file and in the entries of the log after it.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

/// The folder of the store that has the keys of clients.
const KEYS: &str = "/1";

/// A request of the API v2 in the log.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Write {
    #[prost(string, tag = 2)]
    method: String,
    #[prost(string, tag = 3)]
    path: String,
    #[prost(bool, tag = 5)]
    is_folder: bool,
    #[prost(bytes = "bytes", tag = 6)]
    previous_value: Bytes,
    #[prost(uint64, tag = 7)]
    previous_index: u64,
}

impl Write {
    /// `None`: the entry is no request for a key of that API.
    pub(crate) fn of(entry: Bytes) -> Option<Write> {
        let mut write = Write::decode(entry).ok()?;
        write.path = write.path.strip_prefix(KEYS)?.to_owned();
        Some(write)
    }

    /// Conditions and times to live are not checked, so a key that may still exist stays.
    pub(crate) fn apply(self, index: u64, keys: &mut BTreeSet<String>) {
        match &*self.method {
            "PUT" if !self.is_folder => drop(keys.insert(self.path)),
            // The name of such a key is a counter of the store, which the log lacks.
            "POST" if !self.is_folder => drop(keys.insert(format!("{}/(entry {index})", self.path))),
            "DELETE" if self.previous_value.is_empty() && self.previous_index == 0 => {
                let folder = format!("{}/", self.path);
                let inside = keys
                    .range(folder.clone()..)
                    .take_while(|key| key.starts_with(&folder));
                for key in inside.cloned().chain([self.path]).collect::<Vec<_>>() {
                    keys.remove(&key);
                }
            }
            _ => {}
        }
    }
}

/// The keys in the store of a snapshot file.
pub(crate) fn keys_in(store: &Value) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    let mut folders = vec![(String::new(), &store["Root"]["Children"][&KEYS[1..]])];
    while let Some((path, node)) = folders.pop() {
        match node["Children"].as_object() {
            Some(children) => folders.extend(
                children
                    .iter()
                    .map(|(name, child)| (format!("{path}/{name}"), child)),
            ),
            None if !path.is_empty() => drop(keys.insert(path)),
            None => {}
        }
    }
    keys
}
