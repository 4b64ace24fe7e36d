//! Metrics of the latest repair of each kind. A node without repairs has none.

use std::fmt;
use std::time::UNIX_EPOCH;

use super::Statistics;
use super::writer::Writer;

impl Writer<'_> {
    pub(super) fn repairs(&mut self, statistics: &Statistics) -> fmt::Result {
        let repairs = || statistics.info.repairs.iter();
        self.gauges(
            "raftkv_repair",
            "Always 1; the labels name the step of the latest repair of each kind.",
            repairs().map(|repair| {
                (
                    [("kind", repair.kind.name()), ("step", repair.step.name())],
                    1_u64,
                )
            }),
        )?;
        self.gauges(
            "raftkv_repair_copied_bytes",
            "Bytes that the latest repair has received.",
            repairs().map(|repair| ([("kind", repair.kind.name())], repair.copied_bytes)),
        )?;
        self.gauges(
            "raftkv_repair_timestamp_seconds",
            "Time of the last progress of the latest repair, in seconds since 1970.",
            statistics.repair_times.iter().map(|(kind, at)| {
                let seconds = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                ([("kind", kind.name())], seconds)
            }),
        )
    }
}
