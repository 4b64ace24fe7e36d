//! Random ids for new leases and sessions.
//!
//! The operating system supplies the bits, so an id neither repeats one of another cluster nor follows from the ids
//! that a client has seen.

use raftkv_protocol::{CheckedCommand, ErrorCode, Failure, Owner, Request};

use super::Admitted;
use crate::access::manage::no_randomness;

/// Gives the lease or session of a command a random id.
pub(super) fn draw(command: &mut CheckedCommand, owner: Option<Owner>) -> Result<(), Failure> {
    command.draw_id(owner, getrandom::u64().map_err(no_randomness)?);
    Ok(())
}

/// Refuses a drawn id that a client has made, because the command after it would escape the check of permissions.
/// Likewise for the owner of an idempotency key.
pub(super) fn refuse_drawn_id(request: &Request) -> Result<(), Failure> {
    match request {
        Request::Write(command) if command.has_drawn_id() => Err(Failure::new(
            ErrorCode::BadRequest,
            "only a node can put a drawn id before a command",
        )),
        Request::Write(command) if command.key_terms().owner.is_some() => Err(Failure::new(
            ErrorCode::BadRequest,
            "only a node can name the owner of an idempotency key",
        )),
        _ => Ok(()),
    }
}

impl Admitted {
    /// Admits a request that needs no check: its client may do everything, or another node has checked it. A lagging
    /// node of 0.8 drops a drawn id, and the owner of an idempotency key.
    pub(crate) fn unchecked(mut request: Request) -> Result<Admitted, Failure> {
        if let Request::Write(command) = &mut request {
            if command.lacks_id() {
                draw(command, None)?;
            }
            command.give_key_to_author();
        }
        Ok(request.into())
    }
}
