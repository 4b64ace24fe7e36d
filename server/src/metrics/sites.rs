//! The lag of learners, and the preferred leaders.

use std::fmt;

use raftkv_protocol::{NodeName, Sites};

use super::writer::Writer;

/// The lag of a learner about which nothing is known, in seconds. It exceeds each threshold and each true lag.
const UNKNOWN_LAG: f64 = 1e9;

impl Writer<'_> {
    pub(super) fn sites(&mut self, sites: &Sites) -> fmt::Result {
        let member = |name: &NodeName| [("member", name.to_string())];
        let seconds = |ms: Option<u64>| ms.map_or(UNKNOWN_LAG, |ms| ms as f64 / 1000.0);
        self.gauges(
            "raftkv_learner_lag_seconds",
            "On the leader and on that learner: it has every write that is older than this; 1e9: unknown.",
            sites
                .lags_ms
                .iter()
                .map(|(name, ms)| (member(name), seconds(*ms))),
        )?;
        self.gauges(
            "raftkv_preferred_leader",
            "1: this member should lead, by kvctl member prefer.",
            sites.preferred.iter().map(|name| (member(name), 1)),
        )
    }
}
