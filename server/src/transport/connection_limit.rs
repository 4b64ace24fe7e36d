//! The connection limit of a port, which clients share by the rule of [`raftkv_store::shares`].
//!
//! A client is known only after its handshake or first request. So a connection above the limit begins in one of
//! [`RESERVED`] further slots, and [claims](Place::claim) a regular one when its client is known. The connection
//! that is closed for it is:
//! 1. one without a login, if the new one has a login; the reverse never happens,
//! 2. one of the largest share, if that exceeds what the new client would hold,
//! 3. an idle one of a share that is at least as large as that of the new client, unless its client would connect again at once.
//!
//! If there is none, the client is refused. Other nodes, administrators, and clients that may still log in are
//! served in the reserve instead, and so is a user while a connection without a login has a regular slot. The clients
//! of the reserve give way to newer connections, so no client can keep it filled.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use raftkv_store::client::{Client, ClientKey};
use raftkv_store::shares::Shares;
use tokio::task::AbortHandle;

use super::{FileBudget, FilePermit};
use crate::access::{Caller, Login};
use crate::sync::{Mutex, MutexGuard};

/// Number of slots of each port beyond its limit.
pub(crate) const RESERVED: usize = 64;

/// Time that a new connection has to identify its client: some round trips on a slow network.
pub(crate) const SPARED: Duration = Duration::from_millis(250);

/// Shortest interval between two warnings that the limit is reached.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// What a listener knows about the use of a connection.
pub(crate) trait Usage: Debug + Send + Sync {
    /// `None`: the connection is in use, or probably about to be used.
    fn idle_time(&self, now: Instant) -> Option<Duration>;

    /// Does its client connect again at once? It would displace the next one of an equal share, without end.
    fn returns_at_once(&self) -> bool {
        false
    }

    /// Asks the connection to tell its client, and to end soon. Returns false if its protocol cannot do that.
    fn ask_to_leave(&self) -> bool {
        false
    }

    /// Has the connection been idle for so long that it is closed also below the limit?
    fn is_overdue(&self, _now: Instant) -> bool {
        false
    }
}

/// The connections of a port. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Name of the port in the log.
    port: &'static str,
    max: usize,
    /// The open files that the connections of all ports share.
    files: FileBudget,
    /// Locked when a connection begins, ends or changes its client.
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    regular: Pool,
    reserve: Pool,
    last: u64,
    warned_at: Option<Instant>,
}

/// Connections by their number, which grows with time.
#[derive(Debug, Default)]
struct Pool {
    entries: BTreeMap<u64, Entry>,
    anonymous: Shares<ClientKey>,
    named: Shares<ClientKey>,
    by_owner: BTreeSet<(ClientKey, u64)>,
    /// The entries that have a [`Usage`].
    may_idle: BTreeSet<u64>,
}

#[derive(Debug)]
struct Entry {
    /// `None`: another node, which never gives way.
    owner: Option<ClientKey>,
    began: Instant,
    usage: Option<Arc<dyn Usage>>,
    task: Option<AbortHandle>,
    /// `None` in the reserve.
    file: Option<FilePermit>,
    /// Time of the last failed claim without a login, and with one. A search can visit all connections, so each
    /// request must not repeat it.
    refused_at: [Option<Instant>; 2],
}

/// The result of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Regular,
    /// The client is served in the reserve.
    Reserve,
    Refused,
}

/// A connection in the table of its port, until this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    place: Place,
    /// Another connection was closed for it. The listener should yield, so that its file is closed before the next
    /// accept, and a burst does not replace connections that have not been read yet.
    pub(crate) replaces: bool,
}

/// A reference to a [`Slot`], which does not keep it.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    limit: ConnectionLimit,
    number: u64,
}

impl ConnectionLimit {
    pub(crate) fn new(port: &'static str, max: usize, files: FileBudget) -> ConnectionLimit {
        ConnectionLimit(Arc::new(Shared {
            port,
            max,
            files,
            table: Mutex::default(),
        }))
    }

    /// Admits a new connection, which counts for its address at first. `None`: other nodes fill the reserve.
    pub(crate) fn take(&self, from: Option<IpAddr>, usage: Arc<dyn Usage>, now: Instant) -> Option<Slot> {
        let (table, owner) = (&mut *self.table(), Client::new(None, from).key());
        let mut file = self.free_file(table);
        let replaces = file.is_none() && table.reserve.entries.len() >= RESERVED;
        if file.is_none() {
            self.warn(table, now);
        }
        if replaces {
            file = table.regular.make_room(&owner, now);
            if file.is_none() {
                let victim = table.reserve.victim_in_reserve(&owner)?;
                table.reserve.close(victim);
            }
        }
        table.last += 1;
        let entry = Entry {
            owner: Some(owner),
            began: now,
            usage: Some(usage),
            task: None,
            file,
            refused_at: [None; 2],
        };
        let (limit, number) = (self.clone(), table.last);
        table.insert(number, entry);
        Some(Slot {
            place: Place { limit, number },
            replaces,
        })
    }

    /// Closes the connections whose time-out has passed.
    pub(crate) fn end_overdue(&self, now: Instant) {
        let table = &mut *self.table();
        for pool in [&mut table.regular, &mut table.reserve] {
            let is_overdue = |entry: &Entry| entry.usage.as_ref().is_some_and(|usage| usage.is_overdue(now));
            let overdue = pool.entries.iter().filter(|(_, entry)| is_overdue(entry));
            let overdue: Vec<_> = overdue.map(|(number, _)| *number).collect();
            for number in overdue {
                pool.close(number);
            }
        }
    }

    fn free_file(&self, table: &Table) -> Option<FilePermit> {
        (table.regular.entries.len() < self.0.max).then(|| self.0.files.take())?
    }

    fn warn(&self, table: &mut Table, now: Instant) {
        let is_due = |at| now.saturating_duration_since(at) >= WARN_INTERVAL;
        if table.warned_at.is_none_or(is_due)
            && let Some((client, connections)) = table.regular.largest()
        {
            tracing::warn!(
                port = self.0.port,
                %client,
                connections,
                "connection limit reached: this client has the most, and gives way to others"
            );
            table.warned_at = Some(now);
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    pub(crate) fn place(&self) -> &Place {
        &self.place
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.place.limit.table().remove(self.place.number);
    }
}

impl Place {
    /// Registers the task that serves the connection. Aborting it closes the connection.
    pub(crate) fn served_by(&self, task: AbortHandle) {
        let table = &mut *self.limit.table();
        let regular = table.regular.entries.get_mut(&self.number);
        match regular.or_else(|| table.reserve.entries.get_mut(&self.number)) {
            Some(entry) => entry.task = Some(task),
            // It has given way already.
            None => task.abort(),
        }
    }

    /// Charges the connection to its client, and moves it out of the reserve if the rule allows that. Without a
    /// `login` the client is anonymous.
    pub(crate) fn claim(&self, caller: &Caller, login: Option<&Login>) -> Claim {
        let client = login.map_or_else(|| Client::new(None, caller.address), Login::client);
        match self.claim_for(client.share(), Instant::now()) {
            Claim::Refused if client.is_administrator || (client.user.is_none() && caller.has_tokens()) => {
                Claim::Reserve
            }
            claim => claim,
        }
    }

    fn claim_for(&self, owner: ClientKey, now: Instant) -> Claim {
        let has_login = is_named(&owner);
        if self.charge(owner, now) {
            Claim::Regular
        } else if has_login && self.limit.table().regular.anonymous.largest().is_some() {
            // New connections without a login are spared, and a flood of them always has new ones.
            Claim::Reserve
        } else {
            Claim::Refused
        }
    }

    /// Sets the owner of the connection. Returns whether it has a regular slot now.
    pub(crate) fn charge(&self, owner: ClientKey, now: Instant) -> bool {
        let table = &mut *self.limit.table();
        let Some(mut entry) = table.remove(self.number) else {
            return false;
        };
        if entry.file.is_none() {
            entry.file = self.limit.free_file(table);
        }
        let refused_at = &mut entry.refused_at[usize::from(is_named(&owner))];
        if entry.file.is_none() && refused_at.is_none_or(|at| now.saturating_duration_since(at) >= SPARED) {
            entry.file = table.regular.make_room(&owner, now);
            *refused_at = Some(now);
        }
        let is_regular = entry.file.is_some();
        entry.owner = Some(owner);
        table.insert(self.number, entry);
        is_regular
    }

    /// The connection never counts as idle from now on.
    pub(crate) fn stay_in_use(&self) {
        self.change(|entry| entry.usage = None);
    }

    /// The connection is that of another node, and never gives way. It leaves the regular slots to clients, unless half of the
    /// reserve is in use.
    pub(crate) fn belong_to_node(&self) {
        let has_room = self.limit.table().reserve.entries.len() < RESERVED / 2;
        self.change(|entry| {
            (entry.owner, entry.usage) = (None, None);
            entry.file.take_if(|_| has_room);
        });
    }

    fn change(&self, change: impl FnOnce(&mut Entry)) {
        let mut table = self.limit.table();
        if let Some(mut entry) = table.remove(self.number) {
            change(&mut entry);
            table.insert(self.number, entry);
        }
    }
}

impl Table {
    fn insert(&mut self, number: u64, entry: Entry) {
        match entry.file {
            Some(_) => self.regular.insert(number, entry),
            None => self.reserve.insert(number, entry),
        }
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        self.regular
            .remove(number)
            .or_else(|| self.reserve.remove(number))
    }
}

fn is_named(owner: &ClientKey) -> bool {
    !matches!(owner, ClientKey::Address(_) | ClientKey::Unknown)
}

impl Pool {
    fn insert(&mut self, number: u64, entry: Entry) {
        if let Some(owner) = &entry.owner {
            self.shares_mut(owner).add(owner, 1);
            self.by_owner.insert((owner.clone(), number));
        }
        if entry.usage.is_some() {
            self.may_idle.insert(number);
        }
        self.entries.insert(number, entry);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        if let Some(owner) = &entry.owner {
            self.shares_mut(owner).remove(owner, 1);
            self.by_owner.remove(&(owner.clone(), number));
        }
        self.may_idle.remove(&number);
        Some(entry)
    }

    /// Closes a connection, and returns its file.
    fn close(&mut self, number: u64) -> Option<FilePermit> {
        let entry = self.remove(number)?;
        let leaves = entry.usage.is_some_and(|usage| usage.ask_to_leave());
        if let Some(task) = entry.task.filter(|_| !leaves) {
            task.abort();
        }
        entry.file
    }

    fn shares(&self, owner: &ClientKey) -> &Shares<ClientKey> {
        if is_named(owner) {
            &self.named
        } else {
            &self.anonymous
        }
    }

    fn shares_mut(&mut self, owner: &ClientKey) -> &mut Shares<ClientKey> {
        if is_named(owner) {
            &mut self.named
        } else {
            &mut self.anonymous
        }
    }

    fn share(&self, owner: &ClientKey) -> u64 {
        self.shares(owner).of(owner)
    }

    fn largest(&self) -> Option<(&ClientKey, u64)> {
        let both = self.named.largest().into_iter().chain(self.anonymous.largest());
        both.max_by_key(|(_, held)| *held)
    }

    fn oldest_of(&self, owner: &ClientKey) -> Option<u64> {
        let mut own = self
            .by_owner
            .range((owner.clone(), 0)..=(owner.clone(), u64::MAX));
        own.next().map(|(_, number)| *number)
    }

    /// Closes a regular connection for one of `new_node`, by the rule of this module.
    fn make_room(&mut self, new_node: &ClientKey, now: Instant) -> Option<FilePermit> {
        // The only connection of an address may be about to log in.
        let is_old = |number| now.saturating_duration_since(self.entries[&number].began) >= SPARED;
        let has_had_time =
            |(owner, held): &(&ClientKey, u64)| *held > 1 || self.oldest_of(owner).is_some_and(is_old);
        let without_login = is_named(new_node).then(|| self.anonymous.largest()).flatten();
        let larger = without_login.filter(has_had_time).map(|(owner, _)| owner);
        let larger = larger.or_else(|| self.shares(new_node).gives_way_to(new_node, 1));
        let own = self.share(new_node);
        let may_lose = |owner: &ClientKey, usage: &dyn Usage| match larger {
            Some(larger) => owner == larger,
            None if usage.returns_at_once() => false,
            None => (is_named(new_node) || !is_named(owner)) && self.share(owner) >= own,
        };
        // A search costs less than an ordered list, which each request would have to update.
        let idle = self.may_idle.iter().filter_map(|number| {
            let entry = &self.entries[number];
            let usage = entry.usage.as_deref()?;
            let time = usage.idle_time(now)?;
            may_lose(entry.owner.as_ref()?, usage).then_some((time, *number))
        });
        let idlest = idle.max().map(|(_, number)| number);
        let victim = idlest.or_else(|| self.oldest_of(larger?))?;
        self.close(victim)
    }

    /// The connection of the reserve that gives way to a new one: the oldest of a larger share, or else of an equal
    /// one. A new connection is never refused instead, because it may be that of an administrator.
    fn victim_in_reserve(&self, new_node: &ClientKey) -> Option<u64> {
        let (own, (largest, held)) = (self.share(new_node), self.largest()?);
        if held > own + 1 {
            return self.oldest_of(largest);
        }
        let equal = self.by_owner.iter().filter(|(owner, _)| self.share(owner) >= own);
        let first = equal.map(|(owner, number)| (is_named(owner), *number)).min();
        first.map(|(_, number)| number)
    }
}

#[cfg(test)]
mod tests;
