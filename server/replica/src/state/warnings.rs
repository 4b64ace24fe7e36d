//! Dangers to the data that a node cannot avert itself. They appear in `status`, and by kind in a metric.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_raft::Time;

use super::members::{is_only_voter, others};
use super::shared::SharedState;
use crate::io::warning::{Warning, WarningKind};

/// Largest difference between the clocks of a node and its leader that gets no warning.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(10);

/// The last warning of each kind that the driver of the node has reported, with its end.
#[derive(Debug, Default)]
pub(crate) struct Reported(BTreeMap<WarningKind, (Warning, Time)>);

impl Reported {
    pub(crate) fn add(&mut self, warning: Warning, until: Time) {
        self.0.insert(warning.kind, (warning, until));
    }

    pub(crate) fn current(&self, now: Time) -> impl Iterator<Item = Warning> {
        let current = self.0.values().filter(move |(_, until)| now < *until);
        current.map(|(warning, _)| warning.clone())
    }
}

impl SharedState {
    /// Warns while a retry within a day can be applied a second time.
    pub(crate) fn idempotency_warning(&self, now: Time) -> Option<Warning> {
        let keys = self.store.idempotency_keys(self.log_time_now_us(now));
        let cure = if keys.has_old_limits {
            "For 10 million keys in place of 100,000, run: kvctl cluster-version raise"
        } else if keys.is_shortened_by_old_limits {
            "The limit has been raised, so this time grows to 24 hours without a command"
        } else {
            "Send fewer writes with such keys, or ask for smaller answers"
        };
        keys.is_shortened.then(|| {
            WarningKind::IdempotencyWindow.warning(format!(
                "the idempotency keys have exceeded their limit, so the client with the most keys can retry safely for \
                 only {} s, not for 24 hours. {cure}",
                keys.window.as_secs()
            ))
        })
    }

    /// Warns if this node's time of day differs much from the one that the leader has recorded.
    pub(crate) fn clock_warning(&self, now: Time) -> Option<Warning> {
        if !self.clock.is_in_step() || self.applied() < self.raft.commit() {
            return None;
        }
        let leader = self.raft.leader().filter(|leader| *leader != self.raft.id())?;
        let leader = self.members.current().member(leader)?;
        let (own_us, theirs_us) = (self.clock.own_wall_us(now)?, self.wall_time_ago(now, 0)?);
        let difference = Duration::from_micros(own_us.abs_diff(theirs_us));
        (difference > CLOCK_TOLERANCE).then(|| {
            WarningKind::Clock.warning(format!(
                "the clock of this node is {} s {} that of the leader {}. History and the archive take their times \
                 from each leader: synchronise the clocks, for example with NTP",
                difference.as_secs(),
                if own_us > theirs_us { "ahead of" } else { "behind" },
                leader.name
            ))
        })
    }

    /// The value of `--join`.
    pub(crate) fn join_flag(&self) -> String {
        Vec::from_iter(self.config.join.iter().map(ToString::to_string)).join(",")
    }

    /// Warns if this node accepts writes alone although its flags name other nodes.
    pub(crate) fn only_voter_warning(&self) -> Option<Warning> {
        let ours = &self.config.introduction;
        if !self.mode().votes || !is_only_voter(self.members.current(), ours.identity) {
            return None;
        }
        let cure = match others(ours).next() {
            Some(_) => "start the other nodes of --peers, or remove the flag".to_owned(),
            None if self.config.join.is_empty() => return None,
            None => format!(
                "--join {} has no effect on it. To join that cluster, start this node with an empty data \
                 directory; otherwise remove the flag",
                self.join_flag()
            ),
        };
        Some(WarningKind::OnlyVoter.warning(format!(
            "this node is the only voter of its cluster, so each write is on one disk: {cure}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_warning_lasts_until_its_time() {
        let (mut reported, warning) = (Reported::default(), WarningKind::EtcdData.warning("old files"));
        reported.add(warning.clone(), Time(10));
        assert_eq!(Vec::from_iter(reported.current(Time(9))), [warning]);
        assert_eq!(reported.current(Time(10)).count(), 0);
    }
}
