//! Checks that depend on the stored state of a lease. The lease is read first, and the answer decides the next
//! step.
//!
//! A client's lease can hold keys beyond its permissions: an administrator has attached them, or the permissions
//! were reduced. The read is not atomic with the write, and lists up to 4 MiB of keys. That suffices to prevent
//! accidents; the owner could always let the lease expire.

use std::ops::ControlFlow;
use std::sync::Arc;

use raftkv_protocol::{Answer, Command, Failure, Keys, LeaseId, LeaseQuery, Limits, Request, Response};

use super::{Grants, Right, decoded};

/// A request that its client may send.
#[derive(Debug)]
pub(crate) struct Admitted {
    /// The first request to the node.
    pub(crate) request: Request,
    /// Receiver of its answer; `None`: the client.
    pub(crate) check: Option<Box<LeaseCheck>>,
}

/// The step after the read of a lease.
#[derive(Debug)]
pub(crate) struct LeaseCheck {
    grants: Arc<Grants>,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    /// The client gets the state, without the keys that it may not see.
    Show,
    /// The request runs if the client may delete the keys.
    Revoke(Request),
    /// `named` runs if its random id is free. Otherwise `unnamed` gets another one.
    Grant {
        named: Request,
        unnamed: Request,
        limits: Limits,
    },
}

impl From<Request> for Admitted {
    fn from(request: Request) -> Admitted {
        Admitted { request, check: None }
    }
}

impl Admitted {
    /// Checks a request like [`Grants::admit`], and adds the check of its lease. Without `grants` the client may
    /// do everything.
    pub(crate) fn new(
        grants: Option<&Arc<Grants>>,
        request: Request,
        limits: &Limits,
    ) -> Result<Admitted, Failure> {
        let grants = match grants {
            None => return Ok(request.into()),
            Some(grants) if grants.is_administrator() => return Ok(grants.admit(request, limits)?.into()),
            Some(grants) => grants,
        };
        let admitted = grants.admit(request.clone(), limits)?;
        let (id, purpose) = match (&request, &admitted) {
            (Request::Lease(LeaseQuery::One(id)), _) => (*id, Purpose::Show),
            (Request::Write(asked), Request::Write(command)) => match decoded(command.encoded())? {
                Command::GrantLease { id: Some(id), .. } if asked.encoded() != command.encoded() => {
                    let (named, unnamed, limits) = (admitted, request, *limits);
                    (
                        id,
                        Purpose::Grant {
                            named,
                            unnamed,
                            limits,
                        },
                    )
                }
                command => match revoked_lease(&command) {
                    Some(id) => (id, Purpose::Revoke(admitted)),
                    None => return Ok(admitted.into()),
                },
            },
            _ => return Ok(admitted.into()),
        };
        let grants = Arc::clone(grants);
        Ok(Admitted {
            request: Request::Lease(LeaseQuery::One(id)),
            check: Some(Box::new(LeaseCheck { grants, purpose })),
        })
    }

    /// The request whose answer the client gets if all checks pass.
    pub(crate) fn last_request(&self) -> &Request {
        match self.check.as_ref().map(|check| &check.purpose) {
            Some(Purpose::Revoke(request) | Purpose::Grant { named: request, .. }) => request,
            Some(Purpose::Show) | None => &self.request,
        }
    }
}

impl LeaseCheck {
    /// Takes the state of the lease. Returns the next request, or the response for the client.
    pub(crate) fn next(self, mut response: Response) -> ControlFlow<Response, Admitted> {
        let Ok(Answer::Lease(state)) = &mut response.outcome else {
            return ControlFlow::Break(response);
        };
        let grants = &self.grants;
        let may_delete = |key: &[u8]| grants.check(Right::Write, &Keys::One(key)).is_ok();
        let next = match (self.purpose, state) {
            (Purpose::Show, state) => {
                if let Some(state) = state {
                    state
                        .keys
                        .retain(|key| grants.check_look(&Keys::One(key)).is_ok());
                }
                return ControlFlow::Break(response);
            }
            // The refusal must not name the key.
            (Purpose::Revoke(_), Some(state)) if !state.keys.iter().all(|key| may_delete(key)) => {
                Err(grants.refusal("delete all keys of this lease"))
            }
            (Purpose::Revoke(request), _) | (Purpose::Grant { named: request, .. }, None) => {
                Ok(request.into())
            }
            (Purpose::Grant { unnamed, limits, .. }, Some(_)) => {
                Admitted::new(Some(grants), unnamed, &limits)
            }
        };
        match next {
            Ok(next) => ControlFlow::Continue(next),
            Err(failure) => ControlFlow::Break(Response {
                header: response.header,
                outcome: Err(failure),
            }),
        }
    }
}

fn revoked_lease(command: &Command<'_>) -> Option<LeaseId> {
    match command {
        Command::RevokeLease { id } => Some(*id),
        Command::Once { command, .. } => revoked_lease(&decoded(command).ok()?),
        _ => None,
    }
}
