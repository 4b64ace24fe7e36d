//! Command line of `kvbench`, and the settings that it results in.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use raftkv_client::command_line::{TlsOptions, endpoints_of_environment, parse_duration, parse_endpoint};

use crate::amount;
use crate::clean::CleanArguments;
use crate::compare::CompareArguments;
use crate::describe::Describe;
use crate::distribution::Distribution;
use crate::error::CommandError;
use crate::load::{KEY_PREFIX, STAMP_BYTES};
use crate::settings::{Length, ReadConsistency, Route, Settings, WorkloadName, WriteOnce};
use crate::target::TargetName;
use crate::watch::WatchArguments;

/// Text shown after the help. Each paragraph is one line, which the terminal wraps.
const AFTER_HELP: &str = "\
Latency covers operations that started in the measured time; throughput counts the answers that arrived in it. With --rate, \
latency counts from the time at which an operation was due, so that it includes the wait for a stalled server. Ctrl-C ends \
the measurement early and prints the result so far.

Keys are named kvbench/ and a number. They stay in the store until you run kvbench clean.

Exit codes: 0 success, 1 --verify found a missing or wrong value, 2 the command line is wrong, 3 the cluster can not be used, \
130 interrupted.";

/// Load generator and benchmark for raftkv, and for etcd and Redis in comparison
#[derive(Debug, Parser)]
#[command(name = "kvbench", version, after_help = "Flags of a load: kvbench put --help")]
pub(crate) enum CommandLine {
    /// Write keys
    Put(Arguments),
    /// Read keys
    Get(Arguments),
    /// Read and write keys; --read-ratio sets the share of reads
    Mixed(Arguments),
    /// Compare and set: read a key, then write it if it is unchanged. Both steps count as one operation
    Cas(Arguments),
    /// Transfer an amount between two keys. It reads both, then writes both in a transaction if they are
    /// unchanged. Counts as one operation
    Txn(Arguments),
    /// Grant a lease, put a key attached to it, and revoke the lease, which deletes
    /// the key. Counts as one operation
    Lease(Arguments),
    /// Measure how fast a change reaches many watches
    Watch(WatchArguments),
    /// Read pages of consecutive keys; --scan-keys sets their size
    Scan(Arguments),
    /// Compare raftkv with etcd and Redis: start each store in turn and put the same loads on it
    Compare(CompareArguments),
    /// Delete the keys left by earlier loads: all keys that begin with kvbench/
    Clean(CleanArguments),
    #[command(flatten)]
    Describe(Describe),
}

/// Flags of a load.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// Store and protocol to measure
    #[arg(long, value_enum, default_value_t = TargetName::Native)]
    target: TargetName,
    /// Servers, separated by commas. Default: the usual address of the target; for
    /// native, $KVCTL_ENDPOINTS if it is set
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_endpoint)]
    endpoints: Vec<String>,
    /// Nodes that receive the requests
    #[arg(long, value_enum, default_value_t = Route::Leader)]
    route: Route,
    /// Number of logical clients; each has one operation in flight
    #[arg(long, default_value = "64")]
    clients: NonZeroU32,
    /// Number of connections that the clients share; at most one per client is used
    #[arg(long, default_value = "16")]
    connections: NonZeroU32,
    /// Duration of the measurement
    #[arg(long, value_parser = parse_duration, default_value = "10s", conflicts_with = "operations")]
    duration: Duration,
    /// Measure this number of operations instead of a duration
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,
    /// Duration of the load before the measurement begins
    #[arg(long, value_parser = parse_duration, default_value = "2s")]
    warmup: Duration,
    /// Start this number of operations per second. This open loop does not wait for the answers of earlier
    /// ones. Default: closed loop, in which each client waits for its answer
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<NonZeroU32>,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Length of each key, in bytes
    #[arg(long, default_value_t = 16)]
    key_bytes: usize,
    /// Allow keys that are too short for the prefix kvbench/. They may overwrite other keys, and clean leaves them
    #[arg(long)]
    force: bool,
    /// Length of each value, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Frequency with which keys are chosen
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    distribution: Distribution,
    /// Share of reads in a mixed load, from 0 to 1
    #[arg(long, default_value_t = 0.9)]
    read_ratio: f64,
    /// Number of keys in each page of a scan
    #[arg(long, default_value = "100", value_parser = clap::value_parser!(u32).range(1..))]
    scan_keys: u32,
    /// Consistency level of reads
    #[arg(long, value_enum, default_value_t = ReadConsistency::Linearizable)]
    consistency: ReadConsistency,
    /// Guarantee for writes that are sent again; only for the native target
    #[arg(long, value_enum, default_value_t = WriteOnce::AtMostOnce)]
    writes: WriteOnce,
    /// Write every key once before the load begins
    #[arg(long, value_enum, default_value_t = Preload::Auto)]
    preload: Preload,
    /// After the load, read back all acknowledged writes; exit with code 1 if any is missing or wrong
    #[arg(long)]
    verify: bool,
    /// Maximum duration of an operation
    #[arg(long, value_parser = parse_duration, default_value = "5s")]
    timeout: Duration,
    /// Report the CPU time per operation of the server processes with these ids
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    server_pids: Vec<u32>,
    /// Seed for the choice of keys and the content of values
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write the result to this HTML file, with plots
    #[arg(long, value_name = "FILE.html")]
    pub(crate) report: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    #[command(flatten)]
    tls: TlsOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Preload {
    /// If the workload reads keys
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Summary for people
    Text,
    /// JSON document that includes settings and versions
    Json,
}

impl Arguments {
    /// Checks the flags and returns the settings they result in.
    pub(crate) fn settings(&self, workload: WorkloadName) -> Result<Settings, CommandError> {
        self.check()?;
        self.check_workload(workload)?;
        let read_ratio = match workload {
            WorkloadName::Put | WorkloadName::Cas | WorkloadName::Txn | WorkloadName::Lease => 0.0,
            WorkloadName::Get | WorkloadName::Scan => 1.0,
            WorkloadName::Mixed => self.read_ratio,
        };
        let clients = self.clients.get() as usize;
        let reads = match workload {
            WorkloadName::Put | WorkloadName::Lease => false,
            WorkloadName::Get
            | WorkloadName::Mixed
            | WorkloadName::Cas
            | WorkloadName::Txn
            | WorkloadName::Scan => true,
        };
        Ok(Settings {
            target: self.target,
            workload,
            read_ratio,
            scan_keys: self.scan_keys,
            consistency: self.consistency,
            writes: self.writes,
            endpoints: self.endpoints(),
            tls: self.tls.clone(),
            route: self.route,
            clients,
            connections: clients.min(self.connections.get() as usize),
            length: self
                .operations
                .map_or(Length::Time(self.duration), Length::Operations),
            warmup: self.warmup,
            rate: self.rate,
            keys: self.keys,
            key_bytes: self.key_bytes,
            value_bytes: self.value_bytes,
            distribution: self.distribution,
            preload: match self.preload {
                Preload::Auto => reads,
                Preload::Always => true,
                Preload::Never => false,
            },
            verify: self.verify,
            timeout: self.timeout,
            server_pids: self.server_pids.clone(),
            seed: self.seed,
        })
    }

    /// Checks the requirements of this workload.
    fn check_workload(&self, workload: WorkloadName) -> Result<(), CommandError> {
        let refused = |message: String| Err(CommandError::Usage(message));
        if let Some(reason) = self.target.refusal(workload) {
            return refused(reason.to_owned());
        }
        match workload {
            WorkloadName::Txn if self.keys < 2 => {
                refused("txn needs --keys of at least 2: it moves an amount between two keys".to_owned())
            }
            WorkloadName::Txn if self.value_bytes < amount::END => {
                let min = amount::END;
                refused(format!(
                    "txn needs --value-bytes of at least {min}: each value contains an amount"
                ))
            }
            WorkloadName::Lease if self.verify => {
                refused("--verify does not work with lease: no keys are left to read back".to_owned())
            }
            WorkloadName::Put
            | WorkloadName::Get
            | WorkloadName::Mixed
            | WorkloadName::Cas
            | WorkloadName::Txn
            | WorkloadName::Lease
            | WorkloadName::Scan => Ok(()),
        }
    }

    fn check(&self) -> Result<(), CommandError> {
        let digits = (self.keys - 1).checked_ilog10().unwrap_or(0) as usize + 1;
        if self.key_bytes < digits {
            let (keys, given) = (self.keys, self.key_bytes);
            let message = format!("{keys} keys need --key-bytes of at least {digits}, not {given}");
            return Err(CommandError::Usage(message));
        }
        let min = digits + KEY_PREFIX.len();
        if self.key_bytes < min && !self.force {
            return Err(CommandError::Usage(format!(
                "keys shorter than {min} bytes have no {KEY_PREFIX} prefix, and may overwrite other keys: raise \
                 --key-bytes, or add --force"
            )));
        }
        if self.value_bytes < STAMP_BYTES {
            let message = format!(
                "--value-bytes must be at least {STAMP_BYTES}: each value contains the number of its write"
            );
            return Err(CommandError::Usage(message));
        }
        if !(0.0..=1.0).contains(&self.read_ratio) {
            let message = format!("--read-ratio must be from 0 to 1, not {}", self.read_ratio);
            return Err(CommandError::Usage(message));
        }
        if self.writes == WriteOnce::ExactlyOnce && self.target != TargetName::Native {
            let message =
                "--writes exactly-once works only with --target native: other targets have no sessions";
            return Err(CommandError::Usage(message.to_owned()));
        }
        if self.tls.is_on() && self.target != TargetName::Native {
            let message = "TLS works only with --target native: other targets are measured without it";
            return Err(CommandError::Usage(message.to_owned()));
        }
        if !self.target.supports(self.consistency) {
            let message = "this target does not support that --consistency: its reads are linearizable";
            return Err(CommandError::Usage(message.to_owned()));
        }
        Ok(())
    }

    fn endpoints(&self) -> Vec<String> {
        if !self.endpoints.is_empty() {
            return self.endpoints.clone();
        }
        // Endpoints that are set for kvctl are not addresses of other protocols.
        let from_environment = match self.target {
            TargetName::Native => endpoints_of_environment(),
            _ => None,
        };
        from_environment.unwrap_or_else(|| vec![self.target.default_endpoint().to_owned()])
    }
}

/// Returns the settings that a command line results in.
#[cfg(test)]
pub(crate) fn settings(line: &[&str]) -> Result<Settings, CommandError> {
    let line = CommandLine::try_parse_from(std::iter::once(&"kvbench").chain(line)).expect("it parses");
    let (workload, arguments) = match &line {
        CommandLine::Put(arguments) => (WorkloadName::Put, arguments),
        CommandLine::Get(arguments) => (WorkloadName::Get, arguments),
        CommandLine::Mixed(arguments) => (WorkloadName::Mixed, arguments),
        CommandLine::Cas(arguments) => (WorkloadName::Cas, arguments),
        CommandLine::Txn(arguments) => (WorkloadName::Txn, arguments),
        CommandLine::Lease(arguments) => (WorkloadName::Lease, arguments),
        CommandLine::Scan(arguments) => (WorkloadName::Scan, arguments),
        CommandLine::Watch(_)
        | CommandLine::Compare(_)
        | CommandLine::Clean(_)
        | CommandLine::Describe(_) => {
            panic!("{line:?} is no load")
        }
    };
    arguments.settings(workload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definition_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn no_more_connections_than_clients() {
        assert_eq!(settings(&["put", "--clients", "4"]).unwrap().connections, 4);
        assert_eq!(settings(&["put", "--clients", "400"]).unwrap().connections, 16);
    }

    #[test]
    fn workloads_that_read_find_every_key() {
        assert!(!settings(&["put"]).unwrap().preload);
        assert!(settings(&["get"]).unwrap().preload);
        assert!(settings(&["mixed"]).unwrap().preload);
        assert!(settings(&["cas"]).unwrap().preload);
        assert!(settings(&["txn"]).unwrap().preload);
        assert!(!settings(&["lease"]).unwrap().preload);
        assert!(settings(&["scan"]).unwrap().preload);
        assert!(!settings(&["get", "--preload", "never"]).unwrap().preload);
    }

    #[test]
    fn each_target_has_its_usual_address_by_default() {
        assert_eq!(
            settings(&["put", "--target", "http"]).unwrap().endpoints,
            ["127.0.0.1:8080"]
        );
        let parsed = settings(&["put", "--target", "http", "--endpoints", "a:1,b:2"]).unwrap();
        assert_eq!(parsed.endpoints, ["a:1", "b:2"]);
    }

    #[test]
    fn keys_that_do_not_fit_and_ratios_beyond_one_are_refused() {
        for line in [
            &["put", "--keys", "1001", "--key-bytes", "3", "--force"][..],
            &["put", "--keys", "1000", "--key-bytes", "10"],
            &["put", "--value-bytes", "7"],
            &["mixed", "--read-ratio", "1.1"],
            &["get", "--target", "http", "--consistency", "stale"],
            &["scan", "--target", "http"],
            &["txn", "--keys", "1"],
            &["txn", "--value-bytes", "15"],
            &["lease", "--verify"],
            &["put", "--target", "http", "--writes", "exactly-once"],
        ] {
            assert!(matches!(settings(line), Err(CommandError::Usage(_))), "{line:?}");
        }
        assert!(settings(&["put", "--keys", "1000", "--key-bytes", "3", "--force"]).is_ok());
        assert!(settings(&["put", "--keys", "1000", "--key-bytes", "11"]).is_ok());
        assert!(settings(&["lease", "--target", "http"]).is_ok());
        #[cfg(feature = "redis")]
        assert!(settings(&["lease", "--target", "redis"]).is_err());
        #[cfg(feature = "etcd")]
        assert!(settings(&["lease", "--target", "etcd"]).is_err());
    }
}
