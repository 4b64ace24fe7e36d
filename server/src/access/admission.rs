//! Checks requests against the permissions of their client. Everything that is not granted is refused.

mod guards;
mod leases;
mod new_ids;
mod unlogged;

use raftkv_node::rights::{Need, keys_of};
use raftkv_protocol::{
    Author, BACKUP_ROLE, CheckedCommand, Command, ErrorCode, Failure, Guard, HistorySubject, KeySpan, Keys,
    LeaseId, LeaseQuery, Lifetime, Limits, Op, Owner, Part, Previous, Request, SessionId, Shape, Test,
    decode_command, decode_inner, whole_prefixes,
};

use super::{Basis, Grants};
pub(crate) use leases::{Admitted, LeaseCheck, Observer};

/// Maximum number of granted prefixes that a refusal names.
const NAMED_PREFIXES: usize = 10;

/// The ends of a refusal, which say where rights come from.
const ADVICE_FOR_FILE: &str = "; permissions are set in the file of --access";
const ADVICE_FOR_USERS: &str = "; `kvctl whoami` shows the rights of a client, and `kvctl role` changes them";

/// The text of a refusal without its advice, which is meant only for the client.
pub(super) fn without_advice(message: &str) -> &str {
    let mut endings = [ADVICE_FOR_FILE, ADVICE_FOR_USERS].into_iter();
    endings
        .find_map(|advice| message.strip_suffix(advice))
        .unwrap_or(message)
}

/// Kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Right {
    Read,
    Write,
}

impl Grants {
    /// Checks a request. Returns it as the node shall execute it: new leases and sessions get random ids, which
    /// belong to a restricted client, and a write gets the name of the client as its author, and its guard.
    ///
    /// # Errors
    /// `permission_denied`, with the missing permission.
    pub fn admit(&self, request: Request, limits: &Limits) -> Result<Request, Failure> {
        new_ids::refuse_drawn_id(&request)?;
        let lacks_id = matches!(&request, Request::Write(command) if command.lacks_id());
        let mut request = self.permitted(request, limits)?;
        if let Request::Write(command) = &mut request {
            if lacks_id {
                // An id with an owner has only 32 random bits, so a lease gets one only if its quota depends on it.
                let needs_none = self.is_administrator()
                    || (self.is_user() && granted_lease(&decoded_inner(command.encoded())?).is_some());
                new_ids::draw(command, self.owner.filter(|_| !needs_none))?;
            }
            // A node has no name, so a forwarded write keeps its author.
            if let Some(author) = Author::new(&self.name) {
                command.set_author(Some(author));
                command.give_key_to_author();
            }
            self.attach_guard(command, limits)?;
        }
        Ok(request)
    }

    fn permitted(&self, request: Request, limits: &Limits) -> Result<Request, Failure> {
        if self.is_administrator() {
            return Ok(request);
        }
        match &request {
            Request::Status | Request::NodeInfo | Request::WatchControl(_) => {}
            Request::MemberTable(member_table) if !member_table.is_change() => {}
            Request::Get { key, .. } => self.check(Right::Read, &Keys::One(key))?,
            Request::Range(range) => self.check(Right::Read, &keys_of(&range.span))?,
            Request::History(history) => match &history.subject {
                HistorySubject::Key(key) => self.check(Right::Read, &Keys::One(key))?,
                HistorySubject::Diff { span, .. } | HistorySubject::Changes(span) => {
                    self.check(Right::Read, &keys_of(span))?
                }
            },
            Request::Watch(watch) => self.check(Right::Read, &keys_of(&watch.span))?,
            Request::Lease(LeaseQuery::One(id)) if self.may_use_lease(*id) => {}
            Request::Lease(_) | Request::LeaseKeys { .. } => {
                self.check(Right::Read, &keys_of(&KeySpan::all()))?
            }
            // The status of a scrub reveals the number of keys, and names some of them.
            Request::Auth(_)
            | Request::Member(_)
            | Request::MemberTable(_)
            | Request::RaiseClusterVersion
            | Request::Scrub(_) => {
                self.check_administrator()?;
            }
            Request::Backup(_) if self.rights.permits(&Need::Backup) => {}
            Request::Backup(_) if self.is_user() => {
                return Err(self.refusal(&format!("take backups without the role {BACKUP_ROLE}")));
            }
            Request::Backup(_) => self.check_administrator()?,
            Request::Write(command) => {
                if let Some(own) = self.admit_command(command, limits)? {
                    return Ok(Request::Write(own));
                }
            }
        }
        Ok(request)
    }

    pub(super) fn check_administrator(&self) -> Result<(), Failure> {
        match self.is_administrator() {
            true => Ok(()),
            false => Err(self.refusal("do what is reserved for administrators")),
        }
    }

    /// Checks a command. `None`: it can be executed unchanged.
    fn admit_command(
        &self,
        checked: &CheckedCommand,
        limits: &Limits,
    ) -> Result<Option<CheckedCommand>, Failure> {
        if let Some(once) = checked.once() {
            self.check_session(once.session)?;
        }
        let (idempotency_key, command) = match decoded(checked.encoded())? {
            Command::Once {
                idempotency_key,
                command,
            } => (idempotency_key, command),
            command => return self.check_command(&command).map(|()| None),
        };
        let inner = decoded(command)?;
        self.check_command(&inner)?;
        if checked.has_key_of_node() {
            return Ok(None);
        }
        // The drawn id replaces this one. But the store compares these bytes, also with a retry through a node of 0.8.
        let own = self.named(&inner, crc32c::crc32c(idempotency_key));
        let own = own.map(|own| CheckedCommand::new(&own, limits)).transpose()?;
        // Clients that may write have a name, and so an owner.
        let owner = self.owner.ok_or_else(|| self.refusal("write anything"))?;
        let once = Command::Once {
            idempotency_key: &owner.idempotency_key(idempotency_key),
            command: own.as_ref().map_or(command, |own| own.encoded()),
        };
        let mut own = CheckedCommand::new(&once, limits)?;
        own.set_key_terms(checked.key_terms());
        Ok(Some(match checked.once() {
            Some(once) => own.within(once),
            None => own,
        }))
    }

    /// The command with an id that belongs to the client; `None`: it creates no lease or session, or has an
    /// id already.
    fn named(&self, command: &Command<'_>, number: u32) -> Option<Command<'static>> {
        let id = self.owner?.id(number);
        match *command {
            Command::GrantLease { id: None, ttl_ms } => Some(Command::GrantLease {
                id: Some(LeaseId(id)),
                ttl_ms,
            }),
            Command::OpenSession { ttl_ms } => Some(Command::OpenSessionAs {
                session: SessionId(id),
                ttl_ms,
            }),
            _ => None,
        }
    }

    fn check_command(&self, command: &Command<'_>) -> Result<(), Failure> {
        command.try_walk(&mut |part| match part {
            Part::Key(key) => self.check(Right::Write, &Keys::One(key)),
            Part::Txn => Ok(()),
            Part::Compare(compare) => match compare.test {
                Test::Value(..) => self.check(Right::Read, &compare.keys),
                _ => self.check_look(&compare.keys),
            },
            Part::Op(op) => self.check_op(op),
            Part::NewLease(_) if self.is_user() => Ok(()),
            Part::NewLease(None) | Part::NewSession => match self.owner {
                Some(_) if !self.rights.writes.is_empty() => Ok(()),
                _ => Err(self.refusal("write anything, so it needs no lease or session")),
            },
            Part::NewLease(Some(id)) => self.check_lease(id),
            Part::Leases(ids) => ids.iter().try_for_each(|id| self.check_lease(*id)),
            Part::Session(session) => self.check_session(session),
            Part::AnyData | Part::Administration => Err(self.refusal("send this command")),
        })
    }

    fn check_op(&self, op: &Op<'_>) -> Result<(), Failure> {
        match op {
            Op::Put {
                key,
                lifetime,
                previous,
                ..
            }
            | Op::Update {
                key,
                lifetime,
                previous,
                ..
            } => {
                if let Lifetime::Lease(id) = lifetime {
                    self.check_lease(*id)?;
                }
                self.check_change(&Keys::One(key), *previous)
            }
            Op::Increment { key, .. } => self.check_change(&Keys::One(key), Previous::Wanted),
            Op::Delete { keys, previous } => self.check_change(keys, *previous),
            Op::Get {
                keys,
                shape: Shape::KeysOnly | Shape::CountOnly,
                ..
            }
            | Op::Select {
                keys,
                shape: Shape::KeysOnly | Shape::CountOnly,
                ..
            } => self.check_look(keys),
            Op::Get { keys, .. } | Op::Select { keys, .. } => self.check(Right::Read, keys),
            // The walk continues with its parts.
            Op::Txn(_) => Ok(()),
        }
    }

    fn check_change(&self, keys: &Keys<'_>, previous: Previous) -> Result<(), Failure> {
        if previous == Previous::Wanted {
            self.check(Right::Read, keys)?;
        }
        self.check(Right::Write, keys)
    }

    /// Checks access to everything about a key but its value. Write permission suffices for single keys: a
    /// failed condition on a write reveals as much.
    fn check_look(&self, keys: &Keys<'_>) -> Result<(), Failure> {
        match keys {
            Keys::One(_) if self.rights.may_write(keys) => Ok(()),
            _ => self.check(Right::Read, keys),
        }
    }

    fn check(&self, right: Right, keys: &Keys<'_>) -> Result<(), Failure> {
        // etcd checks the first key of an empty range.
        let checked = match *keys {
            Keys::Range { from, to: Some(to) } if to <= from && self.is_user() => Keys::One(from),
            keys => keys,
        };
        let (is_permitted, granted, verb) = match right {
            Right::Read => (self.rights.may_read(&checked), &self.rights.reads, "read"),
            Right::Write => (self.rights.may_write(&checked), &self.rights.writes, "write"),
        };
        if is_permitted {
            return Ok(());
        }
        let what = match keys {
            Keys::One(key) => format!("the key \"{}\"", key.escape_ascii()),
            Keys::Range { from: b"", .. } => "all keys from the first one".to_owned(),
            Keys::Range { from, .. } => {
                format!("all requested keys from \"{}\"", from.escape_ascii())
            }
        };
        // A role can also grant single keys and ranges, so a list of prefixes would mislead.
        let named = if self.is_user() { &[][..] } else { granted };
        Err(self.refusal(&format!("{verb} {what}{}", alternatives(named))))
    }

    /// Returns whether the client may renew this lease and attach keys to it. For a lease that is not its
    /// own, the state machine also checks that it may write all keys of the lease.
    pub(crate) fn may_use_lease(&self, id: LeaseId) -> bool {
        self.is_administrator() || self.is_user() || self.owns(Owner::of_lease(id)) || self.shares(id)
    }

    /// Returns whether the client is a user of the cluster.
    fn is_user(&self) -> bool {
        matches!(self.guard(), Guard::User { .. })
    }

    /// Returns whether the client is a writer in the file, and the lease belongs to no name there.
    fn shares(&self, id: LeaseId) -> bool {
        matches!(&self.basis, Basis::File(Some(shared)) if !self.rights.writes.is_empty() && shared.contains(id))
    }

    fn check_lease(&self, id: LeaseId) -> Result<(), Failure> {
        match self.may_use_lease(id) {
            true => Ok(()),
            false => Err(self.refusal("use a lease that is not its own")),
        }
    }

    /// Checks the owner of a session. If the session dates from a time when this client could do everything,
    /// the client opens a new one, as after an expiry.
    fn check_session(&self, session: SessionId) -> Result<(), Failure> {
        match self.owns(Owner::of_session(session)) {
            true => Ok(()),
            false => {
                let message = format!(
                    "{} has no session {session}: open another one",
                    self.name.escape_debug()
                );
                Err(Failure::new(ErrorCode::SessionExpired, message))
            }
        }
    }

    fn owns(&self, owner: Option<Owner>) -> bool {
        owner.is_some() && owner == self.owner
    }

    fn refusal(&self, what: &str) -> Failure {
        let name = self.name.escape_debug();
        let origin = match self.basis {
            Basis::File(_) => ADVICE_FOR_FILE,
            Basis::Users(_) => ADVICE_FOR_USERS,
        };
        let message = format!("{name} may not {what}{origin}");
        Failure::new(ErrorCode::PermissionDenied, message)
    }
}

/// The end of a refusal, with the prefixes that the client may use.
fn alternatives(granted: &[KeySpan]) -> String {
    let quoted = granted
        .iter()
        .flat_map(whole_prefixes)
        .map(|prefix| format!("\"{}\"", prefix.escape_ascii()));
    let mut named: Vec<String> = quoted.take(NAMED_PREFIXES + 1).collect();
    if let Some(more) = named.get_mut(NAMED_PREFIXES) {
        "...".clone_into(more);
    }
    match named.is_empty() {
        true => String::new(),
        false => format!(", only keys that begin with {}", named.join(", ")),
    }
}

/// The id of the lease that a command from [`decoded_inner`] grants. It is 0 if the server chooses it.
fn granted_lease(command: &Command<'_>) -> Option<LeaseId> {
    match command {
        Command::GrantLease { id, .. } => Some(id.unwrap_or(LeaseId(0))),
        _ => None,
    }
}

fn decoded(command: &[u8]) -> Result<Command<'_>, Failure> {
    decode_command(command).map_err(bad_request)
}

/// The command below an idempotency key, or the command itself if it has none.
fn decoded_inner(command: &[u8]) -> Result<Command<'_>, Failure> {
    decode_inner(command).map_err(bad_request)
}

fn bad_request(error: impl std::fmt::Display) -> Failure {
    Failure::new(ErrorCode::BadRequest, error.to_string())
}

#[cfg(test)]
mod tests;
