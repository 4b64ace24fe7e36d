//! Speed of a flush, depending on the fill level of the memtables.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Target speed of a flush while the memtables have plenty of space. Without space, the speed is unlimited.
const LEISURELY_BYTES_PER_SECOND: u64 = 48 << 20;

/// Fill level of the active memtable, in thousandths. A flush speeds up as it rises.
#[derive(Clone, Debug, Default)]
pub struct Pressure(Arc<AtomicU64>);

impl Pressure {
    /// Sets the fill level: the active memtable uses `filled` of at most `limit` bytes.
    pub fn set(&self, filled: u64, limit: u64) {
        self.0
            .store(filled.saturating_mul(1000) / limit.max(1), Ordering::Relaxed);
    }

    /// Pause of a flush after it has written this many bytes in this time.
    #[must_use]
    pub fn rest(&self, bytes: u64, took: Duration) -> Duration {
        let leisure = 1000_u64.saturating_sub(self.0.load(Ordering::Relaxed).saturating_mul(2));
        let wanted = Duration::from_micros(bytes.saturating_mul(1_000_000) / LEISURELY_BYTES_PER_SECOND);
        wanted.saturating_sub(took) * u32::try_from(leisure).unwrap_or(0) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_rests_while_there_is_room_and_hurries_when_there_is_none() {
        let pressure = Pressure::default();
        let second = LEISURELY_BYTES_PER_SECOND;
        let took = Duration::from_millis(200);
        assert_eq!(pressure.rest(second, took), Duration::from_millis(800));
        pressure.set(25, 100);
        assert_eq!(pressure.rest(second, took), Duration::from_millis(400));
        pressure.set(50, 100);
        assert_eq!(pressure.rest(second, took), Duration::ZERO);
        pressure.set(0, 100);
        assert_eq!(pressure.rest(second, Duration::from_secs(2)), Duration::ZERO);
    }
}
