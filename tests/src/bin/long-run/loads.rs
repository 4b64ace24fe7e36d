//! Steady loads, which begin anew in each round: `kvbench` for the native protocol, and `curl` for the HTTP port.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, read_to_string};
use std::process::{Child, Command};

use serde_json::Value;

use crate::machine::output_of;
use crate::report::median;
use crate::site::Site;
use crate::{Arguments, Result};

/// The name of each load, its command, and the percentage of `--rate`. Keys of another length keep loads apart.
const NATIVE: [(&str, &str, u64); 4] = [
    (
        "gets and puts",
        "mixed --read-ratio 0.7 --writes exactly-once",
        100,
    ),
    ("scans", "scan", 1),
    ("leases", "lease --key-bytes 20", 5),
    ("transactions", "txn --key-bytes 24 --keys 1000", 5),
];

/// The name of each load, its path, and its body. The key of the second is `kvbench/etcd`.
const POSTS: [(&str, &str, &str); 2] = [
    ("HTTP", "/set", r#"{"key":"kvbench/http","value":"1"}"#),
    (
        "etcd",
        "/v3/kv/put",
        r#"{"key":"a3ZiZW5jaC9ldGNk","value":"MQ=="}"#,
    ),
];
const POSTS_PERCENT: u64 = 2;

/// The result of one load in one round.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) load: &'static str,
    pub(crate) operations: u64,
    /// The number of each error.
    pub(crate) errors: BTreeMap<String, u64>,
    /// The median of the 99th percentiles of short intervals. The fault hardly changes it.
    pub(crate) latency_ms: f64,
}

pub(crate) fn preload(site: &Site, arguments: &Arguments) -> Result<()> {
    let line = format!(
        "get --operations 1 --warmup 0s --endpoints {} {}",
        site.voters(),
        keys(arguments)
    );
    output_of(&mut site.bench(&line)).map(drop)
}

fn keys(arguments: &Arguments) -> String {
    format!("--keys {} --value-bytes 1024", arguments.keys)
}

/// Reads the output of a load; `None`: no operation has succeeded.
type Reader = fn(&'static str, &str) -> Option<Measured>;

/// A running load. Dropping it ends it.
pub(crate) struct Load {
    name: &'static str,
    child: Child,
    output: File,
    read: Reader,
}

pub(crate) fn start(site: &Site, arguments: &Arguments) -> Result<Vec<Load>> {
    let (mut loads, seconds) = (Vec::new(), arguments.round_seconds);
    for (name, command, percent) in NATIVE {
        let (endpoints, rate) = (site.voters(), arguments.rate * percent / 100);
        let mut line = format!(
            "{command} --endpoints {endpoints} --rate {rate} --duration {seconds}s --warmup 0s --output json"
        );
        if !command.contains("--key-bytes") {
            line += &format!(" --preload never {}", keys(arguments));
        }
        loads.push(Load::start(name, site.bench(&line), read_kvbench)?);
    }
    for (name, path, body) in POSTS {
        let rate = arguments.rate * POSTS_PERCENT / 100;
        let mut curl = site.curl();
        curl.args(["--rate", &format!("{rate}/s"), "--max-time", "5", "--data", body]);
        curl.args([
            "--silent",
            "--output",
            "/dev/null",
            "--write-out",
            "%{http_code} %{time_total}\n",
        ]);
        // The fragment repeats the request, and is not sent.
        curl.arg(format!(
            "https://{}{path}#[1-{}]",
            site.address(0, 1),
            rate * seconds * 4 / 5
        ));
        loads.push(Load::start(name, curl, read_curl)?);
    }
    Ok(loads)
}

impl Load {
    fn start(name: &'static str, mut command: Command, read: Reader) -> Result<Load> {
        let output = tempfile::tempfile()?;
        let child = command.stdout(output.try_clone()?).spawn();
        let child = child.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        Ok(Load {
            name,
            child,
            output,
            read,
        })
    }

    /// Waits for the end of the round.
    pub(crate) fn finish(mut self) -> Result<Measured> {
        let status = self.child.wait()?;
        self.output.rewind()?;
        let (name, output) = (self.name, read_to_string(&self.output)?);
        Ok((self.read)(name, &output)
            .ok_or_else(|| format!("the load `{name}` has had no success ({status}): {output:.300}"))?)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read_kvbench(load: &'static str, output: &str) -> Option<Measured> {
    let result: Value = serde_json::from_str(output).ok()?;
    let intervals = result["series"].as_array()?.iter();
    let latencies = intervals.filter_map(|interval| interval["p99_us"].as_f64().filter(|us| *us > 0.0));
    let mut errors: BTreeMap<String, u64> = serde_json::from_value(result["errors"].clone()).ok()?;
    let unstarted = result["unstarted"].as_u64().filter(|count| *count > 0);
    errors.extend(unstarted.map(|count| ("not started".to_owned(), count)));
    Some(Measured {
        load,
        operations: result["operations"].as_u64().filter(|count| *count > 0)?,
        errors,
        latency_ms: median(latencies)? / 1000.0,
    })
}

fn read_curl(load: &'static str, output: &str) -> Option<Measured> {
    let (mut errors, mut seconds) = (BTreeMap::new(), Vec::new());
    for line in output.lines() {
        match line.split_once(' ')? {
            ("200", time) => seconds.push(time.parse().ok()?),
            ("000", _) => *errors.entry("without an answer".to_owned()).or_default() += 1,
            (status, _) => *errors.entry(format!("with status {status}")).or_default() += 1,
        }
    }
    let slowest = seconds
        .chunks(100)
        .map(|chunk| chunk.iter().copied().fold(0.0, f64::max));
    Some(Measured {
        load,
        operations: seconds.len() as u64,
        errors,
        latency_ms: median(slowest)? * 1000.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_and_a_load_without_success_has_no_result() {
        let measured = read_curl("HTTP", "200 0.25\n503 9\n200 0.5\n503 9\n").expect("two answers");
        assert_eq!((measured.operations, measured.latency_ms), (2, 500.0));
        assert_eq!(measured.errors, [("with status 503".to_owned(), 2)].into());
        assert!(read_curl("HTTP", "403 0.25\n").is_none());
        assert!(
            read_kvbench(
                "scans",
                r#"{"operations":0,"errors":{"permission_denied":9},"series":[]}"#
            )
            .is_none()
        );
    }
}
