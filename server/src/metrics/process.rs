//! Statistics of this process from the operating system, under the standard names for all processes.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::logging::dropped_log_lines;
use crate::system::in_proc;

/// Statistics of this process. Values that the system does not provide are left out.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Process {
    pub(super) cpu: Duration,
    /// CPU time of the running threads in seconds, by their names.
    pub(super) thread_cpu_s: BTreeMap<String, f64>,
    pub(super) resident_bytes: Option<u64>,
    pub(super) virtual_bytes: Option<u64>,
    pub(super) threads: Option<u64>,
    pub(super) open_files: Option<u64>,
    pub(super) max_open_files: Option<u64>,
    pub(super) dropped_log_lines: u64,
    /// Start of the process, in seconds since 1970.
    pub(super) started_s: Option<f64>,
}

impl Process {
    /// Reads the current values.
    pub(super) fn look() -> Process {
        let status = read_proc("self/status").unwrap_or_default();
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        Process {
            cpu: cpu_time(),
            thread_cpu_s: thread_cpu_s(),
            resident_bytes: field(&status, "VmRSS:").map(|kib| kib * 1024),
            virtual_bytes: field(&status, "VmSize:").map(|kib| kib * 1024),
            threads: field(&status, "Threads:"),
            open_files: list_proc("self/fd").map(|files| files.count() as u64),
            max_open_files: limit.current,
            dropped_log_lines: dropped_log_lines(),
            started_s: started_s(),
        }
    }
}

fn read_proc(name: &str) -> Option<String> {
    fs::read_to_string(in_proc(name)?).ok()
}

fn list_proc(name: &str) -> Option<fs::ReadDir> {
    fs::read_dir(in_proc(name)?).ok()
}

/// Computes the start of the process, which the kernel gives in ticks since boot.
fn started_s() -> Option<f64> {
    let machine = read_proc("stat")?;
    let process = read_proc("self/stat")?;
    let began: u64 = field(&machine, "btime ")?;
    // The program's name may contain any characters. The text after it begins with the third field.
    let (_, fields) = process.rsplit_once(')')?;
    let ticks: u64 = fields.split_whitespace().nth(22 - 3)?.parse().ok()?;
    Some(began as f64 + ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

fn thread_cpu_s() -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::<String, u64>::new();
    for thread in list_proc("self/task").into_iter().flatten().flatten() {
        // The thread may have ended.
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        if let Some((name, ticks)) = name_and_ticks(&stat) {
            *sums.entry(name).or_default() += ticks;
        }
    }
    let per_second = rustix::param::clock_ticks_per_second() as f64;
    sums.into_iter()
        .map(|(name, ticks)| (name, ticks as f64 / per_second))
        .collect()
}

/// Reads the name of a thread, and the sum of its user and system time.
fn name_and_ticks(stat: &str) -> Option<(String, u64)> {
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut times = fields
        .split_whitespace()
        .skip(14 - 3)
        .map(|time| time.parse::<u64>().ok());
    // The main thread has the name of the program's file, and a label must not contain these characters.
    Some((
        name.replace(['"', '\\', '\n'], "_"),
        times.next()?? + times.next()??,
    ))
}

fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or(0),
        u32::try_from(time.tv_nsec).unwrap_or(0),
    )
}

/// The number in the line that begins with `name`.
fn field(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_system_knows_this_process() {
        let before = Process::look();
        let kept: Vec<_> = (0..3)
            .map(|_| fs::File::open("/proc/self/status").expect("a file"))
            .collect();
        let mut sum = 0_u64;
        while Process::look().cpu < before.cpu + Duration::from_millis(10) {
            sum = (0..100_000).fold(sum, |sum, next| sum.wrapping_mul(31).wrapping_add(next));
        }
        let after = Process::look();
        assert!(
            after.resident_bytes.is_some_and(|bytes| bytes > 1 << 20),
            "{after:?}"
        );
        assert!(after.threads.is_some_and(|threads| threads >= 1));
        assert!(
            after
                .max_open_files
                .is_none_or(|max| max >= 3 + kept.len() as u64)
        );
        assert!(
            after.open_files.is_some_and(|open| open >= 3 + kept.len() as u64),
            "{sum}"
        );
        let age_s = SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_secs_f64()
            - after.started_s.expect("a start");
        assert!((-2.0..86_400.0).contains(&age_s), "{age_s}");
    }

    #[test]
    fn a_thread_has_a_name_and_a_time() {
        let stat = r#"71 (a) "b) S 1 71 71 0 -1 4194368 900 0 3 0 120 35 7 9 20 0 21"#;
        assert_eq!(name_and_ticks(stat), Some(("a) _b".to_owned(), 155)));
    }

    #[test]
    fn a_field_is_found_by_its_name() {
        let status = "Name:\tserver\nVmRSS:\t  1234 kB\nThreads:\t7\n";
        assert_eq!(field(status, "VmRSS:"), Some(1234));
        assert_eq!(field(status, "Threads:"), Some(7));
        assert_eq!(field(status, "VmSwap:"), None);
    }
}
