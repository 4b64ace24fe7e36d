//! How much history the leader keeps.
//!
//! The budget for the volume (R130) and a limit that the operator has set always hold. The default limits give way to
//! clients that compact history themselves, as far as disks and open files allow:
//! - While another compaction is expected, they do not apply.
//! - Otherwise the last [`RECENT_US`] may exceed them by [`RECENT_FACTOR`]. kube-apiserver compacts for the first
//!   time ten minutes after its start, and nothing announces that.

use raftkv_protocol::{HistoryLimit, Revision};
use raftkv_store::history::{HistoryLimits, HistoryStatistics, MemtableHistoryStatistics};

use crate::HistoryDefaults;
use crate::state::shared::SharedState;

const RECENT_US: u64 = 15 * 60 * 1_000_000;
const RECENT_FACTOR: u64 = 8;

/// The facts that decide whether default limits give way.
#[derive(Clone, Copy, Debug)]
struct Leeway {
    defaults: HistoryDefaults,
    is_compaction_expected: bool,
    /// The budget for the volume.
    max_bytes: u64,
}

/// The oldest revision that the limits leave; `None` if they hold already.
pub(crate) fn oldest_within_limits(shared: &SharedState, history: &HistoryStatistics) -> Option<Revision> {
    let (mut limits, now_us) = (shared.config.retention.history, shared.store.log_time_us());
    let most_bytes = shared.space.max_history_bytes();
    limits.max_bytes = limits.max_bytes.min(most_bytes);
    let leeway = Leeway {
        defaults: shared.config.history_defaults,
        is_compaction_expected: now_us < shared.store.compaction_expected_until_us(),
        max_bytes: most_bytes,
    };
    oldest_with(leeway, history, limits, now_us)
}

/// The limit that forces the trim to `oldest`, a result of [`oldest_within_limits`]; `None`: only the age does.
pub(crate) fn exceeded_limit(
    shared: &SharedState,
    history: &HistoryStatistics,
    oldest: Revision,
) -> Option<HistoryLimit> {
    // What the history would hold if the trim spared one more memtable.
    let reaches =
        |it: &MemtableHistoryStatistics| it.revisions.is_some_and(|(_, last)| last.0 + 1 >= oldest.0);
    let spared = history.memtables.iter().skip_while(|memtable| !reaches(memtable));
    let bytes: u64 = spared.clone().map(|it| it.event_bytes + it.image_bytes).sum();
    let events: u64 = spared.map(|it| it.events).sum();
    let (limits, defaults) = (shared.config.retention.history, shared.config.history_defaults);
    let candidates = [
        (
            HistoryLimit::Volume,
            bytes > shared.space.max_history_bytes(),
            false,
        ),
        (HistoryLimit::Size, bytes > limits.max_bytes, defaults.bytes),
        (HistoryLimit::Events, events > limits.max_events, defaults.events),
    ];
    // A default can be exceeded without any effect, so it comes last.
    let exceeded = candidates.into_iter().filter(|(_, is_exceeded, _)| *is_exceeded);
    let (limit, ..) = exceeded.min_by_key(|(.., is_default)| *is_default)?;
    Some(limit)
}

/// The oldest revision that leaves at most `max_bytes` of the history since `kept`; `None` if there is no more. `unflushed_bytes`
/// is the history of the active memtable. Unlike the usual limits, this spares no memtable: a delete that alone
/// exceeds `max_bytes` is trimmed at once, so that its space returns.
pub(crate) fn oldest_within_bytes(
    (history, unflushed_bytes): (&HistoryStatistics, u64),
    (kept, revision): (Revision, Revision),
    most_bytes: u64,
) -> Option<Revision> {
    let flushed = history.memtables.iter().filter(|memtable| memtable.is_flushed);
    let sizes = flushed.filter_map(|it| Some((it.revisions?.1, it.event_bytes + it.image_bytes)));
    let mut bytes = 0;
    let newest_first = sizes.chain([(revision, unflushed_bytes)]).rev();
    for (last, size_bytes) in newest_first.take_while(|(last, _)| *last > kept) {
        bytes += size_bytes;
        if bytes > most_bytes {
            return Some(revision.min(Revision(last.0 + 1)));
        }
    }
    None
}

/// The log time before which nothing is trimmed for its age alone.
pub(crate) fn age_applies_from_us(shared: &SharedState) -> u64 {
    match shared.config.history_defaults.age {
        true => shared.store.compaction_expected_until_us(),
        false => 0,
    }
}

fn oldest_with(
    leeway: Leeway,
    history: &HistoryStatistics,
    limits: HistoryLimits,
    now_us: u64,
) -> Option<Revision> {
    let Leeway { defaults, .. } = leeway;
    let lifted = |is_lifted, limit| if is_lifted { u64::MAX } else { limit };
    let of_operator = HistoryLimits {
        max_age_us: lifted(defaults.age, limits.max_age_us),
        max_events: lifted(defaults.events, limits.max_events),
        max_bytes: lifted(defaults.bytes, limits.max_bytes),
    };
    let widened = |limit: u64| lifted(leeway.is_compaction_expected, limit.saturating_mul(RECENT_FACTOR));
    let spared = HistoryLimits {
        max_age_us: lifted(leeway.is_compaction_expected, RECENT_US),
        max_events: widened(limits.max_events),
        max_bytes: widened(limits.max_bytes).min(leeway.max_bytes),
    };
    // `None` is the least, so each minimum keeps more history.
    let by_defaults = oldest_within(history, limits, u64::MAX, now_us).min(oldest_within(
        history,
        spared,
        defaults.max_files.unwrap_or(u64::MAX),
        now_us,
    ));
    by_defaults.max(oldest_within(history, of_operator, u64::MAX, now_us))
}

/// Returns the oldest revision that remains when history files are deleted, oldest first, until the limits
/// hold; `None` if the limits hold already.
///
/// The last revision of a memtable that is merely too old remains. The change that has replaced it may be recent, and an
/// undo of that change needs the state before it.
fn oldest_within(
    history: &HistoryStatistics,
    limits: HistoryLimits,
    max_files: u64,
    now_us: u64,
) -> Option<Revision> {
    let (mut bytes, mut events) = (history.bytes, history.events);
    let mut files = 2 * history.memtables.len() as u64;
    let flushed = history.memtables.iter().filter(|memtable| memtable.is_flushed);
    let newest = flushed.clone().next_back()?.number;
    let mut oldest = None;
    for memtable in flushed.take_while(|memtable| memtable.number < newest) {
        let is_young = now_us.saturating_sub(memtable.log_times_us.1) <= limits.max_age_us;
        let fits = events <= limits.max_events && bytes <= limits.max_bytes && files <= max_files;
        if is_young && fits {
            break;
        }
        events -= memtable.events;
        bytes -= memtable.event_bytes + memtable.image_bytes;
        files -= 2;
        oldest = memtable
            .revisions
            .map(|(_, last)| if fits { last } else { Revision(last.0 + 1) })
            .or(oldest);
    }
    oldest
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_store::MemtableNumber;

    const MINUTE: u64 = 60_000_000;

    /// 100 minutes, each of which has one memtable, one revision and one byte.
    fn history() -> HistoryStatistics {
        let memtable = |number| MemtableHistoryStatistics {
            number: MemtableNumber(number),
            revisions: Some((Revision(number), Revision(number))),
            log_times_us: (number * MINUTE, number * MINUTE),
            events: 1,
            event_bytes: 1,
            image_bytes: 0,
            is_flushed: true,
        };
        HistoryStatistics {
            oldest_kept: Revision(1),
            bytes: 100,
            events: 100,
            pending_bytes: 0,
            memtables: (1..=100).map(memtable).collect(),
        }
    }

    /// The minutes that stay of them.
    fn minutes_kept(max_bytes: u64, change: impl Fn(&mut Leeway)) -> u64 {
        let limits = HistoryLimits {
            max_age_us: 60 * MINUTE,
            max_events: 80,
            max_bytes,
        };
        let mut leeway = Leeway {
            defaults: HistoryDefaults {
                age: true,
                events: true,
                bytes: true,
                max_files: None,
                revisions: None,
            },
            is_compaction_expected: true,
            max_bytes: u64::MAX,
        };
        change(&mut leeway);
        oldest_with(leeway, &history(), limits, 101 * MINUTE).map_or(100, |oldest| 101 - oldest.0)
    }

    #[test]
    fn defaults_give_way_to_compactions_until_disk_or_files_run_out() {
        assert_eq!(minutes_kept(5, |_| {}), 100);
        assert_eq!(minutes_kept(5, |leeway| leeway.max_bytes = 70), 70);
        assert_eq!(minutes_kept(5, |leeway| leeway.max_bytes = 0), 5);
        assert_eq!(minutes_kept(5, |leeway| leeway.defaults.max_files = Some(80)), 40);
    }

    #[test]
    fn a_low_majority_keeps_the_newest_history_that_fits() {
        let oldest = |kept, unflushed_bytes| {
            let revisions = (Revision(kept), Revision(105));
            oldest_within_bytes((&history(), unflushed_bytes), revisions, 10).map(|oldest| oldest.0)
        };
        assert_eq!(
            [0, 4, 10, 11].map(|bytes| oldest(1, bytes)),
            [91, 95, 101, 105].map(Some)
        );
        assert_eq!([oldest(90, 0), oldest(105, 11)], [None, None]);
    }

    #[test]
    fn limits_of_the_operator_always_hold() {
        assert_eq!(minutes_kept(5, |leeway| leeway.defaults.age = false), 61);
        assert_eq!(minutes_kept(5, |leeway| leeway.defaults.events = false), 80);
        assert_eq!(minutes_kept(5, |leeway| leeway.defaults.bytes = false), 5);
    }

    #[test]
    fn without_compactions_only_recent_history_exceeds_the_defaults() {
        let kept = |max_bytes| minutes_kept(max_bytes, |leeway| leeway.is_compaction_expected = false);
        assert_eq!([1, 5, 30, 90].map(kept), [8, 16, 30, 61]);
    }
}
