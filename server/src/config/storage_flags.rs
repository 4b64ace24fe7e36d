//! Flags for the memory and the disk of a node, and the settings of its log and its store that follow from them.

use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use raftkv_log::LogConfig;
use raftkv_replica::{RetentionConfig, ScrubConfig};
use raftkv_store::StoreConfig;
use raftkv_store::base::BaseConfig;
use raftkv_store::history::HistoryLimits;

use super::{Switch, time_unit};

/// Memory and disk space of a node.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Memory and disk")]
pub(crate) struct StorageFlags {
    /// Memory for writes that are not flushed to disk yet, in MiB. More memory means less CPU time for each
    /// write, but also more log to replay after a crash: up to a third more than this value, if the same keys
    /// are written again and again. The default shrinks to a half for large values, and an idle node frees it.
    #[arg(long, value_name = "MIB", default_value_t = 192, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(crate) overlay_mib: u64,

    /// Memory for records read from disk, in MiB. In addition, indexes of the data on disk use up to twice as
    /// much, and its cached blocks half as much, up to 32 MiB. With the default, an idle node frees the records.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(crate) cache_mib: u64,

    /// Minimum time that history stays readable, in seconds; it may stay an eighth longer. Time without a
    /// leader does not count. The leader's setting applies to all nodes. Files of older history are deleted
    /// later, as a whole. The default does not apply while etcd clients call Compact.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = time_unit::seconds)]
    pub(crate) history_seconds: u64,

    /// Maximum number of changes kept in history. The default is eight times as high for the last 15 minutes,
    /// and does not apply while etcd clients call Compact.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000_000)]
    pub(crate) history_events: u64,

    /// Maximum size of history on disk, in MiB. The default is eight times as high for the last 15 minutes,
    /// and does not apply while etcd clients call Compact.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(0..=1 << 30))]
    pub(crate) history_mib: u64,

    /// Log to retain so that lagging nodes can catch up without a snapshot, in MiB. A node that lags further
    /// receives a snapshot; until it has caught up, the log may grow to 16 times this value, or to the size
    /// of the snapshot.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
    pub(crate) log_tail_mib: u64,

    /// Size of one log file, in MiB. The log is truncated by whole files.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub(crate) log_segment_mib: u64,

    /// Free disk space below which writes are refused (no_space), in MiB. Deletes and reads continue. On a
    /// volume below 4 GiB this default shrinks in proportion, like those of --overlay-mib, --log-tail-mib and
    /// --log-segment-mib.
    #[arg(long, value_name = "MIB", default_value_t = 512, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
    pub(crate) disk_reserve_mib: u64,

    /// Interval between comparisons of all stored records among the nodes, in hours, or off. They read at
    /// most 1 MiB per second. A node whose records differ from the majority stops serving. The leader's
    /// setting applies to all nodes.
    #[arg(long, value_name = "HOURS", default_value = "24")]
    pub(crate) scrub_hours: ScrubHours,

    /// Number of revisions to which history is trimmed every five minutes. Default: no such limit
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) history_revisions: Option<u64>,

    /// Repair damaged and lost files without an operator: give up damaged history, fetch damaged data from another
    /// member, and join the cluster again after the loss of the disk or the log. With off, such a node stops or
    /// waits for `kvctl member replace`.
    #[arg(long, value_enum, default_value_t = Switch::On)]
    pub(crate) repair: Switch,
}

impl StorageFlags {
    pub(crate) fn may_repair(&self) -> bool {
        self.repair == Switch::On
    }

    pub(crate) fn log(&self) -> LogConfig {
        let retention = self.retention();
        LogConfig {
            segment_size_bytes: mebibytes(self.log_segment_mib),
            regrowth_bytes: retention.freeze_log_bytes,
            reserve_bytes: retention.reserve_bytes,
            ..LogConfig::default()
        }
    }

    pub(crate) fn store(&self) -> StoreConfig {
        StoreConfig {
            memtables_bytes: mebibytes(self.overlay_mib),
            cache_bytes: mebibytes(self.cache_mib),
        }
    }

    pub(crate) fn base(&self) -> BaseConfig {
        BaseConfig {
            block_cache_bytes: (mebibytes(self.cache_mib) / 2).min(BaseConfig::default().block_cache_bytes),
            index_bytes: mebibytes(self.cache_mib) * 2,
            // The other three quarters remain for the log and flushes.
            compaction_reserve_bytes: mebibytes(self.disk_reserve_mib) / 4,
            ..BaseConfig::default()
        }
    }

    pub(crate) fn retention(&self) -> RetentionConfig {
        RetentionConfig {
            // Repeated writes to one key fill only the log, not the memtable. 256 MiB of log (at the default) are
            // replayed in about a second; with less, workloads on few keys would flush more often than any other
            // limit requires (`bench/README.md`).
            freeze_log_bytes: mebibytes(self.overlay_mib.saturating_mul(4) / 3),
            log_tail_bytes: mebibytes(self.log_tail_mib),
            history: HistoryLimits {
                max_age_us: self.history_seconds.saturating_mul(1_000_000),
                max_events: self.history_events,
                max_bytes: mebibytes(self.history_mib),
            },
            reserve_bytes: mebibytes(self.disk_reserve_mib),
            ..RetentionConfig::default()
        }
    }

    pub(crate) fn scrub(&self) -> ScrubConfig {
        ScrubConfig {
            interval: self.scrub_hours.interval(),
            ..ScrubConfig::default()
        }
    }
}

fn mebibytes(mib: u64) -> u64 {
    mib << 20
}

/// Interval between comparisons of all stored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScrubHours {
    /// No comparisons.
    Off,
    /// Hours from the start of one pass to the start of the next.
    Every(NonZeroU32),
}

impl ScrubHours {
    /// The interval as a duration; `None`: no comparisons.
    #[must_use]
    pub(crate) fn interval(self) -> Option<Duration> {
        match self {
            ScrubHours::Off => None,
            ScrubHours::Every(hours) => Some(Duration::from_secs(u64::from(hours.get()) * 3600)),
        }
    }
}

impl FromStr for ScrubHours {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ScrubHours, &'static str> {
        match text {
            "off" => Ok(ScrubHours::Off),
            _ => time_unit::hours(text)
                .ok()
                .and_then(|hours| NonZeroU32::new(hours.try_into().ok()?))
                .map(ScrubHours::Every)
                .ok_or("expected a number of hours, at least 1, or off"),
        }
    }
}
