//! Sweeps over the raise of an old cluster version (R173).

use super::{Sweep, operations, swept_plan};
use crate::schedule::Scenario;

/// The time at which all nodes stop for the upgrade, in microseconds. Some writes are under way then.
const UPGRADE_US: u64 = 620_500;

pub(super) fn sweeps() -> Vec<Sweep> {
    let sweep = |name, version| Sweep {
        name,
        what: "all nodes of an old cluster start with the present build, elect a leader, raise the version and serve",
        scenario: upgrade_from(version),
        disks: &[0],
        marks: &["an old cluster version is raised without a request"],
    };
    vec![
        sweep("upgrade_from_version_1", 1),
        sweep("upgrade_from_version_4", 4),
    ]
}

fn upgrade_from(version: u8) -> Scenario {
    let mut plan = swept_plan(3, 2_500_000, (UPGRADE_US, 2_000_000), &[0, 1, 2]);
    // The operator takes no other step.
    plan.upgrade_pause_us = 1 << 50;
    (plan.old_version, plan.full_upgrade_at_us) = (Some(version), Some(UPGRADE_US));
    let steps = [operations(400_000, 12, 3), operations(1_800_000, 6, 3)].concat();
    Scenario { plan, steps }
}
