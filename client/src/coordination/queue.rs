//! Queue that locks, semaphores and elections share: order of the clients, and waiting for a turn.

use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{EventFilter, KeySpan, KeyValue, LeaseId, Revision, Shape};
use tokio::time::{sleep, timeout};

use super::DEFAULT_TTL;
use super::place::{Place, RETRY_PAUSE, may_help};
use super::token::FencingToken;
use super::waiters::{Entry, Waiter, entry_of};
use crate::client::Client;
use crate::error::Error;
use crate::txn::{Operation, Transaction};
use crate::watch::WatchItem;

/// Number of hexadecimal digits after the prefix of a key.
const ID_DIGITS: usize = 16;

/// Interval at which a waiting client reads the queue although its watch is silent: the watch may be served
/// by a node that is cut off, or belong to a history that was forked since.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Number of keys that a waiting client reads beyond those that it needs, because some may be gone.
const SPARE_KEYS: usize = 16;

/// With more permits than this, reading the keys one by one would cost more than a listing.
const MAX_SINGLE_READS: usize = 1000;

/// Queue with the options for joining it.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    client: Client,
    /// Prefix of the queue's keys: `NAME/`.
    prefix: Bytes,
    permits: NonZeroUsize,
    value: Bytes,
    ttl: Duration,
}

/// Position of a key in a queue. Positions are ordered by revision, then by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entered<'a> {
    pub(super) revision: Revision,
    /// Key; it orders several keys that another program created in one transaction.
    pub(super) key: &'a Bytes,
}

impl<'a> Entered<'a> {
    fn of(kv: &'a KeyValue) -> Entered<'a> {
        Entered {
            revision: kv.record.create_revision,
            key: &kv.key,
        }
    }
}

/// Change that a waiting client must see before it reads the queue again.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Awaited {
    span: KeySpan,
    filter: EventFilter,
}

impl Queue {
    pub(super) fn new(client: &Client, name: &[u8], permits: NonZeroUsize) -> Queue {
        Queue {
            client: client.clone(),
            prefix: [name, b"/"].concat().into(),
            permits,
            value: Bytes::new(),
            ttl: DEFAULT_TTL,
        }
    }

    pub(super) fn with_ttl(self, ttl: Duration) -> Queue {
        Queue { ttl, ..self }
    }

    pub(super) fn with_value(self, value: Bytes) -> Queue {
        Queue { value, ..self }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn span(&self) -> KeySpan {
        KeySpan::prefix(&self.prefix)
    }

    /// Joins the queue and waits for a position among the holders.
    pub(super) async fn acquire(&self) -> Result<Place, Error> {
        let acquired = self.acquire_unless(std::future::pending()).await?;
        Ok(acquired.expect("the wait has no end"))
    }

    /// Joins the queue and waits until `given_up` completes. Then it leaves the queue, as far as the cluster
    /// can be reached, and returns `None`.
    pub(super) async fn acquire_unless(
        &self,
        given_up: impl Future<Output = ()>,
    ) -> Result<Option<Place>, Error> {
        tokio::pin!(given_up);
        let mut place = tokio::select! {
            place = Place::new(&self.client, &self.prefix, self.ttl) => place?,
            () = &mut given_up => return Ok(None),
        };
        let ended = tokio::select! {
            reached = self.wait_in(&mut place) => match reached {
                Ok(()) => return Ok(Some(place)),
                Err(error) => Err(error),
            },
            () = given_up => Ok(None),
        };
        // The program may exit after this call, so only a failed attempt is left to the background.
        let _ = place.leave().await;
        ended
    }

    /// Joins the queue and waits at most `patience`.
    pub(super) async fn acquire_within(&self, patience: Duration) -> Result<Place, Error> {
        let acquired = self
            .acquire_within_unless(patience, std::future::pending())
            .await?;
        Ok(acquired.expect("the caller does not give up"))
    }

    /// Like [`Queue::acquire_within`], but returns `None` if `given_up` completes first.
    pub(super) async fn acquire_within_unless(
        &self,
        patience: Duration,
        given_up: impl Future<Output = ()>,
    ) -> Result<Option<Place>, Error> {
        let mut is_late = false;
        let ended = async {
            tokio::select! {
                () = given_up => {}
                () = sleep(patience) => is_late = true,
            }
        };
        let acquired = self.acquire_unless(ended).await?;
        if !is_late {
            return Ok(acquired);
        }
        // The time may have passed without an answer of the cluster, so nothing shows yet that there is a holder.
        let acquired = self.try_acquire().await?;
        acquired.map(Some).ok_or(Error::NotAcquired { after: patience })
    }

    /// Joins the queue, and leaves it again unless its position is immediately among the holders.
    pub(super) async fn try_acquire(&self) -> Result<Option<Place>, Error> {
        let mut place = Place::new(&self.client, &self.prefix, self.ttl).await?;
        match self.try_in(&mut place).await {
            Ok(true) => Ok(Some(place)),
            tried => tried.and(place.leave().await).map(|()| None),
        }
    }

    /// Returns all keys of the queue, in its order.
    pub(super) async fn list(&self, shape: Shape) -> Result<(Vec<KeyValue>, Revision), Error> {
        let mut listing = self.client.range(self.span()).shape(shape).stream();
        let mut all = Vec::new();
        while let Some(kv) = listing.next().await {
            let kv = kv?;
            if is_entry(&self.prefix, &kv) {
                all.push(kv);
            }
        }
        all.sort_by(|a, b| Entered::of(a).cmp(&Entered::of(b)));
        Ok((all, listing.at().unwrap_or_default()))
    }

    /// Joins the queue, and reports whether `place` is among the holders.
    async fn try_in(&self, place: &mut Place) -> Result<bool, Error> {
        place.join(self.value.clone()).await?;
        let (all, _) = self.list(Shape::KeysOnly).await?;
        let ahead = ahead_of(place, all)?;
        let holds = ahead.len() < self.permits.get() && place.is_held();
        if holds {
            self.tell_next(place).await?;
        }
        Ok(holds)
    }

    async fn wait_in(&self, place: &mut Place) -> Result<(), Error> {
        place.join(self.value.clone()).await?;
        tokio::select! {
            turn = self.turn(place) => turn?,
            () = place.ended() => return Err(place.not_held()),
        }
        self.tell_next(place).await
    }

    /// Waits until fewer clients are ahead than there are permits.
    async fn turn(&self, place: &Place) -> Result<(), Error> {
        let name = (self.prefix.clone(), self.permits);
        let waiter = self.client.waiters().enter(name, place.token());
        self.follow_own_tasks(&waiter).await;
        loop {
            let (ahead, at) = match self.look(place, &waiter).await {
                Err(error) if may_help(&error) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                looked => looked?,
            };
            if let Some(awaited) = self.awaited(&ahead) {
                self.wait_for(awaited, ahead.last(), at).await?;
            } else if place.is_held() {
                return Ok(());
            } else {
                // The lease exists, but its expiry time is known only after the next renewal.
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Waits until no other task of this client waits ahead.
    async fn follow_own_tasks(&self, waiter: &Waiter<'_>) {
        while let Some(((created, key), mut is_waiting)) = waiter.task_ahead() {
            if timeout(LOOK_EVERY, is_waiting.changed()).await.is_ok() {
                continue;
            }
            // The other task may belong to a runtime that is suspended. Its key then expires, but it never wakes.
            if let Ok(record) = self.client.get(key).await
                && record.is_none_or(|record| record.create_revision != created)
            {
                return;
            }
        }
    }

    /// Returns the keys ahead of `place`, in order, and the revision that was read. If there are more of them than
    /// permits, the most distant ones may be left out.
    async fn look(&self, place: &Place, waiter: &Waiter<'_>) -> Result<(Vec<KeyValue>, Revision), Error> {
        let count = self.permits.get().saturating_add(SPARE_KEYS);
        while count <= MAX_SINGLE_READS
            && let Some(nearest) = waiter.listed_ahead(count)
        {
            let is_all = nearest.len() < count;
            let entries = nearest.into_iter().rev().chain([waiter.entry().clone()]);
            let (existing, at) = self.read(entries.collect(), waiter).await?;
            let ahead = ahead_of(place, existing)?;
            if is_all || ahead.len() > self.permits.get() {
                return Ok((ahead, at));
            }
        }
        let (all, at) = self.list(Shape::KeysOnly).await?;
        waiter.remember(&all);
        Ok((ahead_of(place, all)?, at))
    }

    /// Returns those of the entries that still exist, and the revision that was read.
    async fn read(
        &self,
        entries: Vec<Entry>,
        waiter: &Waiter<'_>,
    ) -> Result<(Vec<KeyValue>, Revision), Error> {
        let get = |(_, key): &Entry| Operation::get(key.clone()).shape(Shape::KeysOnly);
        let gets = Transaction::new().then(entries.iter().map(get));
        let done = self.client.transact(gets).await?;
        let mut existing = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            match done.read(index).first().filter(|kv| entry_of(kv) == *entry) {
                Some(kv) => existing.push(kv.clone()),
                None => waiter.forget(entry),
            }
        }
        Ok((existing, done.revision))
    }

    /// Returns the change to wait for, or `None` if `place` is among the holders.
    ///
    /// Each client watches only the key before its own, so that a release wakes a single client. With several
    /// permits, the first waiting client watches for any holder to leave. When it has become a holder, it
    /// notifies the next client by writing its own key again.
    fn awaited(&self, ahead: &[KeyValue]) -> Option<Awaited> {
        let before = ahead.last().filter(|_| ahead.len() >= self.permits.get())?;
        let is_first_to_wait = ahead.len() == self.permits.get();
        Some(match (self.is_exclusive(), is_first_to_wait) {
            (true, _) => Awaited {
                span: KeySpan::one(&before.key),
                filter: EventFilter::Deletes,
            },
            (false, true) => Awaited {
                span: self.span(),
                filter: EventFilter::Deletes,
            },
            (false, false) => Awaited {
                span: KeySpan::one(&before.key),
                filter: EventFilter::All,
            },
        })
    }

    fn is_exclusive(&self) -> bool {
        self.permits == NonZeroUsize::MIN
    }

    /// Notifies the next client after this one has become a holder, because that
    /// client may now be the first to wait.
    async fn tell_next(&self, place: &Place) -> Result<(), Error> {
        if self.is_exclusive() {
            return Ok(());
        }
        loop {
            match place.rewrite(self.value.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if may_help(&error) && place.is_held() => sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the queue should be read again. `at` is the revision of the last
    /// read, `before` the key just ahead.
    async fn wait_for(&self, awaited: Awaited, before: Option<&KeyValue>, at: Revision) -> Result<(), Error> {
        loop {
            let change = changed(&self.client, awaited.span.clone(), awaited.filter, at);
            match timeout(LOOK_EVERY, change).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if !may_help(&error) && !matches!(error, Error::Rejected(_)) => {
                    return Err(error);
                }
                // A rejected watch (history no longer has the revision) is treated like a change.
                Ok(Err(_)) => {
                    sleep(RETRY_PAUSE).await;
                    return Ok(());
                }
                Err(_) => {}
            }
            let Some(before) = before.filter(|before| awaited.span == KeySpan::one(&before.key)) else {
                return Ok(());
            };
            // With many waiting clients, reading one key is cheaper than reading the whole queue.
            match self.client.get(before.key.clone()).await {
                Ok(Some(record)) if record.mod_revision == before.record.mod_revision => {}
                _ => return Ok(()),
            }
        }
    }
}

/// Cuts a queue off before `place`. Fails if that is not in it.
fn ahead_of(place: &Place, mut queue: Vec<KeyValue>) -> Result<Vec<KeyValue>, Error> {
    let own = queue.iter().position(|kv| Entered::of(kv) == place.entered());
    queue.truncate(own.ok_or_else(|| place.not_held())?);
    Ok(queue)
}

/// Waits for the first event after a revision.
pub(super) async fn changed(
    client: &Client,
    span: KeySpan,
    filter: EventFilter,
    after: Revision,
) -> Result<(), Error> {
    let from = Revision(after.0 + 1);
    let mut watch = client.watch(span).from_revision(from).filter(filter).stream();
    loop {
        match watch.next().await {
            Some(Ok(WatchItem::Change(_))) => return Ok(()),
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(error),
            None => return Err(Error::Closed),
        }
    }
}

/// Reports whether the key is an entry of the queue with this prefix.
pub(super) fn is_entry(prefix: &[u8], kv: &KeyValue) -> bool {
    let Some(Ok(id)) = kv.key.strip_prefix(prefix).map(str::from_utf8) else {
        return false;
    };
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_padded = id.len() == ID_DIGITS && id.bytes().all(is_digit);
    // A short id must be that of the key's lease, so that data such as `NAME/1` blocks no lock.
    is_padded || kv.record.lease.is_some_and(|lease| is_etcd_spelling(id, lease))
}

/// Reports whether an etcd client can write the lease in this way: as a signed hexadecimal or decimal number.
fn is_etcd_spelling(id: &str, lease: LeaseId) -> bool {
    let mut numbers = [16, 10]
        .into_iter()
        .flat_map(|radix| i64::from_str_radix(id, radix));
    numbers.any(|number| number.cast_unsigned() == lease.0)
}

/// Returns the fencing token of the client that owns this key.
pub(super) fn token_of(kv: &KeyValue) -> FencingToken {
    FencingToken::new(kv.key.clone(), kv.record.create_revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_protocol::Record;

    fn queue(permits: usize) -> Queue {
        let client = Client::builder().endpoints(["127.0.0.1:1"]).build();
        let permits = NonZeroUsize::new(permits).expect("some");
        Queue::new(&client.expect("an endpoint"), b"q", permits)
    }

    fn ahead(count: u64) -> Vec<KeyValue> {
        let entry = |id| KeyValue {
            key: format!("q/{id:016x}").into(),
            record: Record {
                value: Bytes::new(),
                create_revision: Revision(id),
                mod_revision: Revision(id),
                version: 1,
                lease: None,
            },
        };
        (1..=count).map(entry).collect()
    }

    #[test]
    fn each_waits_for_the_one_before_it_and_the_first_who_waits_for_permits_for_any_holder() {
        let awaited = |permits, count: u64| queue(permits).awaited(&ahead(count));
        let before = |count: u64, filter| {
            let span = KeySpan::one(format!("q/{count:016x}").as_bytes());
            Some(Awaited { span, filter })
        };
        assert_eq!(awaited(1, 0), None);
        assert_eq!(awaited(1, 1), before(1, EventFilter::Deletes));
        assert_eq!(awaited(1, 5), before(5, EventFilter::Deletes));
        assert_eq!(awaited(3, 2), None);
        let any = Awaited {
            span: KeySpan::prefix(b"q/"),
            filter: EventFilter::Deletes,
        };
        assert_eq!(awaited(3, 3), Some(any));
        assert_eq!(awaited(3, 4), before(4, EventFilter::All));
    }

    #[test]
    fn only_keys_that_name_a_lease_are_in_the_queue() {
        for (key, lease, expected) in [
            ("q/00000000000000af", None, true),
            ("q/af", Some(0xaf), true),
            ("q/175", Some(0xaf), true),
            ("q/-af", Some(0xaf_u64.wrapping_neg()), true),
            ("q/-175", Some(0xaf_u64.wrapping_neg()), true),
            ("q/-af", Some(7), false),
            ("q/af", None, false),
            ("q/af", Some(7), false),
            ("q/", Some(7), false),
            ("q/00000000000000AF", None, false),
            ("q/00000000000000af/00000000000000af", Some(0xaf), false),
            ("q/nested/af", Some(0xaf), false),
            ("p/00000000000000af", Some(0xaf), false),
        ] {
            let mut kv = ahead(1).remove(0);
            (kv.key, kv.record.lease) = (key.into(), lease.map(LeaseId));
            assert_eq!(is_entry(b"q/", &kv), expected, "{key} {lease:?}");
        }
    }
}
