//! The items of a watch that starts again with a snapshot when history no longer has the changes that it has missed.

use raftkv_client::{Error, ErrorCode, Watch, WatchBuilder, WatchItem};

/// A watch that outlasts gaps in the history, if it began with a snapshot.
pub(super) struct Items {
    watch: Watch,
    /// The start of the watch, if that is a snapshot.
    snapshot: Option<WatchBuilder>,
    has_restarted: bool,
}

impl Items {
    /// A watch that fails at a gap, because its reader needs every change.
    pub(super) fn of_changes(watch: WatchBuilder) -> Items {
        Items {
            watch: watch.stream(),
            snapshot: None,
            has_restarted: false,
        }
    }

    pub(super) fn from_snapshot(watch: WatchBuilder) -> Items {
        let watch = watch.from_snapshot();
        Items {
            snapshot: Some(watch.clone()),
            ..Items::of_changes(watch)
        }
    }

    /// Returns the next item. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        loop {
            match (self.watch.next().await, &self.snapshot) {
                (Some(Err(error)), Some(snapshot)) if self.outlasts(&error) => {
                    (self.watch, self.has_restarted) = (snapshot.clone().stream(), true);
                }
                (item, _) => return item,
            }
        }
    }

    /// A new watch gives up when no node answers in time. Only the first one may end the command in that way.
    fn outlasts(&self, error: &Error) -> bool {
        match error {
            Error::NoLeader(_)
            | Error::Overloaded(_)
            | Error::Unreachable(_)
            | Error::TimedOut { .. }
            | Error::Unanswered(_) => self.has_restarted,
            _ => error.code() == Some(ErrorCode::Compacted),
        }
    }
}
