//! Charges a connection to the client of its requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::{HeaderMap, HeaderValue};

use crate::access::{Caller, Login};
use crate::config::Proxies;
use crate::transport::{Claim, Place};

/// The slot of a connection, and what is known about its client. The flags only save repeated claims.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) place: Place,
    /// Set if the connection comes from a trusted proxy.
    proxies: Option<Arc<Proxies>>,
    is_regular: AtomicBool,
    is_named: AtomicBool,
}

impl Seat {
    pub(super) fn new(place: Place, proxies: Option<Arc<Proxies>>) -> Seat {
        Seat {
            place,
            proxies,
            is_regular: AtomicBool::new(false),
            is_named: AtomicBool::new(false),
        }
    }

    /// The client for which a trusted proxy sends this request.
    pub(super) fn forwarded(&self, proxy: &Caller, fields: &HeaderMap) -> Option<Caller> {
        let proxies = self.proxies.as_ref()?;
        let lines = fields
            .get_all("x-forwarded-for")
            .iter()
            .map(HeaderValue::as_bytes);
        Some(Caller {
            address: Some(proxies.client(proxy.address?, lines)),
            ..proxy.clone()
        })
    }

    /// Returns whether a request changes nothing. A connection stays with its first user, because gRPC clients
    /// send some calls without their token. That of a proxy counts for the client of its latest request.
    pub(super) fn is_settled(&self, has_secret: impl FnOnce() -> bool) -> bool {
        self.proxies.is_none()
            && self.is_regular.load(Ordering::Relaxed)
            && (self.is_named.load(Ordering::Relaxed) || !has_secret())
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
