//! Warns while a limit has made the history shorter than `--history-seconds` (R171).
//!
//! A short history alone proves nothing: the cluster may be young, a client may have compacted it, or the setting may just
//! have been raised. And the entry that trims it does not say why. So the leader notes each trim that a limit forces, and
//! tells the members. They repeat that to each other, so that elections and rolling restarts do not end the warning.
//!
//! A cut counts only while the history begins exactly there. So a proposal that is lost never counts, and any later trim
//! replaces the cut. Nothing is stored: after a restart of all nodes at once, the warning returns with the next cut.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{HistoryCut, HistoryLimit, NodeId, NodeMessage, Revision, format_duration};
use raftkv_raft::{self as raft, Time};

use super::history_times::time_since;
use crate::membership::discovery::TELL_INTERVAL;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Maximum number of cuts that a node remembers. It needs several only while it has not applied their entries.
const MAX_CUTS: usize = 16;

/// From this age on, the setting means that history is limited only by size or count. Settings of etcd translate to that.
const UNLIMITED_AGE: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The reason why the history is shorter than `--history-seconds`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortHistory {
    /// The limit that was reached.
    pub limit: HistoryLimit,
    /// The problem and its cure.
    pub warning: String,
}

/// The cut at which the history begins, and later ones that were proposed.
#[derive(Debug, Default)]
pub(crate) struct HistoryCuts {
    by_revision: BTreeMap<Revision, HistoryCut>,
    next_report: Time,
}

impl HistoryCuts {
    /// Notes a cut that this leader has proposed. The members learn of it before they apply it.
    pub(super) fn proposed(&mut self, cut: HistoryCut, now: Time) {
        self.insert(cut);
        self.next_report = now;
    }

    /// Notes a cut that another node has reported.
    pub(crate) fn received(&mut self, shared: &SharedState, sender: NodeId, cut: HistoryCut) {
        if shared.is_member(sender) {
            self.insert(cut);
        }
    }

    fn insert(&mut self, cut: HistoryCut) {
        self.by_revision.insert(cut.oldest, cut);
        if self.by_revision.len() > MAX_CUTS {
            self.by_revision.pop_first();
        }
    }

    /// Forgets the cuts that no longer matter, and reports the others. It needs no timer, because the announcements have
    /// the same interval.
    pub(super) fn report(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if now < self.next_report || !shared.mode().votes {
            return;
        }
        self.next_report = now.after(TELL_INTERVAL);
        self.by_revision
            .retain(|_, cut| cut.oldest >= shared.store.oldest_kept() && is_too_recent(shared, now, cut));
        let identity = shared.config.introduction.identity;
        let members = shared.members.current().everyone();
        let others = members.filter(|member| member.identity != identity);
        for to in others.filter_map(|member| shared.address_of(raft::NodeId(member.identity.0))) {
            for &cut in self.by_revision.values() {
                out.send(to, NodeMessage::HistoryCut { identity, cut });
            }
        }
    }

    /// The warning, if the history begins at a cut and has not grown to its full length since.
    pub(crate) fn warning(&self, shared: &SharedState, now: Time) -> Option<ShortHistory> {
        let cut = self.by_revision.get(&shared.store.oldest_kept())?;
        is_too_recent(shared, now, cut).then(|| ShortHistory {
            limit: cut.limit,
            warning: format!(
                "the history is shorter than the {} of --history-seconds, so older changes cannot be undone. {}, or lower \
                 --history-seconds. This warning ends when the history has grown back",
                format_duration(wanted_age(shared)),
                cause_and_cure(cut.limit)
            ),
        })
    }
}

fn wanted_age(shared: &SharedState) -> Duration {
    Duration::from_micros(shared.config.retention.history.max_age_us)
}

fn is_too_recent(shared: &SharedState, now: Time, cut: &HistoryCut) -> bool {
    wanted_age(shared) < UNLIMITED_AGE && time_since(shared, now, cut.log_time_us) < wanted_age(shared)
}

fn cause_and_cure(limit: HistoryLimit) -> String {
    match limit {
        HistoryLimit::Size | HistoryLimit::Events | HistoryLimit::Revisions => {
            format!("It reached the limit --{}: raise that on all nodes", limit.name())
        }
        HistoryLimit::Volume => "It reached a quarter of the leader's volume: enlarge the volumes".to_owned(),
        HistoryLimit::LowDisk => "A majority of the voters ran low on disk space: free some".to_owned(),
    }
}
