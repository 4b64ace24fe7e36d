//! Passes applied events and new watches to the watch thread.

use raftkv_protocol::{Response, Revision, WatchStart};
use raftkv_replica::{Input, WatchBegin};
use raftkv_store::Store;
use raftkv_store::base::Base;
use raftkv_store::history::EventBlock;
use raftkv_store::watch::{Begin, Start};

use super::super::pending::{Origin, Waiting};
use super::NodeLoop;
use crate::error::ServerError;
use crate::workers::Beginning;

/// Number of free places below which no watch is promised. Promised watches take their places later.
const SPARE_PLACES: usize = 2048;

impl NodeLoop {
    /// Publishes the state after which other threads may promise a watch to a client.
    pub(super) fn publish_watch_start(&self) {
        let has_room = self.watches.watching() + SPARE_PLACES <= self.context.bounds.max_watches;
        let start = self.node.local_watch_start().filter(|_| has_room);
        self.state.publish_watch_start(start);
    }

    fn report_need_of_previous(&mut self) {
        let is_wanted = self.watches.needs_previous();
        self.node.handle(self.answered_at, Input::KeepReplaced(is_wanted));
    }

    /// Records events. They are in history before the watch thread receives them, because watches read
    /// skipped events from there.
    pub(super) fn record(&mut self, mut events: EventBlock) {
        self.event_counts.count_changes(&events);
        self.report_need_of_previous();
        if self.watches.watching() == 0 {
            self.store.record(events);
            return;
        }
        let term = self.node.raft().map_or(0, |raft| raft.term().0);
        let for_watches = events.split_for_watches();
        self.store.record(events);
        self.watches.recorded(for_watches, term);
    }

    pub(super) fn trim_history(&self, oldest_kept: Revision) {
        self.watches.trim(self.store.trimmer(), oldest_kept);
    }

    /// Passes a new watch to the watch thread.
    pub(super) fn begin_watch(&mut self, begin: WatchBegin) -> Result<(), ServerError> {
        let WatchBegin {
            token,
            request,
            header,
            snapshot,
        } = begin;
        let waiting = self.inbox.pending().remove(token);
        let Some(Waiting {
            origin: Origin::Watch(watcher),
            asking,
            call,
            since,
            guard,
            need,
        }) = waiting
        else {
            tracing::error!(
                ?token,
                "a watch began twice, or without a receiver; this is a defect of the server"
            );
            return Ok(());
        };
        let users = self.state.users.clone();
        let call = users.load.arriving(call);
        let took = self.answered_at.since(since);
        let confirmed = guard.map_or(Ok(()), |guard| self.state.users.confirm(&guard, need.as_deref()));
        let place = match confirmed.and_then(|()| self.place_of(&watcher)) {
            Ok(place) => place,
            Err(failure) => {
                self.requests.record(asking, Some(failure.code), took);
                let outcome = Err(failure);
                watcher.answer(Response { header, outcome });
                return Ok(());
            }
        };
        self.requests.record(asking, None, took);
        let watched = call.accept_watch();
        // If the receiver is gone, the first part ends the watch.
        let _ = watcher.watch_sender.send(self.watches.clone());
        let (key, sink) = (watcher.key, watcher.sink);
        let start = match request.start {
            WatchStart::Now => Start::From(Revision(header.revision.0 + 1)),
            WatchStart::Revision(from) => Start::From(from),
            WatchStart::Snapshot => Start::Snapshot(header.revision),
        };
        let snapshot = match snapshot {
            Some(memory) => Some((memory, self.store.files().base.view()?)),
            None => None,
        };
        self.watches.begin(Beginning {
            key,
            begin: Begin {
                request,
                start,
                head: header.revision,
                connection: key.connection,
            },
            trimmed_before: self.node.store().and_then(Store::trimmed_before),
            header,
            snapshot,
            sink,
            watched,
            place,
            patience: watcher.patience,
        });
        self.report_need_of_previous();
        Ok(())
    }
}
