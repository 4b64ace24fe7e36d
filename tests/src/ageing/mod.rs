//! Does a node that has run for a year cost more than it did when it was young?
//!
//! A quiet node flushes its memtable every five minutes, and a backup forces such a flush. So a *life* counts its age in
//! flushes, and makes a few calls before each. It runs real servers on tmpfs, because the simulator leaves out the LSM engine
//! and the listeners. The budgets of history, log and caches are so small that they fill in the first tenth of a life. The
//! live data is the same in each tenth, so whatever grows after that is a fault, and no figure has to be known in advance.
//!
//! ```text
//! habits/      what the clients do before each flush
//! site.rs      the nodes and their clients: flushes, restarts and elections
//! meter.rs     the CPU time of calls
//! footprint.rs memory, files and descriptors, and the bytes that a start reads
//! record.rs    the samples of a life, and their comparison
//! ```

mod footprint;
mod habits;
mod meter;
mod record;
mod site;

use std::path::PathBuf;

pub use habits::Habit;
pub use record::{Comparison, Quantity, Record};

use habits::Clients;
use meter::REPEATS;
use site::Site;

/// Numbers of flushes of a quiet node in a day, and in an hour.
pub const DAY: u64 = 288;
const HOUR: u64 = DAY / 24;

/// Number of samples of memory, files and descriptors in each tenth of a life.
const FOOTPRINTS_A_TENTH: u64 = 48;

/// Number of samples of the CPU times and of a start in the two tenths that are compared. The others have one.
const SAMPLES_TO_COMPARE: u64 = 3;

/// Number of flushes after which a restarted node has filled its caches and memtables again.
const WARM_UP: u64 = 8;

/// What a cluster lives through.
#[derive(Clone, Debug)]
pub struct Life {
    /// The program of the nodes.
    pub server: PathBuf,
    /// A planted bug that is switched on in the nodes.
    pub planted_bug: Option<&'static str>,
    /// Number of nodes.
    pub nodes: usize,
    /// Length of the life, in days.
    pub days: u64,
    /// Number of flushes in a day. A life with fewer than [`DAY`] meets its restarts and elections sooner.
    pub day: u64,
    /// What the clients do. Without any habit the cluster is only read and monitored.
    pub habits: Vec<Habit>,
    /// Whether all nodes restart every night.
    pub restarts: bool,
}

impl Life {
    fn flushes_a_tenth(&self) -> u64 {
        self.days * self.day / 10
    }

    /// Lives the life, and returns its samples.
    ///
    /// # Errors
    /// The reason why this machine cannot mount a file system, or create a network namespace.
    ///
    /// # Panics
    /// Panics if a call keeps failing, or gets a wrong answer.
    pub fn live(&self) -> Result<Record, String> {
        footprint::check_namespaces()?;
        let mut site = Site::start(self)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(runtime.expect("a runtime for the clients").block_on(async {
            site.connect().await;
            let mut clients = Clients::begin(self, &site).await;
            let mut record = Record::new(self.flushes_a_tenth());
            for flush in 0..10 * self.flushes_a_tenth() {
                self.pass(flush, &mut site, &mut clients, &mut record).await;
            }
            record.flushes_made = site.flushes_made();
            self.compare_with_a_restart(&mut site, &mut clients, &mut record)
                .await;
            record
        }))
    }

    /// Lives through the five minutes before this flush.
    async fn pass(&self, flush: u64, site: &mut Site, clients: &mut Clients, record: &mut Record) {
        let tenth = self.flushes_a_tenth();
        let left_in_tenth = tenth - flush % tenth;
        if flush > 0 && flush.is_multiple_of(self.day) {
            site.pass_the_night(flush / self.day).await;
        }
        // The last sample of a tenth ends with it.
        let samples = if [1, 9].contains(&(flush / tenth)) {
            SAMPLES_TO_COMPARE
        } else {
            1
        };
        let is_sample_in =
            |flushes| (0..samples).any(|sample| left_in_tenth == flushes + tenth * sample / samples);
        if is_sample_in(REPEATS) {
            site.begin_samples().await;
        }
        clients.step(site, flush, left_in_tenth).await;
        site.flush().await;
        for (kind, cpu) in site.take_samples() {
            record.add(Quantity::Cpu(kind), flush, cpu.as_secs_f64() * 1e6);
        }
        if flush.is_multiple_of(tenth.div_ceil(FOOTPRINTS_A_TENTH)) {
            for (quantity, value) in site.footprint() {
                record.add(quantity, flush, value as f64);
            }
        }
        if is_sample_in(1) {
            record.add(Quantity::ReadAtAStart, flush, site.bytes_read_at_a_start() as f64);
        }
    }

    /// Measures the last calls of the life again, in new processes. A fault that needs only hours to do its whole harm is as
    /// bad in the second tenth as in the last, but a restart shows it.
    async fn compare_with_a_restart(&self, site: &mut Site, clients: &mut Clients, record: &mut Record) {
        site.restart(site::Stop::Graceful).await;
        let end = 10 * self.flushes_a_tenth();
        for flush in end..end + WARM_UP + REPEATS {
            if flush == end + WARM_UP {
                site.forget_samples();
                site.begin_samples().await;
            }
            clients.step(site, flush, 1).await;
            site.flush().await;
        }
        for (kind, cpu) in site.take_samples() {
            record.add_after_a_restart(kind, cpu.as_secs_f64() * 1e6);
        }
    }
}
