//! Elections among the clients of the store. They are independent of the elections
//! between the cluster's own nodes.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use raftkv_protocol::{ErrorCode, KeyValue, Revision, Shape, WatchEvent};

use super::place::Place;
use super::queue::{Queue, is_entry, token_of};
use super::token::FencingToken;
use crate::client::Client;
use crate::error::Error;
use crate::watch::{Watch, WatchItem};

/// Election: a queue of candidates, in which the first one leads; see [`Client::election`].
#[derive(Clone, Debug)]
pub struct Election {
    queue: Queue,
    name: Bytes,
}

/// Leader of an election, as seen by other clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Fencing token, which distinguishes this leader from every other leader of the election.
    pub token: FencingToken,
    /// Value that the leader publishes, such as its address.
    pub value: Bytes,
}

impl Leader {
    fn of(kv: &KeyValue) -> Leader {
        Leader {
            token: token_of(kv),
            value: kv.record.value.clone(),
        }
    }
}

impl Client {
    /// Returns the election with this name. Its keys are `NAME/` followed by the id of a lease. This call
    /// sends nothing to the cluster.
    ///
    /// ```
    /// use raftkv_client::Client;
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    /// # let client = example.client();
    /// let election = client.election("election/scheduler");
    /// let leadership = election.campaign("10.0.0.1:9000").await?;
    /// let leader = election.leader().await?.expect("elected just now");
    /// assert_eq!(leader.value, "10.0.0.1:9000");
    /// assert_eq!(&leader.token, leadership.token());
    /// leadership.resign().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        let name = name.as_ref();
        Election {
            queue: Queue::new(self, name, NonZeroUsize::MIN),
            name: Bytes::copy_from_slice(name),
        }
    }
}

impl Election {
    /// Sets the time until a leader that crashed or can not reach the cluster is replaced. Default: 10 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Election {
        Election {
            queue: self.queue.with_ttl(ttl),
            ..self
        }
    }

    /// Becomes a candidate and waits until it leads. Candidates lead in the order in which they joined.
    /// Dropping the future withdraws the candidate.
    ///
    /// # Errors
    /// The same as [`crate::Lock::acquire`].
    pub async fn campaign(&self, value: impl Into<Bytes>) -> Result<Leadership, Error> {
        let queue = self.queue.clone().with_value(value.into());
        queue.acquire().await.map(Leadership)
    }

    /// Becomes a candidate, and waits at most this long until it leads.
    ///
    /// # Errors
    /// [`Error::NotAcquired`] if the time has passed; else the same as [`crate::Lock::acquire`].
    pub async fn campaign_within(
        &self,
        value: impl Into<Bytes>,
        patience: Duration,
    ) -> Result<Leadership, Error> {
        let queue = self.queue.clone().with_value(value.into());
        queue.acquire_within(patience).await.map(Leadership)
    }

    /// Becomes a candidate, and waits to lead until `given_up` completes; see
    /// [`crate::Lock::acquire_unless`].
    ///
    /// # Errors
    /// The same as [`crate::Lock::acquire`].
    pub async fn campaign_unless(
        &self,
        value: impl Into<Bytes>,
        given_up: impl Future<Output = ()>,
    ) -> Result<Option<Leadership>, Error> {
        let queue = self.queue.clone().with_value(value.into());
        Ok(queue.acquire_unless(given_up).await?.map(Leadership))
    }

    /// Returns the current leader, or `None` if there is none.
    ///
    /// # Errors
    /// The same as any read.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        let (all, _) = self.queue.list(Shape::Records).await?;
        Ok(all.first().map(Leader::of))
    }

    /// Observes the election: returns the current leader, then every later leader once and in order, and
    /// every new value that a leader publishes. `None` means that there is no leader.
    #[must_use]
    pub fn observe(&self) -> Leaders {
        Leaders {
            client: self.queue.client().clone(),
            prefix: [&self.name[..], b"/"].concat().into(),
            watch: self
                .queue
                .client()
                .watch(self.queue.span())
                .from_snapshot()
                .stream(),
            candidates: BTreeMap::new(),
            is_whole: false,
            reported: None,
        }
    }
}

/// Leadership of an election. Dropping it resigns in the background, for which the runtime must keep running;
/// otherwise the lease expires.
#[derive(Debug)]
#[must_use = "it resigns when this is dropped"]
pub struct Leadership(Place);

impl Leadership {
    /// Returns the fencing token, to guard the leader's writes with [`crate::Transaction::guarded_by`].
    #[must_use]
    pub fn token(&self) -> &FencingToken {
        self.0.token()
    }

    /// Reports whether this client is known to lead at this moment; see [`crate::LockGuard::is_held`].
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Waits until this client is no longer known to lead.
    pub async fn lost(&self) {
        self.0.lost_within(Duration::ZERO).await;
    }

    /// Publishes another value, and returns the revision of that write.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if this client no longer leads; else the same as any write.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<Revision, Error> {
        self.0.rewrite(value.into()).await
    }

    /// Resigns, so that the next candidate can lead. When this call returns, the client no longer leads.
    ///
    /// # Errors
    /// If the cluster can not be reached. Further attempts run in the background until the lease expires.
    pub async fn resign(self) -> Result<(), Error> {
        self.0.leave().await
    }
}

/// Stream of the leaders of an election; see [`Election::observe`]. It continues across failures of nodes. If
/// it lags so far that history no longer has the changes, it skips to the current leader. An error ends it.
#[derive(Debug)]
pub struct Leaders {
    client: Client,
    prefix: Bytes,
    watch: Watch,
    /// Values of all candidates, by the create revision and key that order them.
    candidates: BTreeMap<(Revision, Bytes), Bytes>,
    /// True if the initial state is complete.
    is_whole: bool,
    /// Last reported leader; the outer `None` means that nothing was reported yet.
    reported: Option<Option<Leader>>,
}

impl Leaders {
    /// Returns the next leader, or `None` after an error. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    fn take(&mut self, item: WatchItem) {
        match item {
            WatchItem::SnapshotBegin => {
                self.candidates.clear();
                self.is_whole = false;
            }
            WatchItem::SnapshotEnd(_) => self.is_whole = true,
            WatchItem::Current(kv) | WatchItem::Change(WatchEvent::Put { kv, .. }) => self.put(kv),
            WatchItem::Change(WatchEvent::Delete { key, .. }) => {
                self.candidates.retain(|(_, candidate), _| *candidate != key);
            }
            WatchItem::Gap | WatchItem::Progress(_) => {}
        }
    }

    fn put(&mut self, kv: KeyValue) {
        let place = (kv.record.create_revision, kv.key.clone());
        match is_entry(&self.prefix, &kv) {
            true => self.candidates.insert(place, kv.record.value),
            false => self.candidates.remove(&place),
        };
    }

    /// Returns the current leader if it was not reported yet.
    fn news(&mut self) -> Option<Option<Leader>> {
        if !self.is_whole {
            return None;
        }
        let first = self.candidates.first_key_value();
        let leader = first.map(|((revision, key), value)| Leader {
            token: FencingToken::new(key.clone(), *revision),
            value: value.clone(),
        });
        if self.reported.as_ref() == Some(&leader) {
            return None;
        }
        self.reported = Some(leader.clone());
        Some(leader)
    }
}

impl Stream for Leaders {
    type Item = Result<Option<Leader>, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            match ready!(Pin::new(&mut this.watch).poll_next(context)) {
                None => return Poll::Ready(None),
                Some(Err(Error::Rejected(failure))) if failure.code == ErrorCode::Compacted => {
                    let span = raftkv_protocol::KeySpan::prefix(&this.prefix);
                    this.watch = this.client.watch(span).from_snapshot().stream();
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                Some(Ok(item)) => {
                    this.take(item);
                    if let Some(leader) = this.news() {
                        return Poll::Ready(Some(Ok(leader)));
                    }
                }
            }
        }
    }
}
