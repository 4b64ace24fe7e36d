//! The terms on which an idempotency key is stored: its time, and its owner.
//!
//! ```text
//! command under a key with terms    byte 125, the terms in postcard, the command with its drawn id
//! ```
//! The terms are no part of the comparison of two attempts.

use serde::{Deserialize, Serialize};

use super::{CheckedCommand, Command, decode_command};
use crate::{ClusterVersion, ErrorCode, Failure, Owner};

/// First byte of a command with terms. No variant of a command has this number.
const MARK: u8 = 125;

/// The longest and the default time for which an idempotency key is stored, in seconds.
pub const MAX_KEY_SECONDS: u32 = 24 * 3600;

/// The terms of an idempotency key. They are part of the log, so a released struct never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyTerms {
    /// Time for which the key is stored, 1 to [`MAX_KEY_SECONDS`]; `None`: the longest one.
    pub seconds: Option<u32>,
    /// The owner of a key that does not name one. Only a node can set it, and does so for an administrator. Earlier
    /// cluster versions have stored such a key without its owner.
    pub owner: Option<Owner>,
}

impl KeyTerms {
    /// The terms before the encoded command of a [`Command::Once`].
    #[must_use]
    pub fn before(command: &[u8]) -> KeyTerms {
        split(command).0.unwrap_or_default()
    }

    pub(super) fn check(self) -> Result<(), Failure> {
        if self
            .seconds
            .is_none_or(|seconds| (1..=MAX_KEY_SECONDS).contains(&seconds))
        {
            return Ok(());
        }
        let message = format!("an idempotency key can be stored for 1 to {MAX_KEY_SECONDS} seconds");
        Err(Failure::new(ErrorCode::BadRequest, message))
    }

    /// Puts the terms before an encoded command. The default takes no bytes.
    pub(super) fn prefixed(self, command: &[u8]) -> Vec<u8> {
        if self == KeyTerms::default() {
            return command.to_vec();
        }
        let mut encoded = postcard::to_extend(&self, vec![MARK]).expect("numbers always encode");
        encoded.extend_from_slice(command);
        encoded
    }
}

/// Separates an encoded command from the terms of its key.
#[inline]
pub(super) fn split(encoded: &[u8]) -> (Option<KeyTerms>, &[u8]) {
    match encoded.strip_prefix(&[MARK]).map(postcard::take_from_bytes) {
        Some(Ok((terms, command))) => (Some(terms), command),
        Some(Err(_)) | None => (None, encoded),
    }
}

/// The origin of an idempotency key. It is no part of the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyMaker {
    Client,
    Node,
}

impl KeyMaker {
    pub(super) fn of(command: &Command<'_>) -> Option<KeyMaker> {
        matches!(command, Command::Once { .. }).then_some(KeyMaker::Client)
    }
}

impl CheckedCommand {
    /// The terms of the idempotency key, if the command has any.
    #[must_use]
    pub fn key_terms(&self) -> KeyTerms {
        match (self.cluster_version >= ClusterVersion::V5).then(|| decode_command(&self.encoded)) {
            Some(Ok(Command::Once { command, .. })) => KeyTerms::before(command),
            _ => KeyTerms::default(),
        }
    }

    /// Replaces the terms of the idempotency key. A command without a key stays as it is.
    pub fn set_key_terms(&mut self, terms: KeyTerms) {
        if terms != self.key_terms()
            && let Ok(Command::Once {
                idempotency_key,
                command,
            }) = decode_command(&self.encoded.clone())
        {
            self.replace(&Command::Once {
                idempotency_key,
                command: &terms.prefixed(split(command).1),
            });
        }
    }

    /// Makes the author the owner of an idempotency key that has none.
    pub fn give_key_to_author(&mut self) {
        if self.key_maker.is_some()
            && let Some(author) = &self.author
            && matches!(decode_command(&self.encoded), Ok(Command::Once { idempotency_key, .. })
                if Owner::of_idempotency_key(idempotency_key).is_none())
        {
            let owner = Some(Owner::of(author.name()));
            self.set_key_terms(KeyTerms {
                owner,
                ..self.key_terms()
            });
        }
    }

    /// Notes that this node has made the idempotency key, if there is one. It has its final owner then.
    #[must_use]
    pub fn with_key_of_node(mut self) -> CheckedCommand {
        self.key_maker = self.key_maker.and(Some(KeyMaker::Node));
        self
    }

    /// Returns whether this node has made the idempotency key.
    #[must_use]
    pub fn has_key_of_node(&self) -> bool {
        self.key_maker == Some(KeyMaker::Node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Author, LeaseId, Limits};

    const GRANT: [u8; 3] = [6, 0, 9];

    fn received(encoded: &[u8]) -> Result<CheckedCommand, Failure> {
        CheckedCommand::from_client(encoded.to_vec().into(), &Limits::default())
    }

    fn under_key(command: &[u8]) -> Vec<u8> {
        [&[5, 1, b'k', command.len() as u8], command].concat()
    }

    #[test]
    fn terms_precede_the_drawn_id_from_version_5_on() {
        let mut asked = received(&under_key(&GRANT)).unwrap();
        asked.set_author(Author::new("root"));
        let mut sent = asked.clone();
        sent.set_key_terms(KeyTerms {
            seconds: Some(60),
            owner: None,
        });
        sent.draw_id(None, 5);
        let inner = [&[125, 1, 60, 0, 126, 5, 0, 0, 0, 0, 0, 0, 0x10], &GRANT[..]].concat();
        assert_eq!(sent.encoded()[..], under_key(&inner));
        assert_eq!(Command::without_drawn_id(&inner), GRANT);
        let id = Some(LeaseId((1 << 60) + 5));
        assert_eq!(decode_command(&inner), Ok(Command::GrantLease { id, ttl_ms: 9 }));

        sent.give_key_to_author();
        let forwarded = received(sent.encoded()).unwrap();
        let KeyTerms { seconds, owner } = forwarded.key_terms();
        assert_eq!((seconds, owner), (Some(60), Some(Owner::of("root"))));
        assert!(forwarded.has_drawn_id() && forwarded.cluster_version() == ClusterVersion::V5);
    }

    #[test]
    fn terms_are_refused_without_a_key_and_beyond_a_day() {
        let lasting = |seconds| {
            let (seconds, owner) = (Some(seconds), None);
            KeyTerms { seconds, owner }.prefixed(&GRANT)
        };
        assert!(received(&under_key(&lasting(MAX_KEY_SECONDS))).is_ok());
        for encoded in [
            lasting(1),
            under_key(&lasting(0)),
            under_key(&lasting(MAX_KEY_SECONDS + 1)),
            under_key(&[&[MARK, 0, 0], &lasting(1)[..]].concat()),
        ] {
            assert_eq!(received(&encoded).unwrap_err().code, ErrorCode::BadRequest);
        }
    }
}
