//! Charges a connection to the client of its requests.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::access::{Caller, Login};
use crate::transport::{Claim, Place};

/// The slot of a connection, and what is known about its client. The flags only save repeated claims.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) place: Place,
    is_regular: AtomicBool,
    is_named: AtomicBool,
}

impl Seat {
    pub(super) fn new(place: Place) -> Seat {
        Seat {
            place,
            is_regular: AtomicBool::new(false),
            is_named: AtomicBool::new(false),
        }
    }

    /// Returns whether a request changes nothing. A connection stays with its first user, because gRPC clients
    /// send some calls without their token.
    pub(super) fn is_settled(&self, has_secret: impl FnOnce() -> bool) -> bool {
        self.is_regular.load(Ordering::Relaxed) && (self.is_named.load(Ordering::Relaxed) || !has_secret())
    }

    /// Returns whether this client is served. Without a `login` it is anonymous.
    pub(super) fn admits(&self, caller: &Caller, login: Option<&Login>) -> bool {
        let claim = self.place.claim(caller, login);
        self.is_regular.store(claim == Claim::Regular, Ordering::Relaxed);
        self.is_named
            .store(login.and_then(Login::name).is_some(), Ordering::Relaxed);
        claim != Claim::Refused
    }
}
