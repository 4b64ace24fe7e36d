//! Ids of new leases and sessions. The node that receives a command draws the id at random, so no id depends on the
//! position in a log, which other clusters reach too (R94).
//!
//! | id of | range | random bits |
//! |---|---|---|
//! | a session, or a lease that is charged by its id, with an [`Owner`] | that of the owner | 32 |
//! | another lease | from 2^60 on, where ids have 16 hexadecimal digits and no owner | 60 |
//! | another session | [`SessionId::CHOSEN`] | 61 |
//!
//! A plain command has a field for such an id. But under an idempotency key, a retry must equal the first attempt,
//! and each attempt draws another id. So there the id precedes the command, and is no part of the comparison:
//! ```text
//! command with a drawn id    byte 126, the id in 8 bytes (little-endian), the command
//! ```

use std::ops::Range;

use super::key_terms::{self, KeyTerms};
use super::{CheckedCommand, Command, CommandError, decode_command};
use crate::{ClusterVersion, Guard, Lane, LeaseId, Owner, SessionId, split_guard};

/// First byte of a command with a drawn id. No variant of a command has this number.
const MARK: u8 = 126;

/// Ids of the leases without an owner.
const LEASES: Range<u64> = 1 << 60..1 << 61;

/// Separates an encoded command from its drawn id.
pub(super) fn split(encoded: &[u8]) -> (Option<u64>, &[u8]) {
    match encoded.strip_prefix(&[MARK]).and_then(<[u8]>::split_first_chunk) {
        Some((id, command)) => (Some(u64::from_le_bytes(*id)), command),
        None => (None, encoded),
    }
}

impl Command<'_> {
    /// The bytes by which the commands under one idempotency key are compared.
    #[must_use]
    pub fn without_drawn_id(encoded: &[u8]) -> &[u8] {
        split(key_terms::split(encoded).1).1
    }

    /// This command with another id for the lease or session that it creates.
    pub(super) fn with_id(&self, id: u64) -> Result<Command<'static>, CommandError> {
        match *self {
            Command::GrantLease { ttl_ms, .. } => Ok(Command::GrantLease {
                id: Some(LeaseId(id)),
                ttl_ms,
            }),
            Command::OpenSession { ttl_ms } | Command::OpenSessionAs { ttl_ms, .. } => {
                Ok(Command::OpenSessionAs {
                    session: SessionId(id),
                    ttl_ms,
                })
            }
            _ => Err(postcard::Error::DeserializeBadEnum.into()),
        }
    }

    pub(super) fn lacks_id(&self) -> bool {
        match self {
            Command::GrantLease { id: None, .. } | Command::OpenSession { .. } => true,
            Command::Once { command, .. } => decode_command(command).is_ok_and(|inner| inner.lacks_id()),
            _ => false,
        }
    }

    /// The id that 64 random bits stand for; `None`: the command creates no lease or session.
    fn id_from(&self, owner: Option<Owner>, random: u64) -> Option<u64> {
        let ids = match self {
            Command::GrantLease { .. } => LEASES,
            Command::OpenSession { .. } | Command::OpenSessionAs { .. } => SessionId::CHOSEN,
            _ => return None,
        };
        Some(match owner {
            Some(owner) => owner.id(random as u32),
            None => ids.start + random % (ids.end - ids.start),
        })
    }
}

impl CheckedCommand {
    /// Returns whether the command creates a lease or session, and leaves its id to the server.
    #[must_use]
    pub fn lacks_id(&self) -> bool {
        self.lacks_id
    }

    /// Gives the lease or session that the command creates an id of these random bits. Other commands stay as they are.
    pub fn draw_id(&mut self, owner: Option<Owner>, random: u64) {
        let encoded = self.encoded.clone();
        match decode_command(&encoded) {
            Ok(Command::Once {
                idempotency_key,
                command,
            }) => {
                let (terms, command) = (KeyTerms::before(command), Command::without_drawn_id(command));
                let inner = decode_command(command).ok();
                if let Some(id) = inner.and_then(|inner| inner.id_from(owner, random)) {
                    self.replace(&Command::Once {
                        idempotency_key,
                        command: &terms.prefixed(&[&[MARK], &id.to_le_bytes()[..], command].concat()),
                    });
                }
            }
            Ok(command) => {
                if let Some(Ok(named)) = command.id_from(owner, random).map(|id| command.with_id(id)) {
                    self.replace(&named);
                }
            }
            Err(_) => {}
        }
    }

    /// Returns whether a drawn id precedes the command under an idempotency key.
    #[must_use]
    pub fn has_drawn_id(&self) -> bool {
        self.cluster_version >= ClusterVersion::V4
            && matches!(decode_command(&self.encoded), Ok(Command::Once { command, .. })
                if split(key_terms::split(command).1).0.is_some())
    }

    /// Tells the state machine that a client without a quota has chosen a lease id in the range of an [`Owner`].
    /// Without a guard, the lease would count as that of a client of an access file.
    pub fn exempt_from_quota(&mut self) {
        if !self.has_guard() && self.grants_id_of_an_owner() {
            self.set_guard(&Guard::Local);
        }
    }

    fn grants_id_of_an_owner(&self) -> bool {
        self.effort.lane == Lane::Control
            && matches!(super::walk::decode_inner(&self.encoded),
                Ok(Command::GrantLease { id: Some(id), .. }) if Owner::of_lease(id).is_some())
    }

    /// Replaces the command. Its guard, session, author and sender stay.
    pub(super) fn replace(&mut self, command: &Command<'_>) {
        let guard = split_guard(&self.encoded).ok().and_then(|(guard, _)| guard);
        *self = CheckedCommand {
            once: self.once,
            author: self.author.take(),
            sender: self.sender,
            key_maker: self.key_maker,
            ..CheckedCommand::trusted(command)
        };
        if let Some(guard) = guard {
            self.set_guard(&guard);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Author, ErrorCode, Limits, Once};

    const GRANT: Command<'_> = Command::GrantLease { id: None, ttl_ms: 9 };
    const OPEN: Command<'_> = Command::OpenSession { ttl_ms: 9 };

    fn checked(command: &Command<'_>) -> CheckedCommand {
        CheckedCommand::new(command, &Limits::default()).unwrap()
    }

    fn under_key(command: &[u8]) -> Command<'_> {
        Command::Once {
            idempotency_key: b"k",
            command,
        }
    }

    #[test]
    fn a_drawn_id_is_valid_at_cluster_version_1() {
        let alice = Owner::of("alice");
        let own = [0, u32::MAX].map(|low| alice.id(low));
        for (command, owner, ids) in [
            (GRANT, None, [1 << 60, (1 << 61) - 1]),
            (OPEN, None, [1 << 61, (1 << 62) - 1]),
            (GRANT, Some(alice), own),
            (OPEN, Some(alice), own),
        ] {
            for (random, id) in [0, u64::MAX].into_iter().zip(ids) {
                let mut drawn = checked(&command);
                assert!(drawn.lacks_id());
                drawn.draw_id(owner, random);
                assert_eq!(drawn, checked(&command.with_id(id).unwrap()));
                assert!(!drawn.lacks_id() && drawn.cluster_version() == ClusterVersion::V1);
            }
        }
    }

    #[test]
    fn under_an_idempotency_key_the_id_precedes_the_command() {
        let mut asked = checked(&under_key(checked(&GRANT).encoded())).within(Once {
            session: SessionId(7),
            sequence: 2,
            first_unacknowledged: 1,
        });
        asked.set_guard(&Guard::Node);
        asked.set_author(Author::new("root"));
        let mut drawn = asked.clone();
        drawn.draw_id(None, 5);
        let golden = [127, 4, 5, 1, b'k', 12, 126, 5, 0, 0, 0, 0, 0, 0, 0x10, 6, 0, 9];
        assert_eq!(drawn.encoded()[..], golden);
        assert_eq!(decode_command(&golden[6..]), GRANT.with_id((1 << 60) + 5));
        let forwarded = CheckedCommand::from_client(drawn.encoded().clone(), &Limits::default());
        assert_eq!(forwarded.unwrap().cluster_version(), ClusterVersion::V4);
        assert!(drawn.has_drawn_id() && !drawn.lacks_id());
    }

    #[test]
    fn only_an_id_of_an_owner_gets_the_guard_of_a_client_without_a_quota() {
        for (id, is_guarded) in [(7, false), (Owner::of("alice").id(7), true)] {
            let mut sent = checked(&GRANT.with_id(id).unwrap());
            sent.exempt_from_quota();
            assert_eq!(sent.has_guard(), is_guarded);
        }
    }

    #[test]
    fn a_drawn_id_is_refused_in_any_other_place() {
        let drawn =
            |id: u64, command| [&[MARK], &id.to_le_bytes()[..], &super::super::encode(command)].concat();
        let zero = GRANT.with_id(0).unwrap();
        let inner = [
            drawn(0, &GRANT),
            drawn(7, &OPEN),
            drawn(7, &zero),
            drawn(7, &Command::Tick),
        ];
        let keyed = inner.map(|inner| super::super::encode(&under_key(&inner)));
        for encoded in keyed.into_iter().chain([drawn(7, &GRANT).into()]) {
            let refused = CheckedCommand::from_client(encoded.clone(), &Limits::default());
            assert_eq!(refused.unwrap_err().code, ErrorCode::BadRequest, "{encoded:?}");
        }
    }
}
