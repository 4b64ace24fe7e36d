//! Reads a whole input into memory, for `kvctl sync`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use raftkv_tls::encryption::SecretKeys;

use super::error::refused;
use super::input::Input;
use super::record::Record;
use super::survey::{decoder_for, read_records};
use super::unreadable;
use crate::outcome::CommandError;

/// The records of an input that have a given prefix.
#[derive(Default)]
pub(crate) struct Records {
    /// The value of each key; `None` if the key has a lease or a time to live.
    pub(crate) values: BTreeMap<Bytes, Option<Bytes>>,
    /// Number of the records without the prefix.
    pub(crate) outside: u64,
    /// The prefixes of which the input says that it has all keys.
    pub(crate) exported: Vec<Bytes>,
}

/// Reads a file, or standard input for `-`. Refuses every input about which an import would have doubts.
pub(crate) fn read(path: &Path, keys: SecretKeys, prefix: &[u8]) -> Result<Records, CommandError> {
    let path = Some(path).filter(|path| path.as_os_str() != "-");
    let failed = |error| unreadable(path, error);
    let mut input = match path {
        Some(path) => Input::open(path, keys).map_err(|error| failed(error.into()))?,
        None => Input::of_pipe(io::stdin(), keys),
    };
    let mut decoder = decoder_for(&mut input, None).map_err(failed)?;
    let mut records = Records::default();
    let take = |_line, record: Record| {
        let is_permanent = record.ttl.is_none() && record.lease.is_none();
        match record.key.starts_with(prefix) {
            true => drop(
                records
                    .values
                    .insert(record.key, is_permanent.then_some(record.value)),
            ),
            false => records.outside += 1,
        }
        true
    };
    read_records(&mut input, &mut decoder, take).map_err(failed)?;
    let ambiguity = decoder.ambiguity().map(|_| {
        "the encoding of the values is unclear; use a file of kvctl export, or kvctl import with --format"
            .to_owned()
    });
    if let Some(doubt) = decoder.gap().or_else(|| decoder.lost_lifetime()).or(ambiguity) {
        return Err(refused(doubt));
    }
    for note in decoder.notes() {
        eprintln!("kvctl: {note}");
    }
    records.exported = decoder.prefixes;
    Ok(records)
}
