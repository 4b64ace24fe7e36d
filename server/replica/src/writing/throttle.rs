//! Slows writes while a memtable is being flushed: early and evenly, so that the memtables never become full
//! and writes never stall.

use std::time::Duration;

use raftkv_raft::Time;
use raftkv_store::MemtableNumber;

/// Assumed flush rate before the first flush, in memtable bytes per second.
const FIRST_GUESS: u64 = 64 << 20;
/// Amount that may be accepted at once, so that batches are not split into tiny ones.
const BURST: Duration = Duration::from_millis(5);
/// An allowance of this size suffices for one write of any size.
pub(crate) const MIN_BURST_BYTES: u64 = 64 << 10;
/// Period over which the growth of the memtable is measured.
const GROWTH_WINDOW: Duration = Duration::from_millis(20);
/// Minimum assumed growth, in thousandths of the accepted bytes. A load that suddenly turns to new keys can
/// thus add only a few bursts before the growth is measured.
const MIN_GROWTH_PER_MILLE: u64 = 100;

/// Measured flush rate.
#[derive(Clone, Copy, Debug)]
pub struct FlushRate {
    bytes_per_second: u64,
}

impl Default for FlushRate {
    fn default() -> Self {
        FlushRate {
            bytes_per_second: FIRST_GUESS,
        }
    }
}

impl FlushRate {
    /// Adds the measurement of a flush. The newest one counts half.
    pub fn observe(&mut self, bytes: u64, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        let seen = bytes.saturating_mul(1_000_000) / micros;
        // A tiny flush shows the overhead, not the rate.
        if bytes >= MIN_BURST_BYTES {
            self.bytes_per_second = (self.bytes_per_second / 2 + seen / 2).max(MIN_BURST_BYTES);
        }
    }

    /// Maximum rate of accepted bytes per second when the active memtable holds `filled` of its `limit` bytes
    /// during a flush: unlimited up to one half, the flush rate at three quarters, and decreasing to 0 at the
    /// limit.
    fn admits(self, filled: u64, limit: u64) -> Option<u64> {
        let half = limit / 2;
        if filled < half {
            return None;
        }
        let room = u128::from(limit.saturating_sub(filled));
        let rate = u128::from(self.bytes_per_second) * 4 * room / u128::from(limit.max(1));
        Some(u64::try_from(rate).unwrap_or(u64::MAX))
    }
}

/// Growth of the active memtable relative to the accepted bytes. A put that replaces a record in the same
/// memtable does not increase the work of the flush. Growth is measured over periods, because the mix of keys
/// varies; accepted bytes show in the growth of the same period, except for those of the last few
/// milliseconds.
#[derive(Debug, Default)]
struct Growth {
    memtable: Option<MemtableNumber>,
    filled: u64,
    /// Growth and accepted bytes in this period.
    grown: u64,
    admitted: u64,
    began_at: Time,
    /// Growth in the previous period; `None`: unknown.
    per_mille: Option<u64>,
}

impl Growth {
    /// Notes the size of the active memtable.
    fn observe(&mut self, now: Time, memtable: MemtableNumber, filled: u64) {
        if self.memtable == Some(memtable) {
            self.grown += filled.saturating_sub(self.filled);
        } else {
            // A new memtable is empty, so each key adds to it.
            *self = Growth {
                memtable: Some(memtable),
                began_at: now,
                ..Growth::default()
            };
        }
        self.filled = filled;
        if now.since(self.began_at) >= GROWTH_WINDOW && self.admitted >= MIN_BURST_BYTES {
            let seen = self.grown.saturating_mul(1000) / self.admitted;
            self.per_mille = Some(seen.clamp(MIN_GROWTH_PER_MILLE, 1000));
            (self.grown, self.admitted, self.began_at) = (0, 0, now);
        }
    }

    fn per_mille(&self) -> u64 {
        self.per_mille.unwrap_or(1000)
    }
}

/// Limits the accepted bytes during a flush.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Growth that may still be accepted.
    credit_bytes: u64,
    /// Growth by which large writes have exceeded the credit. Only small writes pass until it is earned.
    debt_bytes: u64,
    counted_at: Time,
    growth: Growth,
}

impl Throttle {
    /// Notes the size of the active memtable. Called before each batch.
    pub fn observe(&mut self, now: Time, memtable: MemtableNumber, filled: u64) {
        self.growth.observe(now, memtable, filled);
    }

    /// Bytes that may be accepted now; `None`: unlimited.
    pub fn allowance(&mut self, now: Time, rate: FlushRate, filled: u64, limit: u64) -> Option<u64> {
        let Some(per_second) = rate.admits(filled, limit) else {
            (self.credit_bytes, self.debt_bytes) = (MIN_BURST_BYTES, 0);
            self.counted_at = now;
            return None;
        };
        let elapsed = now.since(self.counted_at).min(BURST * 4);
        self.counted_at = now;
        let earned = u128::from(per_second) * elapsed.as_micros() / 1_000_000;
        let max = (u128::from(per_second) * BURST.as_micros() / 1_000_000).max(u128::from(MIN_BURST_BYTES));
        let credit = u128::from(self.credit_bytes) + earned;
        let spare = credit.saturating_sub(u128::from(MIN_BURST_BYTES / 2));
        let repaid = self.debt_bytes.min(u64::try_from(spare).unwrap_or(u64::MAX));
        self.debt_bytes -= repaid;
        self.credit_bytes = u64::try_from((credit - u128::from(repaid)).min(max)).unwrap_or(u64::MAX);
        let allowance = self.credit_bytes.saturating_mul(1000) / self.growth.per_mille();
        Some(match self.debt_bytes {
            0 => allowance,
            _ => allowance.min(MIN_BURST_BYTES - 1),
        })
    }

    /// Counts accepted bytes, as if all of them were new.
    pub fn admitted(&mut self, bytes: u64) {
        self.growth.admitted += bytes;
        let growth = bytes.saturating_mul(self.growth.per_mille()) / 1000;
        self.debt_bytes += growth.saturating_sub(self.credit_bytes);
        self.credit_bytes = self.credit_bytes.saturating_sub(growth);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 64 << 20;
    const RATE: FlushRate = FlushRate {
        bytes_per_second: 40 << 20,
    };

    #[test]
    fn nothing_is_slowed_below_the_half() {
        assert_eq!(
            Throttle::default().allowance(Time(0), RATE, LIMIT / 2 - 1, LIMIT),
            None
        );
    }

    #[test]
    fn at_three_quarters_as_much_comes_in_as_flushes_and_at_the_limit_nothing_does() {
        assert_eq!(RATE.admits(LIMIT / 4 * 3, LIMIT), Some(40 << 20));
        assert_eq!(RATE.admits(LIMIT / 2, LIMIT), Some(80 << 20));
        assert_eq!(RATE.admits(LIMIT, LIMIT), Some(0));
    }

    #[test]
    fn over_a_second_as_much_is_admitted_as_the_rate_says_in_even_pieces() {
        let mut throttle = Throttle::default();
        let (mut admitted, mut max) = (0, 0);
        for millis in 0..1000 {
            let now = Time(millis * 1000);
            let allowance = throttle
                .allowance(now, RATE, LIMIT / 4 * 3, LIMIT)
                .expect("slowed");
            throttle.admitted(allowance);
            admitted += allowance;
            max = max.max(allowance);
        }
        let expected = 40 << 20;
        assert!(
            (expected * 9 / 10..=expected * 11 / 10).contains(&admitted),
            "{admitted}"
        );
        assert!(max <= 256 << 10, "{max} bytes came at once");
    }

    #[test]
    fn large_writes_keep_to_the_rate_and_leave_room_for_small_ones() {
        let mut throttle = Throttle::default();
        let mut large_writes = 0;
        for millis in 1..=1000 {
            let allowance = throttle.allowance(Time(millis * 1000), RATE, LIMIT / 4 * 3, LIMIT);
            let allowance = allowance.expect("slowed");
            assert!(allowance >= 16 << 10, "{allowance}");
            if allowance >= MIN_BURST_BYTES {
                throttle.admitted(1 << 20);
                large_writes += 1;
            }
        }
        assert!((39..=41).contains(&large_writes), "{large_writes}");
    }

    #[test]
    fn what_replaces_is_charged_by_what_the_memtables_grows() {
        let mut throttle = Throttle::default();
        let memtable = MemtableNumber(1);
        let mut filled = LIMIT / 4 * 3;
        let mut admitted = 0;
        for millis in 0..1000 {
            let now = Time(millis * 1000);
            throttle.observe(now, memtable, filled);
            // The fill level is constant here, so the rate is that of the flush.
            let allowance = throttle
                .allowance(now, RATE, LIMIT / 4 * 3, LIMIT)
                .expect("slowed");
            throttle.admitted(allowance);
            admitted += allowance;
            filled += allowance / 4;
        }
        let grown = filled - LIMIT / 4 * 3;
        let flushed = 40 << 20;
        assert!((flushed * 9 / 10..=flushed * 11 / 10).contains(&grown), "{grown}");
        assert!(admitted > flushed * 7 / 2, "{admitted}");
    }

    #[test]
    fn in_a_new_memtable_each_key_is_new() {
        let mut throttle = Throttle::default();
        for millis in 0..100 {
            throttle.observe(Time(millis * 1000), MemtableNumber(1), 0);
            throttle.admitted(MIN_BURST_BYTES);
        }
        assert_eq!(throttle.growth.per_mille(), MIN_GROWTH_PER_MILLE);
        throttle.observe(Time(100_000), MemtableNumber(2), 0);
        assert_eq!(throttle.growth.per_mille(), 1000);
    }

    #[test]
    fn a_faster_flush_admits_more() {
        let mut rate = RATE;
        rate.observe(64 << 20, Duration::from_millis(500));
        assert_eq!(rate.bytes_per_second, 84 << 20);
        rate.observe(10, Duration::from_secs(5));
        assert_eq!(rate.bytes_per_second, 84 << 20, "a tiny flush proves nothing");
    }
}
