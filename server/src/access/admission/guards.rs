//! Guards of admitted requests, which keep outdated rules from taking effect.
//!
//! | request | its guard is checked |
//! |---|---|
//! | write | by the state machine, at its entry |
//! | read | when its answer is ready, so a linearizable one meets all acknowledged changes of users |
//! | change of members, and the like | after a read that precedes it, if this node can lag |
//! | any change without rules, at a node that requires users | after a read that precedes it |
//!
//! A node that has just started holds local reads back itself, until it knows its users.

use std::sync::Arc;

use raftkv_protocol::{
    CheckedCommand, Command, ErrorCode, Failure, Guard, Limits, Owner, Request, ScrubCommand, decode_command,
};

use super::super::Users;
use super::{Admitted, Basis, Grants, decoded_inner, granted_lease};

/// Size by which a guard can take a command beyond the limit of requests. Frames between nodes have this room.
const SPARE_BYTES: usize = 2 << 10;

/// Upper bound of the size of an encoded [`Command::KeepHistoryFrom`].
const TRIM_BYTES: usize = 11;

impl Grants {
    /// Puts the guard before a command, unless the absence of one says the same.
    pub(super) fn attach_guard(&self, command: &mut CheckedCommand, limits: &Limits) -> Result<(), Failure> {
        match &self.basis {
            Basis::Users(guard) => command.set_guard(guard),
            Basis::File(_) if self.is_administrator() => command.exempt_from_quota(),
            Basis::File(_) => {
                // The guard of a grant names the client that the lease is charged to.
                let plain = decoded_inner(command.encoded())?;
                let mut leases = plain.used_leases().into_iter().chain(granted_lease(&plain));
                if leases.any(|id| !self.owns(Owner::of_lease(id))) {
                    let (name, writes) = (self.name.as_str().into(), self.rights.writes.as_slice().into());
                    command.set_guard(&Guard::File { name, writes });
                }
            }
        }
        match command.encoded().len() <= limits.request_bytes.saturating_add(SPARE_BYTES) {
            true => Ok(()),
            false => limits.check_request(command.encoded()),
        }
    }
}

/// Refuses a guard that a client has made.
pub(super) fn refuse_guard(request: &Request) -> Result<(), Failure> {
    match request {
        Request::Write(command) if command.has_guard() => Err(Failure::new(
            ErrorCode::BadRequest,
            "only a node can put a guard before a command",
        )),
        _ => Ok(()),
    }
}

impl Admitted {
    /// Checks that the client is an administrator. Returns the guard to check before it gets its answer.
    pub(crate) fn administrator(grants: Option<&Arc<Grants>>) -> Result<Guard, Failure> {
        grants.map_or(Ok(Guard::Local), |grants| {
            grants.check_administrator().map(|()| grants.guard().clone())
        })
    }

    /// Prepares a request for the node. Afterwards `guard` is the one to check before the answer is returned.
    pub(crate) fn guarded(mut self, users: &Users) -> Admitted {
        let Some(guard) = self.guard.take() else {
            return self;
        };
        // Without users, the state machine would accept the change of any client.
        let may_be_stranger = guard == Guard::Local && users.are_required();
        let may_be_outdated = || may_be_stranger || users.may_lag();
        let (is_read, must_catch_up) = match &self.request {
            Request::Status | Request::NodeInfo => (false, false),
            Request::Member(_) | Request::RaiseClusterVersion | Request::Scrub(ScrubCommand::Start) => {
                (false, may_be_outdated())
            }
            Request::MemberTable(member_table) => (false, member_table.is_change() && may_be_outdated()),
            Request::Write(command) => (
                command.only_reads(),
                may_be_stranger || (is_unguarded_trim(command) && users.may_lag()),
            ),
            _ => (true, false),
        };
        if must_catch_up {
            return self.after_barrier(guard);
        }
        self.guard = is_read.then_some(guard);
        self
    }
}

/// The state machine cannot tell such a trim of history from one of the leader.
fn is_unguarded_trim(command: &CheckedCommand) -> bool {
    command.encoded().len() <= TRIM_BYTES
        && !command.has_guard()
        && matches!(
            decode_command(command.encoded()),
            Ok(Command::KeepHistoryFrom { .. })
        )
}
