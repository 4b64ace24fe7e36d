//! Do the limits of history allow a trim that a leader has made by itself (I53)?

use std::collections::BTreeMap;

use raftkv_protocol::{Command, Request, Revision, decode_command};
use raftkv_raft::Entry;
use raftkv_replica::{Input, Output, Replica, Token};

/// Log time after a client's compaction for which the default limits do not apply, in microseconds.
const COMPACTION_EXPECTED_US: u64 = 25 * 3600 * 1_000_000;

/// What one process knows about its history.
#[derive(Default)]
pub(super) struct Trims {
    /// The events and the bytes of history after the last flush.
    size: (u64, u64),
    /// For each revision that the store had after a poll, the last log time at which it had it.
    seen_until_us: BTreeMap<Revision, u64>,
    /// The pending compactions of clients, and the last successful one, each with the log time before it.
    compactions: BTreeMap<Token, u64>,
    compacted_us: Option<u64>,
}

impl Trims {
    pub(super) fn note(&mut self, node: &Replica, input: &Input) {
        match input {
            Input::MemtableFlushed { history, .. } => self.size = (history.events, history.bytes),
            Input::Request {
                token,
                request: Request::Write(command),
                ..
            } if command.once().is_none() => {
                if let Ok(Command::Compact { .. }) = decode_command(command.encoded()) {
                    let log_time_us = node.store().map_or(0, |store| store.log_time_us());
                    self.compactions.insert(*token, log_time_us);
                }
            }
            Input::Forwarded { token, .. } => drop(self.compactions.remove(token)),
            _ => {}
        }
    }

    /// Follows a poll whose trims have been checked.
    pub(super) fn follow(&mut self, node: &Replica, outputs: &[Output]) {
        let store = node.store();
        self.seen_until_us
            .extend(store.map(|store| (store.revision(), store.log_time_us())));
        for output in outputs {
            if let Output::Answer { token, response } = output {
                let compacted_us = self.compactions.remove(token);
                self.compacted_us = compacted_us
                    .filter(|_| response.outcome.is_ok())
                    .or(self.compacted_us);
            }
        }
    }

    /// Returns whether history takes more than this number of bytes.
    pub(super) fn exceeds(&self, bytes: u64) -> bool {
        self.size.1 > bytes
    }

    /// Returns whether a limit of the settings excludes the revisions before `oldest`, at the time of this entry.
    pub(super) fn allows(&self, node: &Replica, entry: &Entry, oldest: Revision) -> bool {
        let (limits, defaults) = (
            node.settings().retention.history,
            node.settings().history_defaults,
        );
        let (now_us, latest) = (
            entry.stamp.log_time_us,
            node.store().map_or(oldest, |store| store.revision()),
        );
        let oldest = oldest.min(latest);
        let is_expected = self
            .compacted_us
            .is_some_and(|at_us| now_us < at_us + COMPACTION_EXPECTED_US);
        let applies = |is_default: bool| !(is_default && is_expected);
        // The last revision that the trim removes was made no earlier than this.
        let mut earlier = self.seen_until_us.range(..Revision(oldest.0.saturating_sub(1)));
        let made_us = earlier.next_back().map_or(0, |(_, until_us)| *until_us);
        applies(defaults.age) && made_us.saturating_add(limits.max_age_us) <= now_us
            || applies(defaults.events) && self.size.0 > limits.max_events
            || applies(defaults.bytes) && self.exceeds(limits.max_bytes)
            || defaults.revisions.is_some_and(|kept| oldest.0 + kept <= latest.0)
    }
}
