//! The rules under which a node has admitted a request.
//!
//! ```text
//! guarded command    byte 127, the guard in postcard, the command
//! ```
//! From cluster version 2 on, a guard can precede a command in the log. The state machine refuses the command if
//! these rules no longer hold at its entry. A client's command without a guard counts as [`Guard::Local`].

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::command::COMMAND_OVERHEAD_BYTES;
use crate::wire::append;
use crate::{CommandError, KeySpan};

/// First byte of a guarded command. No variant of a command has this number.
const MARK: u8 = 127;

/// The rules under which a request was admitted. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// Authentication was disabled, so the node's own rules have decided.
    Local,
    /// Like `Local`, for a client of an access file that uses leases which are not its own.
    File {
        /// Name of the client.
        name: Arc<str>,
        /// Keys that the client may write. They must include all keys of those leases.
        writes: Arc<[KeySpan]>,
    },
    /// The rights of a user. They must include writing all keys of the leases that the command uses.
    User {
        /// Name of the user.
        name: Arc<str>,
        /// Auth revision since which the user has lost no right and no password.
        since: u64,
        /// Name of the token that has identified the user.
        token: Option<Arc<str>>,
        /// Auth revision at which that token was stored.
        token_since: u64,
    },
    /// The rights that all clients have.
    Public {
        /// Auth revision at which they were set.
        since: u64,
    },
    /// The certificate of a node, which may do everything.
    Node,
}

impl Guard {
    /// Appends the guard as the beginning of a command.
    pub(crate) fn write(&self, out: &mut BytesMut) {
        out.put_u8(MARK);
        append(out, self);
    }
}

/// An encoded command with `guard` instead of the one that it has.
#[must_use]
pub fn with_guard(encoded: &[u8], guard: &Guard) -> Bytes {
    let command = split_guard(encoded).map_or(encoded, |(_, command)| command);
    let mut out = BytesMut::with_capacity(command.len() + COMMAND_OVERHEAD_BYTES);
    guard.write(&mut out);
    out.extend_from_slice(command);
    out.freeze()
}

/// Returns whether an encoded command begins with a guard.
pub(crate) fn is_guarded(encoded: &[u8]) -> bool {
    encoded.first() == Some(&MARK)
}

/// Separates an encoded command from its guard.
///
/// # Errors
/// If the guard cannot be decoded, or another one follows it.
#[inline]
pub fn split_guard(encoded: &[u8]) -> Result<(Option<Guard>, &[u8]), CommandError> {
    match encoded.strip_prefix(&[MARK]) {
        None => Ok((None, encoded)),
        Some(rest) => take_guard(rest),
    }
}

/// A function of its own, so that the callers of [`split_guard`] can inline the case without a guard.
#[inline(never)]
fn take_guard(rest: &[u8]) -> Result<(Option<Guard>, &[u8]), CommandError> {
    match postcard::take_from_bytes(rest)? {
        (_, [MARK, ..]) => Err(postcard::Error::DeserializeBadEnum.into()),
        (guard, command) => Ok((Some(guard), command)),
    }
}
