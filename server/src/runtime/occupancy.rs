//! The limits of pending requests, in number and in bytes, by the rule of [`Shares`].
//!
//! Shares are counted only above half of a limit, so they cost nothing without a flood. A client that fills a limit
//! still holds more than the reserve then.

use std::collections::BTreeMap;

use raftkv_protocol::{ErrorCode, Failure, Lane, Request, Sender};
use raftkv_replica::Token;
use raftkv_store::client::Client;
use raftkv_store::shares::{Shares, admits};

use super::pending::Pending;

/// The owner of a share.
type Owner = (Sender, Lane);

/// The shares of the pending requests.
#[derive(Debug)]
pub(super) struct Occupancy {
    max_requests: u64,
    max_bytes: u64,
    requests: Shares<Owner>,
    bytes: Shares<Owner>,
    counted: BTreeMap<Token, (Owner, u64)>,
}

impl Occupancy {
    pub(super) fn new(max_requests: usize, max_bytes: usize) -> Occupancy {
        Occupancy {
            max_requests: max_requests as u64,
            max_bytes: max_bytes as u64,
            requests: Shares::default(),
            bytes: Shares::default(),
            counted: BTreeMap::new(),
        }
    }

    /// Decides about a request of this size. Returns the share that it counts towards, if any.
    pub(super) fn admit(
        &self,
        pending: &Pending,
        client: &Client,
        request: &Request,
        size_bytes: usize,
    ) -> Result<Option<Owner>, Failure> {
        let (requests, bytes, size) = (
            pending.count() as u64,
            pending.size_bytes() as u64,
            size_bytes as u64,
        );
        if requests < self.max_requests / 2 && bytes + size <= self.max_bytes / 2 {
            return Ok(None);
        }
        let owner = match request {
            // Probes do not wait.
            Request::Status | Request::NodeInfo => return Ok(None),
            Request::Write(command) => (command.sender(), command.effort().lane),
            Request::Member(_)
            | Request::MemberTable(_)
            | Request::RaiseClusterVersion
            | Request::Lease(_) => (client.sender(), Lane::Control),
            _ => (client.sender(), Lane::Data),
        };
        let cause = if !admits(requests, || self.requests.of(&owner), 1, self.max_requests) {
            format!("{requests} requests are already pending on this node")
        } else if !admits(bytes, || self.bytes.of(&owner), size, self.max_bytes) {
            "the requests that wait at this node use all memory allowed for them".to_owned()
        } else {
            return Ok(Some(owner));
        };
        let message = format!("{cause}; the request was not processed, try again later");
        Err(Failure::new(ErrorCode::Overloaded, message))
    }

    pub(super) fn add(&mut self, token: Token, owner: Owner, size_bytes: usize) {
        self.requests.add(&owner, 1);
        self.bytes.add(&owner, size_bytes as u64);
        self.counted.insert(token, (owner, size_bytes as u64));
    }

    /// Notes the answer to a request.
    pub(super) fn remove(&mut self, token: Token) {
        if !self.counted.is_empty()
            && let Some((owner, size)) = self.counted.remove(&token)
        {
            self.requests.remove(&owner, 1);
            self.bytes.remove(&owner, size);
        }
    }
}
