//! Checks that depend on the stored state of a lease. The lease is read first, and the answer decides the next
//! step.
//!
//! A client's lease can hold keys beyond its permissions: an administrator has attached them, or the permissions
//! were reduced. The read is not atomic with the write, and lists up to 4 MiB of keys. That suffices to prevent
//! accidents; the owner could always let the lease expire.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Command, ErrorCode, Failure, Guard, Keys, LeaseQuery, Limits, Owner, Request, Response,
};
use raftkv_replica::NO_LEADER_FOR_CHANGE;

use super::super::audit::Entry;
use super::super::limiter::Charge;
use super::super::users::barrier;
use super::guards::refuse_guard;
use super::new_ids::refuse_drawn_id;
use super::unlogged::UnloggedTxn;
use super::{Grants, Right, decoded, decoded_inner};

/// A request that its client may send.
#[derive(Debug)]
pub(crate) struct Admitted {
    /// The first request to the node.
    pub(crate) request: Request,
    /// Receiver of its answer; `None`: the client.
    pub(crate) check: Option<Box<LeaseCheck>>,
    /// The rules under which it was admitted; `None`: no client gets its answer, or another node has checked it.
    pub(crate) guard: Option<Guard>,
    /// See [`ReadOptions`](raftkv_replica::ReadOptions). The caller has checked their rights.
    pub(crate) further_keys: Option<Box<[Bytes]>>,
}

/// The step after the read of a lease.
#[derive(Debug)]
pub(crate) struct LeaseCheck {
    /// `None` for [`Purpose::CatchUp`] and [`Purpose::Observe`].
    grants: Option<Arc<Grants>>,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    /// The request runs if its guard holds after the read, which is only a barrier.
    CatchUp(Box<Admitted>),
    /// The request has this check, or none. The observer sees the response for the client.
    Observe(Option<Box<LeaseCheck>>, Observer),
    /// The reads take the place of `request`, whose client has no login.
    Read { txn: UnloggedTxn, request: Request },
    /// The client gets the state, without the keys that it may not see.
    Show,
    /// The request runs if the client may delete the keys.
    Revoke(Request),
    /// `named` runs if its id is free, which has only 32 random bits. Otherwise `unnamed` gets another one.
    Grant {
        named: Request,
        unnamed: Request,
        limits: Limits,
    },
}

/// A receiver of a response besides the client.
#[derive(Debug)]
pub(crate) enum Observer {
    Audit(Entry),
    Charge(Charge),
}

impl From<Request> for Admitted {
    fn from(request: Request) -> Admitted {
        Admitted {
            request,
            check: None,
            guard: None,
            further_keys: None,
        }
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
        refuse_guard(&request)?;
        let guard = Some(grants.map_or(Guard::Local, |grants| grants.guard().clone()));
        Ok(Admitted {
            guard,
            ..Admitted::with_check(grants, request, limits)?
        })
    }

    /// Makes the request wait until the node has applied all acknowledged changes of users.
    pub(super) fn after_barrier(self, guard: Guard) -> Admitted {
        let (grants, purpose) = (None, Purpose::CatchUp(Box::new(self)));
        Admitted {
            request: barrier(),
            check: Some(Box::new(LeaseCheck { grants, purpose })),
            guard: Some(guard),
            further_keys: None,
        }
    }

    /// Shows the response to an observer. Not for a watch, which has no single response.
    pub(in crate::access) fn observed_by(self, observer: Observer) -> Admitted {
        let (grants, purpose) = (None, Purpose::Observe(self.check, observer));
        let check = Some(Box::new(LeaseCheck { grants, purpose }));
        Admitted { check, ..self }
    }

    pub(in crate::access) fn is_observed(&self) -> bool {
        matches!(
            self.check.as_deref(),
            Some(LeaseCheck {
                purpose: Purpose::Observe(..),
                ..
            })
        )
    }

    fn with_check(
        grants: Option<&Arc<Grants>>,
        mut request: Request,
        limits: &Limits,
    ) -> Result<Admitted, Failure> {
        let grants = match grants {
            None => {
                refuse_drawn_id(&request)?;
                if let Request::Write(command) = &mut request {
                    command.exempt_from_quota();
                }
                return Admitted::unchecked(request);
            }
            Some(grants) if grants.is_administrator() => return Ok(grants.admit(request, limits)?.into()),
            Some(grants) => grants,
        };
        let admitted = grants.admit(request.clone(), limits)?;
        // Only a login is a right to add to the log. The check of the keys passes a command that touches none.
        if let (None, Request::Write(command)) = (grants.owner, &request) {
            let refusal = || grants.refusal("send this command, but only transactions that read public keys");
            let (txn, first) = UnloggedTxn::begin(command).ok_or_else(refusal)?;
            return Ok(Admitted::reading(grants, first, Purpose::Read { txn, request }));
        }
        let (id, purpose) = match (&request, &admitted) {
            (Request::Lease(LeaseQuery::One(id)), _) => (*id, Purpose::Show),
            (Request::Write(asked), Request::Write(command)) => match decoded_inner(command.encoded())? {
                Command::GrantLease { id: Some(id), .. }
                    if Owner::of_lease(id).is_some()
                        && matches!(decoded(asked.encoded())?, Command::GrantLease { id: None, .. }) =>
                {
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
                // The state machine checks the keys of the other leases.
                Command::RevokeLease { id } if !grants.is_user() && !grants.shares(id) => {
                    (id, Purpose::Revoke(admitted))
                }
                _ => return Ok(admitted.into()),
            },
            _ => return Ok(admitted.into()),
        };
        let grants = Some(Arc::clone(grants));
        Ok(Admitted {
            request: Request::Lease(LeaseQuery::One(id)),
            check: Some(Box::new(LeaseCheck { grants, purpose })),
            guard: None,
            further_keys: None,
        })
    }

    /// One of the reads that serve a transaction outside the log.
    fn reading(grants: &Arc<Grants>, request: Request, purpose: Purpose) -> Admitted {
        let (guard, grants) = (Some(grants.guard().clone()), Some(Arc::clone(grants)));
        Admitted {
            check: Some(Box::new(LeaseCheck { grants, purpose })),
            guard,
            ..request.into()
        }
    }

    /// The request whose answer the client gets if all checks pass.
    pub(crate) fn last_request(&self) -> &Request {
        self.check
            .as_ref()
            .and_then(|check| check.last_request())
            .unwrap_or(&self.request)
    }
}

impl LeaseCheck {
    fn last_request(&self) -> Option<&Request> {
        match &self.purpose {
            Purpose::Revoke(request)
            | Purpose::Grant { named: request, .. }
            | Purpose::Read { request, .. } => Some(request),
            Purpose::CatchUp(admitted) => Some(admitted.last_request()),
            Purpose::Observe(check, _) => check.as_ref()?.last_request(),
            Purpose::Show => None,
        }
    }

    /// Takes the state of the lease. Returns the next request, or the response for the client.
    pub(crate) fn next(mut self, mut response: Response) -> ControlFlow<Response, Admitted> {
        if let (Purpose::Read { txn, .. }, Some(grants)) = (&mut self.purpose, &self.grants) {
            let request = txn.next(response)?;
            return ControlFlow::Continue(Admitted::reading(grants, request, self.purpose));
        }
        if let Purpose::Observe(check, observer) = self.purpose {
            return observer.next(check, response);
        }
        if let Purpose::CatchUp(admitted) = self.purpose {
            let Err(failure) = &mut response.outcome else {
                return ControlFlow::Continue(*admitted);
            };
            let is_change = matches!(
                admitted.request,
                Request::Member(_) | Request::RaiseClusterVersion
            );
            // A node without a log knows nothing of a majority, and its own message says what it waits for.
            if is_change
                && response.header.cluster.is_some()
                && failure.code == ErrorCode::NoLeader
                && failure.leader.is_none()
            {
                NO_LEADER_FOR_CHANGE.clone_into(&mut failure.message);
            }
            return ControlFlow::Break(response);
        }
        let (Ok(Answer::Lease(state)), Some(grants)) = (&mut response.outcome, &self.grants) else {
            return ControlFlow::Break(response);
        };
        let may_delete = |key: &[u8]| grants.check(Right::Write, &Keys::One(key)).is_ok();
        let next = match (self.purpose, state) {
            (Purpose::CatchUp(_) | Purpose::Observe(..) | Purpose::Read { .. }, _) => {
                unreachable!("they need no state of a lease")
            }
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

impl Observer {
    fn next(self, check: Option<Box<LeaseCheck>>, response: Response) -> ControlFlow<Response, Admitted> {
        let mut response = match check {
            None => response,
            Some(check) => match check.next(response) {
                ControlFlow::Continue(next) => return ControlFlow::Continue(next.observed_by(self)),
                ControlFlow::Break(response) => response,
            },
        };
        match self {
            Observer::Audit(entry) => entry.answered(&response),
            Observer::Charge(charge) => charge.answered(&mut response),
        }
        ControlFlow::Break(response)
    }
}
