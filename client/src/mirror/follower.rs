//! The task of a mirror: applies whole revisions, and starts again if the watch ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, KeySpan, KeyValue, Record, WatchEvent};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::MirrorView;
use crate::backoff::Backoff;
use crate::client::Client;
use crate::error::Error;
use crate::moment::Moment;
use crate::token::awaits_new_token;
use crate::watch::{Watch, WatchItem};

/// Shortest and longest pause before all keys are read again.
const RELOAD_FIRST: Duration = Duration::from_millis(50);
const RELOAD_LONGEST: Duration = Duration::from_secs(5);

/// State that the task shares with the handles of its mirror.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) view: MirrorView,
    /// Number of updates of the records since the first snapshot.
    pub(super) updates: u64,
    pub(super) last_contact: Moment,
    /// Reason why the cluster refuses the mirror at present.
    pub(super) refusal: Option<Error>,
}

impl State {
    pub(super) fn checked(&self) -> Result<State, Error> {
        self.refusal.clone().map_or_else(|| Ok(self.clone()), Err)
    }
}

pub(super) struct Follower {
    client: Client,
    span: KeySpan,
    watch: Watch,
    state: watch::Sender<State>,
}

impl Follower {
    /// Reads the first snapshot.
    pub(super) async fn start(
        client: Client,
        span: KeySpan,
    ) -> Result<(Follower, watch::Receiver<State>), Error> {
        let (view, watch) = snapshot(&client, &span).await?;
        let (state, receiver) = watch::channel(State {
            view,
            updates: 0,
            last_contact: Moment::now(),
            refusal: None,
        });
        Ok((
            Follower {
                client,
                span,
                watch,
                state,
            },
            receiver,
        ))
    }

    /// Runs until all handles are dropped.
    pub(super) async fn run(mut self) {
        let state = self.state.clone();
        tokio::select! {
            () = state.closed() => {}
            () = self.follow() => {}
        }
    }

    async fn follow(&mut self) {
        loop {
            // A refusal of the watch recurs in the reload.
            if self.apply_revision().await.is_err() {
                self.reload().await;
            }
        }
    }

    /// Collects the changes of the next revision, and publishes them together.
    async fn apply_revision(&mut self) -> Result<(), Error> {
        let mut events = Vec::new();
        let revision = loop {
            if let WatchItem::Change(event) = next(&mut self.watch).await? {
                events.push(event);
            }
            // The position reaches a revision with the last of its events.
            if let Some(position) = self.watch.position()
                && events
                    .last()
                    .is_none_or(|last| last.revision() <= position.revision)
            {
                break position.revision;
            }
        };
        self.state.send_modify(|state| {
            state.updates += u64::from(!events.is_empty());
            state.view.revision = state.view.revision.max(revision);
            state.last_contact = Moment::now();
            for event in events {
                let records = Arc::make_mut(&mut state.view.records);
                match event {
                    WatchEvent::Put { kv, .. } => insert(records, kv),
                    WatchEvent::Delete { key, .. } => drop(records.remove(&key)),
                }
            }
        });
        Ok(())
    }

    /// Replaces the view and the watch, however long that takes.
    async fn reload(&mut self) {
        let mut backoff = Backoff::new(RELOAD_FIRST, RELOAD_LONGEST);
        loop {
            sleep(backoff.next(fastrand::u32(..))).await;
            match snapshot(&self.client, &self.span).await {
                Ok((view, watch)) if !lags(&watch, &self.watch) => {
                    self.watch = watch;
                    self.state.send_modify(|state| {
                        state.view = view;
                        state.updates += 1;
                        state.last_contact = Moment::now();
                        state.refusal = None;
                    });
                    return;
                }
                Err(error) if is_refusal(&error) => {
                    if self.state.borrow().refusal.is_none() {
                        tracing::warn!(%error, "a mirror is refused, and keeps trying");
                    }
                    self.state.send_modify(|state| state.refusal = Some(error));
                }
                Ok(_) | Err(_) => {}
            }
        }
    }
}

/// Reads all keys, and returns them with the watch of their later changes.
async fn snapshot(client: &Client, span: &KeySpan) -> Result<(MirrorView, Watch), Error> {
    let watch = client.watch(span.clone()).from_snapshot();
    let mut watch = watch.progress(client.silence().heartbeat).stream();
    let mut records = BTreeMap::new();
    // A watch has a time-out until its first item, and none afterwards.
    let mut item = next(&mut watch).await?;
    loop {
        match item {
            WatchItem::SnapshotBegin => records.clear(),
            WatchItem::Current(kv) => insert(&mut records, kv),
            WatchItem::SnapshotEnd(revision) => {
                let view = MirrorView {
                    records: Arc::new(records),
                    revision,
                    span: span.clone(),
                };
                return Ok((view, watch));
            }
            WatchItem::Change(_) | WatchItem::Gap | WatchItem::Progress(_) => {}
        }
        let after = client.time_out();
        item = timeout(after, next(&mut watch))
            .await
            .map_err(|_| Error::TimedOut { after })??;
    }
}

async fn next(watch: &mut Watch) -> Result<WatchItem, Error> {
    watch.next().await.unwrap_or(Err(Error::Closed))
}

/// Stores copies of key and value, because the received ones keep a whole read buffer in memory.
fn insert(records: &mut BTreeMap<Bytes, Record>, KeyValue { key, mut record }: KeyValue) {
    record.value = Bytes::copy_from_slice(&record.value);
    records.insert(Bytes::copy_from_slice(&key), record);
}

/// Reports whether `new` would take the mirror back to an older state of the same history.
fn lags(new: &Watch, old: &Watch) -> bool {
    let positions = new.position().zip(old.position());
    positions.is_some_and(|(new, old)| new.epoch == old.epoch && new.revision < old.revision)
}

/// Reports whether the error lasts until somebody changes the cluster, so that readers must learn of it.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Rejected(failure) if awaits_new_token(failure) => false,
        Error::Closed | Error::UnexpectedAnswer { .. } => true,
        _ => matches!(
            error.code(),
            Some(ErrorCode::PermissionDenied | ErrorCode::BadRequest | ErrorCode::TooLarge)
        ),
    }
}
