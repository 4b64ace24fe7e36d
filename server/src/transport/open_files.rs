//! Limit of open files and connections of this process, and its distribution.
//!
//! ```text
//! limit of open files
//!   the node's part: log, LSM store, history, connections to nodes      never used by listeners
//!   rest: fixed slots (other nodes, probes, short refusals)  + the budget of clients, for all listeners
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::sync::AtomicUsize;
use crate::system;

/// Minimum number of clients' connections, even if the limit is lower than any node needs.
const MIN_FOR_CLIENTS: usize = 16;

/// Number of files that the node keeps for itself, if that is at most half of the limit.
const MIN_FOR_NODE: usize = 1536;

/// Number of connections that one port leaves to the others.
const LEFT_TO_OTHERS: usize = 192;

/// Upper limit of the fixed slots of all ports.
const MAX_FIXED: usize = 256;

/// Limit of open files with which a port can have this number of connections.
pub(crate) fn needed_for(connections: usize) -> usize {
    let for_listeners = connections + LEFT_TO_OTHERS + MAX_FIXED;
    for_listeners + MIN_FOR_NODE.max(for_listeners.div_ceil(15))
}

/// The node's part of a limit: a sixteenth, but more of a low limit.
fn for_node(limit: usize) -> usize {
    (limit / 16).max(MIN_FOR_NODE.min(limit / 2))
}

/// Raises the limit to the maximum that the system allows. Most systems start with 1024, which a thousand
/// clients would exhaust.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: system::max_open_files(),
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "failed to raise the limit of open files");
    }
}

/// Number of files up to which history can exceed its default limits, after [`raise_limit`]; `None`: any.
pub(crate) fn for_history() -> Option<u64> {
    let limit = system::max_open_files()?;
    Some(for_node(usize::try_from(limit).ok()?) as u64 / 2)
}

/// Budget of open files for clients' connections on all ports. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct FileBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    max: usize,
    taken: AtomicUsize,
}

/// One file of the budget, returned when this is dropped.
#[derive(Debug)]
pub(crate) struct FilePermit(FileBudget);

impl FileBudget {
    /// Budget of this process. Its listeners reserve `fixed_places` for other connections.
    pub(crate) fn of_process(fixed_places: usize) -> FileBudget {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        FileBudget::within(limit, fixed_places)
    }

    fn within(limit: usize, fixed_places: usize) -> FileBudget {
        FileBudget::new(
            (limit - for_node(limit))
                .saturating_sub(fixed_places)
                .max(MIN_FOR_CLIENTS),
        )
    }

    /// Creates a budget of `max` files.
    pub(crate) fn new(max: usize) -> FileBudget {
        let taken = AtomicUsize::new(0);
        FileBudget(Arc::new(Shared { max, taken }))
    }

    /// Connection limit of a port that requests `wanted`: a flood on one port leaves a quarter of the budget to
    /// the others, up to [`LEFT_TO_OTHERS`].
    pub(crate) fn share(&self, wanted: usize) -> usize {
        wanted.min(self.0.max - (self.0.max / 4).min(LEFT_TO_OTHERS))
    }

    /// Takes a file from the budget; `None`: it is exhausted.
    pub(crate) fn take(&self) -> Option<FilePermit> {
        let one_more = |taken| (taken < self.0.max).then_some(taken + 1);
        let taken = self
            .0
            .taken
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.is_ok().then(|| FilePermit(self.clone()))
    }

    /// Takes a file that is open already, even if that exceeds the budget.
    pub(crate) fn take_over(&self) -> FilePermit {
        self.0.taken.fetch_add(1, Ordering::Relaxed);
        FilePermit(self.clone())
    }
}

impl Drop for FilePermit {
    fn drop(&mut self) {
        self.0.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_node_are_never_given_to_listeners() {
        let max = |limit, fixed| FileBudget::within(limit, fixed).0.max;
        assert_eq!(max(1024, 128), 384);
        assert_eq!(max(100, 128), MIN_FOR_CLIENTS);
        assert!(max(usize::MAX, 128) > 1 << 20);
    }

    #[test]
    fn connections_follow_the_limit() {
        let of_port = |limit| FileBudget::within(limit, MAX_FIXED).share(usize::MAX);
        assert_eq!([1024, 20_000, 524_288].map(of_port), [192, 18_016, 491_072]);
        for wanted in [1, 20_000, 1_000_000] {
            assert!(of_port(needed_for(wanted)) >= wanted);
        }
    }

    #[test]
    fn a_port_that_is_flooded_leaves_files_to_the_others() {
        let budget = FileBudget::new(8);
        assert_eq!((budget.share(3), budget.share(4096)), (3, 6));
        let flooded: Vec<_> = (0..budget.share(4096)).map_while(|_| budget.take()).collect();
        assert_eq!(flooded.len(), 6);
        let others = [budget.take(), budget.take()];
        assert!(others.iter().all(Option::is_some));
        assert!(budget.take().is_none());
        let closing = budget.take_over();
        drop(flooded);
        drop(closing);
        assert!(budget.take().is_some(), "files are given back");
    }

    #[test]
    fn in_any_order_exactly_one_port_gets_the_last_file() {
        crate::sync::check(|| {
            let budget = FileBudget::new(1);
            let ports = [budget.clone(), budget.clone(), budget.clone()];
            let ports = ports.map(|budget| shuttle::thread::spawn(move || budget.take()));
            let permits = ports.map(|port| port.join().expect("no panic"));
            assert_eq!(permits.iter().flatten().count(), 1);
            drop(permits);
            assert!(budget.take().is_some());
        });
    }
}
