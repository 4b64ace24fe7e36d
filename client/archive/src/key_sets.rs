//! The public keys of an encrypted archive. A seal has only the id of their set, so a small file lists them.

use std::io::{self, ErrorKind};

use raftkv_tls::encryption::PublicKeys;

use super::catalog::listed;
use super::error::ArchiveError;
use super::files::{read_header, read_trailer};
use super::format::{Folder, Name};
use super::storage::Storage;

/// Upper bound of the size of a list, in bytes.
const LONGEST_LIST_BYTES: u64 = 1 << 20;
/// Number of the characters of a key that a message has. A post-quantum key has about 2,000.
const SHOWN_CHARACTERS: usize = 70;

/// Stores the list of the set `id`, unless it exists.
pub(crate) async fn write(storage: &impl Storage, id: u64, keys: &[String]) -> io::Result<()> {
    let mut lines = Vec::from_iter(keys.iter().map(|key| format!("{}\n", key.trim())));
    lines.sort_unstable();
    lines.dedup();
    match storage.create(Name::Keys(id), lines.concat().into()).await {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// The keys of the set `id`; `None` if their list is unusable. The id is their hash, so no other list passes.
pub(crate) async fn read(storage: &impl Storage, id: u64) -> Option<Vec<String>> {
    let list = storage.read(Name::Keys(id), 0..LONGEST_LIST_BYTES).await.ok()?;
    let keys = Vec::from_iter(str::from_utf8(&list).ok()?.lines().map(str::to_owned));
    (PublicKeys::parse(&keys).ok()??.id() == id).then_some(keys)
}

/// The keys for a message. Each one alone decrypts.
#[must_use]
pub fn describe_keys(keys: &[String]) -> String {
    let shown = keys.iter().map(|key| match key.get(..SHOWN_CHARACTERS) {
        Some(start) => format!("{start}..."),
        None => key.clone(),
    });
    Vec::from_iter(shown).join(" or ")
}

/// Adds the public keys of a file to an error about its missing secret key.
pub(crate) async fn explain(storage: &impl Storage, error: &ArchiveError) -> Option<ArchiveError> {
    let (ArchiveError::Locked { name, .. } | ArchiveError::Unchecked { name, .. }) = error else {
        return None;
    };
    Some(ArchiveError::NeedsKey {
        problem: error.to_string(),
        keys: describe_keys(&of_file(storage, *name).await?),
    })
}

async fn of_file(storage: &impl Storage, name: Name) -> Option<Vec<String>> {
    let Name::Numbered(folder, number) = name else {
        return None;
    };
    let file = listed(storage, folder, number..number + 1).await.ok()?.pop()?;
    let seal = match folder == Folder::Full {
        true => read_trailer(storage, file).await.ok()?.seal,
        false => read_header(storage, file).await.ok()?.seal,
    };
    read(storage, seal?.keys).await
}
