//! Number of nodes and ports of `server dev`.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::Path;

use raftkv_log::is_segment;

use crate::config::DevFlags;
use crate::error::ServerError;
use crate::system;

/// Number of nodes in a new local cluster.
const USUAL_NODES: u16 = 3;

const MAX_NODES: u16 = 9;

/// Default port of node1, which corresponds to its name.
const USUAL_PORT: u16 = raftkv_protocol::DEFAULT_PORT;
const USUAL_HTTP_PORT: u16 = 8080;

/// Distance between attempts to find free ports, and the maximum number of attempts.
const STEP: u16 = 100;
const TRIES: u16 = 50;

/// Number of nodes and first ports. Node k, counted from 1, uses the k-th port of both kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DevPlan {
    pub(super) nodes: u16,
    first_port: u16,
    first_http_port: u16,
}

impl DevPlan {
    /// Determines the plan from the flags, the data directory and the free ports of this machine.
    ///
    /// # Errors
    /// When these contradict each other.
    pub(super) fn of(flags: &DevFlags) -> Result<DevPlan, ServerError> {
        let nodes = nodes(flags.nodes, &flags.data_dir)?;
        let first_port = ports(("--port", flags.port, USUAL_PORT), nodes, &(0..0))?;
        let taken = first_port..first_port + nodes;
        let first_http_port = ports(("--http-port", flags.http_port, USUAL_HTTP_PORT), nodes, &taken)?;
        Ok(DevPlan {
            nodes,
            first_port,
            first_http_port,
        })
    }

    /// Returns whether clients find the cluster without a setting.
    pub(super) fn has_usual_ports(&self) -> bool {
        (self.first_port, self.first_http_port) == (USUAL_PORT, USUAL_HTTP_PORT)
    }

    pub(super) fn native_port(&self, number: u16) -> u16 {
        self.first_port + number - 1
    }

    pub(super) fn http_port(&self, number: u16) -> u16 {
        self.first_http_port + number - 1
    }
}

/// Number of nodes. An existing cluster of several nodes keeps its size; one of a single node can grow.
fn nodes(wanted: Option<u16>, directory: &Path) -> Result<u16, ServerError> {
    let is_member = |number: &u16| holds_log(&directory.join(format!("node{number}")));
    let held = (1..=MAX_NODES).filter(is_member).count();
    let held = u16::try_from(held).unwrap_or(MAX_NODES);
    match wanted {
        Some(wanted) if held > 1 && wanted != held => Err(ServerError::DevNodes {
            directory: directory.to_owned(),
            held,
        }),
        Some(wanted) => Ok(wanted),
        None if held > 1 => Ok(held),
        None => Ok(USUAL_NODES),
    }
}

fn holds_log(directory: &Path) -> bool {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .any(|name| is_segment(&name))
}

/// First of `count` consecutive free ports: as set by the flag, otherwise the default ones or the next free
/// ones.
fn ports(
    (flag, wanted, usual): (&'static str, Option<u16>, u16),
    count: u16,
    taken: &Range<u16>,
) -> Result<u16, ServerError> {
    let occupied = |first: u16| {
        (first..first.saturating_add(count)).find(|port| taken.contains(port) || !is_free(*port))
    };
    if let Some(first) = wanted {
        return match occupied(first) {
            None => Ok(first),
            Some(port) => Err(ServerError::DevPortTaken { flag, port }),
        };
    }
    let mut candidates = (0..TRIES).filter_map(|n| usual.checked_add(n * STEP));
    candidates
        .find(|first| occupied(*first).is_none())
        .ok_or(ServerError::NoDevPorts { flag, first: usual })
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() && !system::would_hide_listener(port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(directory: &Path) -> DevFlags {
        DevFlags {
            nodes: None,
            http_port: None,
            port: None,
            data_dir: directory.to_owned(),
            verbose: false,
        }
    }

    fn make_node(directory: &Path, number: u16) {
        let node = directory.join(format!("node{number}"));
        std::fs::create_dir_all(&node).expect("a directory");
        std::fs::write(node.join("0000000000000001.raftlog"), "").expect("a file");
    }

    #[test]
    fn ports_that_are_taken_are_passed_over_unless_they_were_asked_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let taken = listener.local_addr().expect("bound").port();
        let asked = DevFlags {
            http_port: Some(taken),
            ..flags(directory.path())
        };
        let error = DevPlan::of(&asked).expect_err("it is taken").to_string();
        assert!(
            error.contains(&format!("port {taken}")) && error.contains("--http-port"),
            "{error}"
        );
        let free = ports(("--http-port", None, taken), 1, &(0..0)).expect("others are free");
        assert_ne!(free, taken);
    }

    #[test]
    fn the_two_kinds_of_ports_never_overlap() {
        let native = ports(("--port", None, 20_000), 3, &(0..0)).expect("free ports");
        let taken = native..native + 3;
        for first in [native, native - 2, native + 2] {
            let http = ports(("--http-port", None, first), 3, &taken).expect("free ports");
            assert!((http..http + 3).all(|port| !taken.contains(&port)), "{http}");
        }
    }

    #[test]
    fn a_directory_says_how_many_nodes_there_are() {
        let directory = tempfile::tempdir().expect("a directory");
        let nodes = |wanted| nodes(wanted, directory.path());
        assert_eq!(nodes(None).ok(), Some(3));
        make_node(directory.path(), 1);
        assert_eq!(nodes(Some(5)).ok(), Some(5), "one node grows");
        (2..=5).for_each(|number| make_node(directory.path(), number));
        assert_eq!(nodes(None).ok(), Some(5));
        let error = nodes(Some(3)).expect_err("two are too many").to_string();
        assert!(
            error.contains("contains a cluster of 5 nodes: omit --nodes"),
            "{error}"
        );
    }
}
