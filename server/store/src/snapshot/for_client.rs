//! The parts of a backup for a client. They differ from those for a member in the key of login tokens.

use bytes::Bytes;

use super::part::{Position, decode, positions_of, take_row};
use crate::tables::auth::{SETTINGS_ROW, login_key};

/// Replaces the key in a part by its placeholder, which has the same size; `None` if the part is damaged.
pub fn part_for_client(part: &Bytes) -> Option<Bytes> {
    let can_have_key = match positions_of(part)? {
        (Position::Rows { after }, _) if after.as_slice() >= SETTINGS_ROW => false,
        (Position::Rows { .. }, Position::Rows { after: last }) => last.as_slice() >= SETTINGS_ROW,
        (Position::Rows { .. }, _) => true,
        (Position::File { .. } | Position::End, _) => false,
    };
    if !can_have_key {
        return Some(part.clone());
    }
    let (_, mut rows) = decode(part.clone())?;
    let mut found = std::iter::from_fn(|| take_row(&mut rows));
    let Some((key, value)) = found.find(|(key, _)| key == SETTINGS_ROW) else {
        return Some(part.clone());
    };
    // The header is copied, because it can have more than its fields (`size.rs`).
    let (mut copy, end) = (part.to_vec(), part.len() - rows.len());
    let place = &mut copy[end - value.len()..end];
    let value = Some(login_key::for_client(&key, value)).filter(|value| value.len() == place.len())?;
    place.copy_from_slice(&value);
    let checksum = crc32c::crc32c(&copy[4..]);
    copy[..4].copy_from_slice(&checksum.to_le_bytes());
    Some(copy.into())
}
