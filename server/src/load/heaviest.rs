//! A bounded table that keeps the heaviest of any number of consumers: the algorithm Space-Saving, with evictions in
//! batches.
//!
//! A full table drops its lighter half. A new row is ranked as if it had the weight of the heaviest dropped one, because
//! its consumer may have been dropped before. So no row is too high, and none lacks more than `1 / kept` of the total.

use std::collections::BTreeMap;

use raftkv_protocol::Load;

#[derive(Debug)]
pub(super) struct Heaviest<K> {
    /// Number of rows that an eviction leaves. The table has at most twice as many.
    kept: usize,
    /// Each load, with the weight that it may lack.
    rows: BTreeMap<K, (Load, u64)>,
    /// The highest rank of a dropped row.
    floor: u64,
    total: Load,
}

fn rank((load, lacking): &(Load, u64)) -> u64 {
    load.weight().saturating_add(*lacking)
}

impl<K: Ord> Heaviest<K> {
    pub(super) fn new(kept: usize) -> Heaviest<K> {
        Heaviest {
            kept,
            rows: BTreeMap::new(),
            floor: 0,
            total: Load::default(),
        }
    }

    pub(super) fn add(&mut self, key: K, load: &Load) {
        self.total.add(load);
        let row = self.rows.entry(key).or_insert((Load::default(), self.floor));
        row.0.add(load);
        if self.rows.len() >= 2 * self.kept {
            let mut rows = Vec::from_iter(std::mem::take(&mut self.rows));
            rows.sort_by_cached_key(|(_, row)| std::cmp::Reverse(rank(row)));
            self.floor = rank(&rows[self.kept].1);
            rows.truncate(self.kept);
            self.rows = rows.into_iter().collect();
        }
    }

    /// The rows, and the exact sum of all loads.
    pub(super) fn finish(self) -> (impl Iterator<Item = (K, Load)>, Load) {
        let rows = self.rows.into_iter().map(|(key, (load, _))| (key, load));
        (rows, self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(count: u64) -> Load {
        let mut load = Load::default();
        load.bytes_in = count;
        load
    }

    #[test]
    fn in_any_stream_the_table_is_bounded_and_each_row_is_nearly_right() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (kept, keys) = (random.usize(1..20), random.u32(1..500));
            let (mut table, mut exact) = (Heaviest::new(kept), BTreeMap::<u32, u64>::new());
            for _ in 0..500 {
                let (max_key, max_bytes) = (random.u32(0..keys) >> random.u32(0..8), 1 << random.u32(0..12));
                let (key, count) = (random.u32(0..=max_key), random.u64(0..max_bytes));
                table.add(key, &bytes(count));
                *exact.entry(key).or_default() += count;
                assert!(table.rows.len() < 2 * kept, "seed {seed}");
            }
            let (rows, total) = table.finish();
            let rows = BTreeMap::from_iter(rows);
            assert_eq!(total, bytes(exact.values().sum()), "seed {seed}");
            for (key, right) in exact {
                let shown = rows.get(&key).map_or(0, Load::weight);
                let is_near = shown <= right && right - shown <= total.weight() / kept as u64;
                assert!(is_near, "seed {seed}, key {key}: {shown} for {right}");
            }
        }
    }

    #[test]
    fn many_light_calls_displace_the_rows_of_earlier_heavy_ones() {
        let mut table = Heaviest::new(4);
        (0..7).for_each(|key| table.add(key, &bytes(100)));
        for round in 0..1000 {
            table.add(7, &bytes(10));
            (0..5).for_each(|other| table.add(100 + round * 5 + other, &bytes(1)));
        }
        let heaviest = table.finish().0.max_by_key(|(_, load)| load.weight());
        assert_eq!(heaviest.map(|(key, _)| key), Some(7));
    }
}
