//! The samples of a life, and the comparison of the old node with the young one.

use std::collections::BTreeMap;
use std::fmt;

/// CPU time by which any call may grow, in microseconds. A cheap call mostly wakes threads, and that costs more or less with
/// the other work of the machine: the same `get` has taken 84 and 309 µs within a minute.
const WAKE_UPS_US: f64 = 250.0;

/// Something that must not grow with age. For several nodes it is the largest value, but the sum of the CPU times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quantity {
    /// Resident anonymous memory, in bytes.
    Heap,
    /// Number of files and folders in the data directory.
    Files,
    /// Number of open descriptors.
    Descriptors,
    /// Disk space of the data directory, in bytes.
    Disk,
    /// Bytes that a start reads.
    ReadAtAStart,
    /// CPU time of one kind of call, in microseconds.
    Cpu(&'static str),
}

impl Quantity {
    /// The most that an old node may have, if a young one has this value.
    fn limit(self, young: f64) -> f64 {
        match self {
            Quantity::Cpu(_) => (2.0 * young).max(young + WAKE_UPS_US),
            Quantity::Heap
            | Quantity::Files
            | Quantity::Descriptors
            | Quantity::Disk
            | Quantity::ReadAtAStart => 1.5 * young,
        }
    }

    /// Converts a value to the unit in which the name of the quantity shows it.
    #[must_use]
    pub fn shown(self, value: f64) -> f64 {
        match self {
            Quantity::Heap | Quantity::Disk | Quantity::ReadAtAStart => value / f64::from(1 << 20),
            Quantity::Files | Quantity::Descriptors | Quantity::Cpu(_) => value,
        }
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quantity::Heap => write!(f, "heap, MiB"),
            Quantity::Files => write!(f, "files"),
            Quantity::Descriptors => write!(f, "descriptors"),
            Quantity::Disk => write!(f, "disk, MiB"),
            Quantity::ReadAtAStart => write!(f, "read at a start, MiB"),
            Quantity::Cpu(kind) => write!(f, "CPU to {kind}, µs"),
        }
    }
}

/// A quantity at the end of a life, beside its value in a young node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Comparison {
    /// What is compared.
    pub quantity: Quantity,
    /// Whether the young node is the old one after a restart. Otherwise it is the node in the second tenth of its life.
    pub is_with_a_restart: bool,
    young: f64,
    old: f64,
}

impl Comparison {
    /// Returns whether the quantity has grown beyond its limit.
    #[must_use]
    pub fn fails(&self) -> bool {
        self.old > self.quantity.limit(self.young)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (young, old) = (self.quantity.shown(self.young), self.quantity.shown(self.old));
        let when = if self.is_with_a_restart {
            "after a restart"
        } else {
            "in the second tenth"
        };
        write!(f, "{}: {old:.1} at the end, but {young:.1} {when}", self.quantity)
    }
}

/// The samples of a life. It is displayed as a table with the peaks of each tenth.
#[derive(Clone, Debug)]
pub struct Record {
    flushes_a_tenth: u64,
    /// Values with their age in flushes, ascending.
    samples: BTreeMap<Quantity, Vec<(u64, f64)>>,
    after_a_restart: BTreeMap<Quantity, f64>,
    /// The fewest flushes that a node has really made. A node without a new log entry has nothing to flush.
    pub flushes_made: u64,
}

impl Record {
    pub(super) fn new(flushes_a_tenth: u64) -> Record {
        Record {
            flushes_a_tenth,
            samples: BTreeMap::new(),
            after_a_restart: BTreeMap::new(),
            flushes_made: 0,
        }
    }

    pub(super) fn add(&mut self, quantity: Quantity, flush: u64, value: f64) {
        self.samples.entry(quantity).or_default().push((flush, value));
    }

    pub(super) fn add_after_a_restart(&mut self, kind: &'static str, cpu_us: f64) {
        self.after_a_restart.insert(Quantity::Cpu(kind), cpu_us);
    }

    /// The values of a quantity, each with its age in flushes.
    #[must_use]
    pub fn samples(&self, quantity: Quantity) -> &[(u64, f64)] {
        self.samples.get(&quantity).map_or(&[], Vec::as_slice)
    }

    /// The highest value in a tenth of the life, counted from 1.
    fn peak(&self, quantity: Quantity, tenth: u64) -> Option<f64> {
        let samples = self.samples(quantity).iter();
        let within = samples.filter(|(flush, _)| flush / self.flushes_a_tenth + 1 == tenth);
        within.map(|(_, value)| *value).reduce(f64::max)
    }

    /// Compares the peaks of the last tenth with those of the second, and the last calls with those after a restart. A kind
    /// of call that is too rare for a sample in both tenths is left out.
    #[must_use]
    pub fn comparisons(&self) -> Vec<Comparison> {
        let with_its_youth = self.samples.keys().filter_map(|&quantity| {
            Some(Comparison {
                quantity,
                is_with_a_restart: false,
                young: self.peak(quantity, 2)?,
                old: self.peak(quantity, 10)?,
            })
        });
        let with_a_restart = self.after_a_restart.iter().filter_map(|(&quantity, &young)| {
            Some(Comparison {
                quantity,
                is_with_a_restart: true,
                young,
                old: self.samples(quantity).last()?.1,
            })
        });
        with_its_youth.chain(with_a_restart).collect()
    }

    /// The comparisons that fail.
    #[must_use]
    pub fn failures(&self) -> Vec<Comparison> {
        self.comparisons().into_iter().filter(Comparison::fails).collect()
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| peak in each tenth | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9 | 10 | after a restart |"
        )?;
        writeln!(f, "|---|{}", "--:|".repeat(11))?;
        for &quantity in self.samples.keys() {
            write!(f, "| {quantity} |")?;
            let peaks = (1..=10).map(|tenth| self.peak(quantity, tenth));
            for value in peaks.chain([self.after_a_restart.get(&quantity).copied()]) {
                match value.map(|value| quantity.shown(value)) {
                    Some(value) => write!(f, " {value:.0$} |", usize::from(value < 100.0))?,
                    None => write!(f, " |")?,
                }
            }
            writeln!(f)?;
        }
        (self.failures().iter()).try_for_each(|failure| writeln!(f, "\nToo much: {failure}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a life fails whose quantity has these peaks in the second and the last tenth.
    fn fails(quantity: Quantity, young: f64, old: f64) -> bool {
        let mut record = Record::new(100);
        for (flush, value) in [
            (99, 1e9),
            (100, young),
            (199, 0.0),
            (200, 1e9),
            (899, 1e9),
            (900, old),
            (999, 0.0),
        ] {
            record.add(quantity, flush, value);
        }
        !record.failures().is_empty()
    }

    #[test]
    fn the_peak_of_the_last_tenth_is_compared_with_that_of_the_second() {
        for (quantity, young, max) in [
            (Quantity::Heap, 10.0, 15.0),
            (Quantity::Cpu("list"), 1000.0, 2000.0),
            (Quantity::Cpu("get"), 100.0, 350.0),
        ] {
            assert!(!fails(quantity, young, max), "{quantity}");
            assert!(fails(quantity, young, max + 1.0), "{quantity}");
        }
    }

    #[test]
    fn a_call_that_a_restart_makes_much_cheaper_fails() {
        let mut record = Record::new(100);
        (0..10).for_each(|tenth| record.add(Quantity::Cpu("put"), tenth * 100, 7000.0));
        record.add_after_a_restart("put", 3500.0);
        assert_eq!(record.failures(), []);
        record.add_after_a_restart("put", 3400.0);
        assert!(record.failures()[0].is_with_a_restart);
    }
}
