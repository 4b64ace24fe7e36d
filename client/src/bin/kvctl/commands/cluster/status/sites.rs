//! The lag of the learners, and the preferred leaders.

use std::collections::BTreeSet;

use raftkv_client::{NodeName, Status};
use raftkv_protocol::Sites;

use super::Found;

/// The reports of the nodes in the cluster of `status`.
fn reports<'a>(nodes: &'a [Found], status: &Status) -> impl Iterator<Item = &'a Sites> {
    let is_fellow = |node: &&Found| {
        node.outcome
            .as_ref()
            .is_ok_and(|theirs| theirs.cluster == status.cluster)
    };
    nodes
        .iter()
        .filter(is_fellow)
        .filter_map(|node| Some(&node.info.as_ref()?.sites))
}

/// The lag of a learner in seconds; `Some(None)`: it is unknown. Each report is an upper bound, so the lowest counts.
pub(super) fn lag(nodes: &[Found], cluster_of: &Status, name: &str) -> Option<Option<f64>> {
    let lags = reports(nodes, cluster_of).flat_map(|sites| &sites.lags_ms);
    let lags = lags
        .filter(|(learner, _)| *learner.0 == *name)
        .map(|(_, lag_ms)| *lag_ms);
    let lowest = lags.min_by_key(|lag_ms| lag_ms.unwrap_or(u64::MAX))?;
    Some(lowest.map(raftkv_cli::lag_seconds))
}

/// The lines about the cluster of `status`, which should be that of its leader.
pub(super) fn remarks(nodes: &[Found], status: &Status, own: &Sites) -> Vec<String> {
    let describe = |name: &NodeName| match lag(nodes, status, &name.0)? {
        Some(seconds) => Some(format!("{name} {seconds:.1} s")),
        None => Some(format!("{name} unknown")),
    };
    // During a replacement, two members have one name.
    let names = BTreeSet::from_iter(status.members.iter().map(|member| &member.name));
    let lags = Vec::from_iter(names.into_iter().filter_map(describe));
    let preferred = Vec::from_iter(own.preferred.iter().map(|name| &*name.0)).join(", ");
    let suspension = match own.suspended_ms.div_ceil(1000) {
        0 => String::new(),
        seconds => format!("; suspended for {seconds} s after a transfer by hand"),
    };
    let lines = [
        (!lags.is_empty()).then(|| format!("lag of learners: {}", lags.join(", "))),
        (!preferred.is_empty()).then(|| format!("preferred leaders: {preferred}{suspension}")),
    ];
    lines.into_iter().flatten().collect()
}
