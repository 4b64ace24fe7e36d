//! The entries, and the store that applies them.

use crate::members::{Configuration, NodeSet};
use crate::time::{Clock, MICROSECOND, REACH, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Command {
    /// Any entry that only advances log time, such as a write of another client.
    Tick,
    /// A renewal that the client has asked for, with or without a promise.
    Renew,
    /// A renewal by a new leader that has noted a promise.
    TakeOver,
    /// A renewal by a new leader that has restarted, and may have forgotten a promise.
    Prolong,
    /// A record of the wall-clock time.
    Record,
    Configure(Configuration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) command: Command,
    pub(crate) log_time: Time,
    /// The clock of the leader that has proposed it. No later leader extrapolates a higher log time from this entry.
    pub(crate) clock: Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    pub(crate) ttl: Time,
    /// The log time of the last renewal.
    pub(crate) renewed: Time,
    /// Whether there is a record one microsecond after that renewal (R146).
    pub(crate) is_marked: bool,
    /// Whether that renewal was a prolongation. Only the properties read this field and the next.
    pub(crate) is_prolonged: bool,
    /// The prolongations since the last other renewal. One whose record was lost does not count.
    pub(crate) prolongations: u8,
}

impl Lease {
    /// The log time before which the lease can get a promise, after a renewal at `renewed`.
    pub(crate) fn reach(self, renewed: Time) -> Time {
        renewed + REACH.min(self.ttl)
    }

    fn apply(&mut self, command: Command, log_time: Time) {
        match command {
            Command::Renew | Command::TakeOver | Command::Prolong => {
                self.renewed = log_time;
                self.is_marked = false;
                self.is_prolonged = command == Command::Prolong;
                if !self.is_prolonged {
                    self.prolongations = 0;
                }
            }
            Command::Record if log_time == self.renewed + MICROSECOND => {
                self.is_marked = true;
                self.prolongations += u8::from(self.is_prolonged);
            }
            Command::Record | Command::Tick | Command::Configure(_) => {}
        }
    }
}

/// The state after some entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Store {
    /// The highest log time of these entries.
    pub(crate) log_time: Time,
    /// The clock of the last one.
    pub(crate) clock: Clock,
    /// `None` when the lease has ended.
    pub(crate) lease: Option<Lease>,
    pub(crate) configuration: Configuration,
}

impl Store {
    /// Expiry comes before the command, so a renewal that is stamped too late ends its own lease.
    fn after(mut self, entry: &Entry) -> Store {
        self.log_time = self.log_time.max(entry.log_time);
        self.clock = entry.clock;
        self.lease = self
            .lease
            .filter(|lease| self.log_time < lease.renewed + lease.ttl);
        if let Some(lease) = &mut self.lease {
            lease.apply(entry.command, self.log_time);
        }
        if let Command::Configure(configuration) = entry.command {
            self.configuration = configuration;
        }
        self
    }
}

/// All that a leader reads in its log to decide on a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct View {
    pub(crate) lease: Option<Lease>,
    pub(crate) voters: NodeSet,
    /// Whether the latest configuration is joint or not applied.
    pub(crate) is_changing: bool,
    pub(crate) has_unapplied_record: bool,
}

/// The log of a leader, which applies an entry as soon as it is committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    /// The state after the committed entries.
    pub(crate) store: Store,
    pub(crate) uncommitted: Vec<Entry>,
}

impl Log {
    /// A log that has granted the lease at log time 0.
    pub(crate) fn new(voters: NodeSet, ttl: Time) -> Log {
        let lease = Lease {
            ttl,
            renewed: 0,
            is_marked: false,
            is_prolonged: false,
            prolongations: 0,
        };
        let store = Store {
            log_time: 0,
            clock: Clock::default(),
            lease: Some(lease),
            configuration: Configuration::of(voters),
        };
        Log {
            store,
            uncommitted: Vec::new(),
        }
    }

    /// The state if all entries commit.
    pub(crate) fn end(&self) -> Store {
        self.uncommitted.iter().fold(self.store, Store::after)
    }

    /// Commits and applies the next entries.
    pub(crate) fn commit(&mut self, count: usize) {
        for entry in self.uncommitted.drain(..count) {
            self.store = self.store.after(&entry);
        }
    }

    pub(crate) fn view(&self) -> View {
        View {
            lease: self.store.lease,
            voters: self.store.configuration.voters,
            is_changing: self.store.configuration.is_joint() || self.has_uncommitted_configuration(),
            has_unapplied_record: self.has_uncommitted(Command::Record),
        }
    }

    /// Appends an entry. A tick or a renewal that changes nothing is dropped, because it would only add states.
    pub(crate) fn append(&mut self, entry: Entry) {
        let end = self.end();
        if !matches!(entry.command, Command::Tick | Command::Renew) || end.after(&entry) != end {
            self.uncommitted.push(entry);
        }
    }

    pub(crate) fn has_uncommitted(&self, command: Command) -> bool {
        self.uncommitted.iter().any(|entry| entry.command == command)
    }

    pub(crate) fn has_uncommitted_configuration(&self) -> bool {
        self.uncommitted
            .iter()
            .any(|entry| matches!(entry.command, Command::Configure(_)))
    }
}
