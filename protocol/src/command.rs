//! Commands of the state machine. The client library or the listener encodes a command once; the same bytes
//! go into the log and to the followers.

pub(crate) mod key_terms;
mod new_ids;
pub(crate) mod walk;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::key_terms::KeyMaker;
use crate::auth::is_guarded;
use crate::owner::OWNED_KEY_BYTES;
use crate::wire::append;
use crate::{
    AdminCommand, Author, ClusterVersion, Effort, ErrorCode, Failure, Guard, LeaseId, Limits,
    MAX_REPLAYED_REVISION, MAX_TXN_KEYS, Once, Owner, Replay, Revision, Sender, SessionId, Txn, split_guard,
};

/// Maximum length of an `Idempotency-Key`, in bytes.
pub const MAX_IDEMPOTENCY_KEY_BYTES: usize = 255;

/// Maximum time to live, in milliseconds: 100 years, so that adding it to a clock value cannot overflow.
pub const MAX_TTL_MS: u64 = 100 * 365 * 86_400_000;

/// Upper bound of a command's encoded size without its key and value, in bytes.
pub(crate) const COMMAND_OVERHEAD_BYTES: usize = 48;

/// Condition under which a write is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// No condition.
    Always,
    /// The key must not exist (`if_revision: 0` in the HTTP API).
    Absent,
    /// The key must exist, and this revision must be the last one that changed it.
    ModRevision(Revision),
}

/// A command that borrows from its encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command<'a> {
    /// Sets a key.
    Put {
        /// Key of 1 to [`Limits::key_bytes`] bytes.
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        /// Value of up to [`Limits::value_bytes`] bytes.
        #[serde(with = "serde_bytes")]
        value: &'a [u8],
        /// Condition under which the key is set.
        condition: Condition,
        /// Time to live in milliseconds of log time, after which the key expires; 1 to [`MAX_TTL_MS`].
        ttl_ms: Option<u64>,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        /// Condition under which the key is deleted.
        condition: Condition,
    },
    /// Advances log time while keys with a time to live exist. Proposed only by the leader.
    Tick,
    /// Trims the history before `oldest`. Because this is a log entry, all nodes agree on which revisions can
    /// no longer be read. Proposed by the leader, or requested by an administrator.
    KeepHistoryFrom {
        /// The oldest revision that stays readable.
        oldest: Revision,
    },
    /// A transaction: several operations applied atomically, under conditions.
    Txn(#[serde(borrow)] Txn<'a>),
    /// Executes a command unless one was executed recently under the same idempotency key; in that case
    /// returns the earlier answer.
    Once {
        /// The client's idempotency key (HTTP `Idempotency-Key`), 1 to [`MAX_IDEMPOTENCY_KEY_BYTES`] bytes,
        /// or the key that a server derived from it for an [`Owner`].
        #[serde(with = "serde_bytes")]
        idempotency_key: &'a [u8],
        /// The encoded command; must not be another `Once`.
        #[serde(with = "serde_bytes")]
        command: &'a [u8],
    },
    /// Creates a lease.
    GrantLease {
        /// Id chosen by the client; `None`: the server chooses an unused one.
        id: Option<LeaseId>,
        /// Time to live without renewal, in milliseconds of log time; 1 to [`MAX_TTL_MS`].
        ttl_ms: u64,
    },
    /// Renews leases: each one gets its full time to live again.
    RenewLeases {
        /// Leases to renew; ids that do not exist are skipped.
        ids: Vec<LeaseId>,
    },
    /// Ends a lease and deletes its keys, all at one revision.
    RevokeLease {
        /// The lease to end.
        id: LeaseId,
    },
    /// Opens a client session. A write that is retried within a session is applied only once.
    OpenSession {
        /// Time to live without a write or renewal, in milliseconds of log time; 1 to [`MAX_TTL_MS`].
        ttl_ms: u64,
    },
    /// Renews a session: it gets its full time to live again.
    RenewSession {
        /// The session to renew.
        session: SessionId,
    },
    /// Ends a session.
    CloseSession {
        /// The session to close.
        session: SessionId,
    },
    /// Makes every replica hash a range of its stored records as of this entry, so that the replicas can be
    /// compared. Changes no data; proposed only by the leader. The entry carries the bounds so that replicas
    /// of different versions use the same ones.
    Scrub {
        /// First key to hash; empty: start with the first stored key.
        #[serde(with = "serde_bytes")]
        from: &'a [u8],
        /// Maximum number of keys to hash.
        max_keys: u32,
        /// Maximum size of the hashed keys and values, in bytes; a single larger record is still hashed.
        max_bytes: u32,
    },
    /// Like [`Command::OpenSession`], with an id that identifies the owner. Rejected if a session with this
    /// id exists.
    OpenSessionAs {
        /// Session id within [`SessionId::CHOSEN`].
        session: SessionId,
        /// Same as in [`Command::OpenSession`].
        ttl_ms: u64,
    },
    /// Records the leader's wall-clock time at the log time of this entry. Proposed only by the leader.
    WallTime {
        /// Microseconds since 1970.
        wall_us: u64,
    },
    /// Names the authors of the following entries of the same term. Proposed only by the leader.
    Authors {
        /// The distinct names.
        names: Vec<String>,
        /// For each entry, the position of its author in `names`.
        entries: Vec<Option<usize>>,
    },
    /// A transaction that brings in keys of another store. Each change gets a revision of its own, in the
    /// order of the operations. The answer has no results. Reserved for administrators.
    Import {
        /// Lowest revision of the changes, at most 2^52. If there is a change, older history is trimmed.
        floor: Revision,
        /// Conditions and operations.
        #[serde(borrow)]
        txn: Txn<'a>,
    },
    /// Changes users, roles, tokens or limits. Reserved for administrators, and not part of a session.
    Admin(Box<AdminCommand>),
    /// A client's compaction: trims the history before `oldest`, and refuses all watches from there. Fails for a
    /// future revision, and for one that a client has compacted. Reserved for administrators.
    Compact {
        /// The oldest revision that stays readable.
        oldest: Revision,
    },
    /// A transaction by the rules of [`Dialect::Etcd`](crate::Dialect::Etcd).
    EtcdTxn(#[serde(borrow)] Txn<'a>),
    /// A step of a replay of another store. Reserved for administrators.
    Replay(#[serde(borrow)] Replay<'a>),
}

impl Command<'_> {
    /// Like [`CheckedCommand::grows_the_store`].
    #[must_use]
    pub fn grows_the_store(&self) -> bool {
        grows(self)
    }

    /// The lowest cluster version that has the command.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        match self {
            Command::GrantLease { id: Some(id), .. } if *id >= LeaseId::FIRST_OF_SERVER => ClusterVersion::V2,
            Command::Put { .. }
            | Command::Delete { .. }
            | Command::Tick
            | Command::KeepHistoryFrom { .. }
            | Command::Txn(_)
            | Command::GrantLease { .. }
            | Command::RenewLeases { .. }
            | Command::RevokeLease { .. }
            | Command::OpenSession { .. }
            | Command::RenewSession { .. }
            | Command::CloseSession { .. }
            | Command::Scrub { .. }
            | Command::OpenSessionAs { .. } => ClusterVersion::V1,
            Command::Admin(change) => change.cluster_version(),
            Command::Compact { .. } => ClusterVersion::V2,
            Command::Replay(_) => ClusterVersion::V2,
            Command::Once { command, .. } if key_terms::split(command).0.is_some() => ClusterVersion::V5,
            Command::Once { command, .. } if new_ids::split(command).0.is_some() => ClusterVersion::V4,
            Command::Once { command, .. } => {
                decode_command(command).map_or(ClusterVersion::V1, |inner| inner.cluster_version())
            }
            Command::WallTime { .. }
            | Command::Authors { .. }
            | Command::Import { .. }
            | Command::EtcdTxn(_) => ClusterVersion::V2,
        }
    }
}

/// A decoded command that was checked against the limits. Only commands in this form can be proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedCommand {
    encoded: Bytes,
    once: Option<Once>,
    author: Option<Author>,
    sender: Sender,
    effort: Effort,
    only_reads: bool,
    changes_users: bool,
    lacks_id: bool,
    /// `None`: the command has no idempotency key.
    key_maker: Option<KeyMaker>,
    cluster_version: ClusterVersion,
}

impl CheckedCommand {
    /// Decodes and checks a command received from a client, and keeps the received bytes.
    ///
    /// # Errors
    /// `bad_request` if the command does not decode, is reserved for the leader, or has invalid arguments;
    /// `too_large` if it exceeds a limit.
    pub fn from_client(encoded: Bytes, limits: &Limits) -> Result<CheckedCommand, Failure> {
        CheckedCommand::received(encoded, limits, check)
    }

    /// Like [`CheckedCommand::from_client`], but also accepts a trim of history and a change of users. They have
    /// no result which a session or an idempotency key could store.
    pub(crate) fn outside_session(encoded: Bytes, limits: &Limits) -> Result<CheckedCommand, Failure> {
        CheckedCommand::received(encoded, limits, |command, limits| match command {
            Command::KeepHistoryFrom { .. } => Ok(()),
            Command::Admin(_) => Ok(()),
            _ => check(command, limits),
        })
    }

    fn received(
        encoded: Bytes,
        limits: &Limits,
        check: impl Fn(&Command<'_>, &Limits) -> Result<(), Failure>,
    ) -> Result<CheckedCommand, Failure> {
        let invalid = |error: CommandError| {
            Failure::new(
                ErrorCode::BadRequest,
                format!("the command is not valid: {error}"),
            )
        };
        let (_, unguarded) = split_guard(&encoded).map_err(invalid)?;
        limits.check_request(unguarded)?;
        if Command::without_drawn_id(unguarded).len() < unguarded.len() {
            let message = "a drawn id and the terms of a key must follow an idempotency key";
            return Err(Failure::new(ErrorCode::BadRequest, message));
        }
        let command = decode_command(unguarded).map_err(invalid)?;
        check(&command, limits)?;
        let (only_reads, cluster_version) = (only_reads(&command), command.cluster_version());
        let effort = Effort::of(&command);
        Ok(CheckedCommand {
            changes_users: matches!(command, Command::Admin(_)),
            lacks_id: command.lacks_id(),
            key_maker: KeyMaker::of(&command),
            encoded,
            once: None,
            author: None,
            sender: Sender::default(),
            effort,
            only_reads,
            cluster_version,
        })
    }

    /// Checks and encodes a command.
    ///
    /// # Errors
    /// Same as [`CheckedCommand::from_client`].
    pub fn new(command: &Command<'_>, limits: &Limits) -> Result<CheckedCommand, Failure> {
        check(command, limits)?;
        let checked = CheckedCommand::trusted(command);
        limits.check_request(&checked.encoded)?;
        Ok(checked)
    }

    /// Encodes a command that needs no further check.
    fn trusted(command: &Command<'_>) -> CheckedCommand {
        let encoded = encode(command);
        CheckedCommand {
            cluster_version: command.cluster_version(),
            encoded,
            once: None,
            author: None,
            sender: Sender::default(),
            effort: Effort::of(command),
            only_reads: only_reads(command),
            changes_users: matches!(command, Command::Admin(_)),
            lacks_id: command.lacks_id(),
            key_maker: KeyMaker::of(command),
        }
    }

    /// Creates the leader's [`Command::WallTime`].
    #[must_use]
    pub fn wall_time(wall_us: u64) -> CheckedCommand {
        CheckedCommand::trusted(&Command::WallTime { wall_us })
    }

    /// Creates the leader's [`Command::Authors`].
    #[must_use]
    pub fn authors(names: Vec<String>, entries: Vec<Option<usize>>) -> CheckedCommand {
        CheckedCommand::trusted(&Command::Authors { names, entries })
    }

    /// The lowest cluster version in which the command can be proposed.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version
    }

    /// Creates the leader's [`Command::Tick`].
    #[must_use]
    pub fn tick() -> CheckedCommand {
        CheckedCommand::trusted(&Command::Tick)
    }

    /// Creates a [`Command::KeepHistoryFrom`].
    #[must_use]
    pub fn keep_history_from(oldest: Revision) -> CheckedCommand {
        CheckedCommand::trusted(&Command::KeepHistoryFrom { oldest })
    }

    /// Creates a [`Command::Admin`]. The state machine checks its arguments.
    #[must_use]
    pub fn auth(command: AdminCommand) -> CheckedCommand {
        CheckedCommand::trusted(&Command::Admin(Box::new(command)))
    }

    /// Puts a guard before the command, instead of the one that it has.
    pub fn set_guard(&mut self, guard: &Guard) {
        self.encoded = crate::with_guard(&self.encoded, guard);
    }

    /// Returns whether a guard precedes the command.
    #[must_use]
    pub fn has_guard(&self) -> bool {
        is_guarded(&self.encoded)
    }

    /// Returns whether this is a [`Command::Admin`].
    #[must_use]
    pub fn changes_users(&self) -> bool {
        self.changes_users
    }

    /// Creates the leader's [`Command::Scrub`].
    #[must_use]
    pub fn scrub(from: &[u8], max_keys: u32, max_bytes: u32) -> CheckedCommand {
        let command = Command::Scrub {
            from,
            max_keys,
            max_bytes,
        };
        CheckedCommand::trusted(&command)
    }

    /// Returns whether the command needs disk space rather than freeing it. Such commands are refused when
    /// the disk is nearly full.
    #[must_use]
    pub fn grows_the_store(&self) -> bool {
        decode_command(&self.encoded).is_ok_and(|command| grows(&command))
    }

    /// Returns whether this is a transaction that cannot write anything. A failure of such a command never
    /// leaves the outcome unknown.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.only_reads
    }

    /// Attaches the session and sequence number that make a retry apply only once.
    #[must_use]
    pub fn within(mut self, once: Once) -> CheckedCommand {
        self.once = Some(once);
        self
    }

    /// Session and sequence number of this write; `None`: the command belongs to no session.
    #[must_use]
    pub fn once(&self) -> Option<Once> {
        self.once
    }

    /// Replaces the author, which is not part of the encoding.
    pub fn set_author(&mut self, author: Option<Author>) {
        self.author = author;
    }

    /// The client that sent the command; `None`: it has no name.
    #[must_use]
    pub fn author(&self) -> Option<&Author> {
        self.author.as_ref()
    }

    /// Replaces the sender, which is not part of the encoding.
    #[inline]
    pub fn set_sender(&mut self, sender: Sender) {
        self.sender = sender;
    }

    /// The client whose share the command counts towards.
    #[inline]
    #[must_use]
    pub fn sender(&self) -> Sender {
        self.sender
    }

    /// The work of the command.
    #[inline]
    #[must_use]
    pub fn effort(&self) -> Effort {
        self.effort
    }

    /// The encoding that is written to the log.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }
}

fn encode(command: &Command<'_>) -> Bytes {
    let raw_bytes = match command {
        Command::Put { key, value, .. } => key.len() + value.len(),
        Command::Delete { key, .. } => key.len(),
        Command::Scrub { from, .. } => from.len(),
        Command::Once {
            idempotency_key,
            command,
        } => idempotency_key.len() + command.len(),
        _ => 0,
    };
    let mut out = BytesMut::with_capacity(raw_bytes + COMMAND_OVERHEAD_BYTES);
    append(&mut out, command);
    out.freeze()
}

fn only_reads(command: &Command<'_>) -> bool {
    matches!(command, Command::Txn(txn) | Command::EtcdTxn(txn) if txn.only_reads())
}

fn grows(command: &Command<'_>) -> bool {
    match command {
        Command::Put { .. } | Command::GrantLease { .. } => true,
        Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. } => txn.has_puts(),
        Command::Admin(change) => change.grows(),
        Command::Replay(step) => matches!(step, Replay::Changes { .. } | Replay::Part { .. }),
        // A delete can need a session or an idempotency key. Sessions are few, and the leader drops stored answers
        // that exceed their share of the disk (R130).
        Command::Once { command, .. } => decode_command(command).is_ok_and(|command| grows(&command)),
        Command::OpenSession { .. }
        | Command::OpenSessionAs { .. }
        | Command::Delete { .. }
        | Command::Tick
        | Command::WallTime { .. }
        | Command::Authors { .. }
        | Command::KeepHistoryFrom { .. }
        | Command::Compact { .. }
        | Command::RenewLeases { .. }
        | Command::RevokeLease { .. }
        | Command::RenewSession { .. }
        | Command::CloseSession { .. }
        | Command::Scrub { .. } => false,
    }
}

/// Checks the arguments of a command received from a client.
fn check(command: &Command<'_>, limits: &Limits) -> Result<(), Failure> {
    let refused = |message: &str| Err(Failure::new(ErrorCode::BadRequest, message));
    match command {
        Command::Put {
            key, value, ttl_ms, ..
        } => {
            limits.check_key(key)?;
            limits.check_value(value)?;
            ttl_ms.map_or(Ok(()), check_ttl)
        }
        Command::Delete { key, .. } => limits.check_key(key),
        Command::WallTime { .. } | Command::Authors { .. } => {
            refused("only the leader can record times and authors")
        }
        Command::Admin(_) => refused("users cannot be changed in a session or under an idempotency key"),
        Command::Replay(step) => step.check(limits),
        Command::Tick => refused("only the leader can advance log time"),
        Command::KeepHistoryFrom { .. } => {
            refused("history cannot be trimmed in a session or under an idempotency key")
        }
        Command::Scrub { .. } => refused("only the leader can compare replicas"),
        Command::Import { floor, .. } if *floor > MAX_REPLAYED_REVISION => {
            refused("an import cannot raise the revision above 2^52")
        }
        Command::Txn(txn) | Command::Import { txn, .. } => txn.check(limits),
        Command::EtcdTxn(txn) => txn.check_etcd(limits),
        Command::Once {
            idempotency_key,
            command,
        } => check_once(idempotency_key, command, limits),
        Command::GrantLease {
            id: Some(LeaseId(0)), ..
        } => refused("a lease id cannot be 0; omit it to let the server choose one"),
        Command::OpenSessionAs { session, .. } if !SessionId::CHOSEN.contains(&session.0) => {
            refused("a session id must be between 2^61 and 2^62 - 1; omit it to let the server choose one")
        }
        Command::GrantLease { ttl_ms, .. }
        | Command::OpenSession { ttl_ms }
        | Command::OpenSessionAs { ttl_ms, .. } => check_ttl(*ttl_ms),
        Command::RenewLeases { ids } if ids.len() > MAX_TXN_KEYS => Err(Failure::new(
            ErrorCode::TooLarge,
            format!(
                "the request renews {} leases, the limit is {MAX_TXN_KEYS}",
                ids.len()
            ),
        )),
        Command::Compact { .. }
        | Command::RenewLeases { .. }
        | Command::RevokeLease { .. }
        | Command::RenewSession { .. }
        | Command::CloseSession { .. } => Ok(()),
    }
}

/// Checks the time to live of a key, lease or session.
pub(crate) fn check_ttl(ttl_ms: u64) -> Result<(), Failure> {
    let message = match ttl_ms {
        0 => "the time to live is 0; it must be at least one millisecond",
        1..=MAX_TTL_MS => return Ok(()),
        _ => "the time to live is more than 100 years; omit it for a key that must not expire",
    };
    Err(Failure::new(ErrorCode::BadRequest, message))
}

fn check_once(idempotency_key: &[u8], command: &[u8], limits: &Limits) -> Result<(), Failure> {
    let refused = |message: String| Err(Failure::new(ErrorCode::BadRequest, message));
    let max = match Owner::of_idempotency_key(idempotency_key) {
        Some(_) => MAX_IDEMPOTENCY_KEY_BYTES + OWNED_KEY_BYTES,
        None => MAX_IDEMPOTENCY_KEY_BYTES,
    };
    if !(1..=max).contains(&idempotency_key.len()) {
        return refused(format!(
            "the idempotency key has {} bytes; it must have 1 to {MAX_IDEMPOTENCY_KEY_BYTES}",
            idempotency_key.len()
        ));
    }
    let (terms, after_terms) = key_terms::split(command);
    terms.unwrap_or_default().check()?;
    // The command must also be valid without its drawn id, because retries are compared in that form.
    if let (Some(_), plain) = new_ids::split(after_terms)
        && let Ok(plain) = decode_command(plain)
    {
        check(&plain, limits)?;
    }
    match decode_command(command) {
        Ok(_) if is_guarded(command) => refused("a guard must precede the idempotency key".to_owned()),
        Ok(Command::Once { .. }) => {
            refused("a command can be sent under only one idempotency key".to_owned())
        }
        Ok(command) => check(&command, limits),
        Err(error) => refused(format!("the command is not valid: {error}")),
    }
}

/// Reason why bytes are not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommandError {
    /// The decoder failed.
    #[error("decoding failed ({0})")]
    Malformed(#[from] postcard::Error),
    /// The command is followed by more bytes.
    #[error("{count} unexpected bytes follow it")]
    TrailingBytes {
        /// Number of extra bytes.
        count: usize,
    },
}

/// Decodes a command from the log, where it was checked before it was proposed. The result borrows from
/// `encoded`. A [`Guard`] and the terms of an idempotency key are skipped, and an id that a node has drawn becomes
/// part of the command.
///
/// # Errors
/// If the bytes are not exactly one command of this version.
pub fn decode_command(encoded: &[u8]) -> Result<Command<'_>, CommandError> {
    let (drawn, encoded) = new_ids::split(key_terms::split(split_guard(encoded)?.1).1);
    let (command, rest): (Command<'_>, _) = postcard::take_from_bytes(encoded)?;
    match (rest.len(), drawn) {
        (0, None) => Ok(command),
        (0, Some(id)) => command.with_id(id),
        (count, _) => Err(CommandError::TrailingBytes { count }),
    }
}

#[cfg(test)]
mod tests;
