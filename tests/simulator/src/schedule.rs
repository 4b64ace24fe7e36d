//! Actions on a cluster, as data. Steps can be dropped one by one to shrink a failure. A saved schedule can
//! be replayed after the code that generated it has changed.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::disasters::{Disaster, MAX_MACHINES};
use super::marks;
use super::operators::Operation;
use super::plan::Plan;
use super::profile::unknown_field;
use super::strikes::Strike;
use super::tenants::Call;

/// Set of nodes by slot, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSet(pub u8);

impl NodeSet {
    /// Returns the set with only this node.
    #[must_use]
    pub fn one(slot: usize) -> NodeSet {
        NodeSet(1 << slot)
    }

    /// Returns the set of these nodes.
    #[must_use]
    pub fn of(slots: &[usize]) -> NodeSet {
        NodeSet(slots.iter().fold(0, |set, slot| set | 1 << slot))
    }

    /// Returns whether the set contains this node.
    #[must_use]
    pub fn contains(self, slot: usize) -> bool {
        self.0 & (1 << slot) != 0
    }
}

/// Data that a machine's disk still holds after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remains {
    /// All written data: the process died, but not the operating system.
    PageCache,
    /// All synced data, and any part of the rest, torn at sector boundaries: the power failed.
    Synced,
}

/// Kind of disk call that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum DiskCall {
    Read,
    Write,
    Sync,
}

/// Worker thread of a process, named as in the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Thread {
    Log,
    LogReader,
    History,
    Flush,
    Compact,
    Lookup,
    Range,
    SnapshotOut,
    SnapshotIn,
    Check,
    FreeSpace,
}

/// Fault of the current leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderFault {
    /// The process is killed.
    Crash(Remains),
    /// All messages from and to the leader are lost.
    Isolated,
    /// All messages from the leader are lost.
    Mute,
    /// All messages to the leader are lost.
    Deaf,
    /// Messages to the leader are late, and shortly afterwards all messages from it are lost.
    Lagging,
    /// The process is paused.
    Paused,
    /// The clock is slow.
    SlowClock,
}

/// Request of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Asked {
    /// Linearizable read.
    Get,
    /// Linearizable read that the leader may serve under its lease.
    LeaseGet,
    /// Local, possibly stale read.
    StaleGet,
    /// Local read with a limit of staleness.
    RecentGet {
        /// The read must see all that was acknowledged longer ago than this, in milliseconds.
        within_ms: u64,
    },
    /// Write.
    Put,
    /// Write on the condition that the key is unchanged since this client last saw it.
    PutIf,
    /// Write on the condition that the key is absent.
    PutAbsent,
    /// Delete.
    Delete,
    /// Delete on the condition that the key is unchanged since this client last saw it.
    DeleteIf,
    /// Write that expires, on a separate set of keys.
    PutTtl {
        /// Time to live, in milliseconds of log time.
        ttl_ms: u64,
    },
    /// Linearizable read of a key that expires.
    GetTtl,
    /// Write without expiry to a key of the expiring set.
    PutOverTtl,
    /// Delete of a key of the expiring set.
    DeleteTtl,
    /// Listing of the latest state, page by page.
    List,
    /// Listing of the latest state whose first page is served under the leader lease.
    LeaseList,
    /// Listing of a local, possibly stale state.
    StaleList,
    /// Count of keys, page by page.
    ListCount,
    /// Listing at an earlier revision.
    ListPast {
        /// Revision, in thousandths of the highest one shown.
        permille: u16,
    },
    /// Listing of the state at an earlier time.
    ListAgo {
        /// Age of the state, in milliseconds of log time.
        ago_ms: u64,
    },
    /// Historical read of one key.
    GetPast {
        /// Revision, in thousandths of the highest one shown.
        permille: u16,
    },
}

/// Action on the cluster. A fault with a duration carries it, so dropping the step also drops the end of the
/// fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Action {
    /// A client sends a request to a node.
    Ask {
        client: usize,
        asked: Asked,
        key: u8,
        via: usize,
    },
    /// A tenant sends a request to a node.
    Call { tenant: usize, call: Call, via: usize },
    /// An operator sends a request to a node, and waits up to `patience_us` for the answer.
    Operate {
        operation: Operation,
        via: usize,
        patience_us: u64,
    },
    /// Another action waits for a coverage mark.
    Strike(Strike),
    /// The process is killed and restarts later.
    Crash {
        node: usize,
        remains: Remains,
        down_us: u64,
    },
    /// The process is killed after it has carried out this number of further effects.
    CrashAtEffect {
        node: usize,
        effects: u32,
        remains: Remains,
        down_us: u64,
    },
    /// The process is killed within the disk call with this number, counted from now.
    CrashInDisk {
        node: usize,
        calls: u32,
        remains: Remains,
        down_us: u64,
    },
    /// All machines lose power at once.
    PowerFailure { down_us: u64 },
    /// The process is paused for a while. The disk and the socket buffers keep working.
    Pause { node: usize, for_us: u64 },
    /// The node's monotonic clock jumps forward.
    ClockJump { node: usize, by_us: u64 },
    /// The node's clock runs at another rate.
    ClockRate { node: usize, rate_ppm: u64, for_us: u64 },
    /// All messages from the first set of nodes to the second are lost.
    Cut { from: NodeSet, to: NodeSet, for_us: u64 },
    /// The nodes are split into two halves without a connection. Nodes in `bridge` stay connected to all.
    Split {
        half: NodeSet,
        bridge: NodeSet,
        for_us: u64,
    },
    /// Messages from the first set of nodes to the second have an additional delay.
    SlowLink {
        from: NodeSet,
        to: NodeSet,
        by_us: u64,
        for_us: u64,
    },
    /// Messages from the first set of nodes to the second are held back, and all arrive in random order at
    /// the end.
    Clog { from: NodeSet, to: NodeSet, for_us: u64 },
    /// Messages from the leader to the node `peer` slots after it are held back, and all arrive in order at the
    /// end. Then the same happens in the other direction, for `back_us`.
    StallLink { peer: usize, for_us: u64, back_us: u64 },
    /// Everything that is sent to the address of one of the two nodes reaches the other, as with outdated names.
    CrossAddresses { node: usize, other: usize, for_us: u64 },
    /// A thread hangs until its process ends. Without a node, it is a thread of the leader.
    Hang { node: Option<usize>, thread: Thread },
    /// A fault hits the node that leads at this moment.
    Leader { fault: LeaderFault, for_us: u64 },
    /// All connections of the node are reset. The process keeps running.
    ResetConnections { node: usize },
    /// Every write and sync of the node's disk waits until the end of this fault.
    DiskStall { node: usize, for_us: u64 },
    /// Every sync of the node's disk takes longer by `by_us`.
    DiskSlow { node: usize, by_us: u64, for_us: u64 },
    /// Another program takes all but `free_bytes` of the node's disk, and later returns that space.
    DiskFull {
        node: usize,
        free_bytes: u64,
        for_us: u64,
    },
    /// A later disk call of this kind fails. The node must stop, and is restarted later.
    DiskError {
        node: usize,
        call: DiskCall,
        after: u32,
        down_us: u64,
    },
    /// The process is killed during a flush, after this number of further records, counted over all flushes.
    CrashInFlush {
        node: usize,
        rows: u32,
        remains: Remains,
        down_us: u64,
    },
    /// One bit of the node's durable data flips.
    BitRot { node: usize },
    /// A file of the node's state is damaged, so that reads of it fail, and perhaps each start.
    DamageState { node: usize, prevents_start: bool },
    /// Reads of the state fail on these nodes, and perhaps each start. The files stay intact.
    ReadsFail {
        nodes: NodeSet,
        prevents_start: bool,
        for_us: u64,
    },
    /// One bit flips in the node's history, or in a segment of its log that is no longer written.
    DamageCold { node: usize },
    /// The node's disk is replaced by an empty one.
    Wipe { node: usize, down_us: u64 },
    /// An action on whole data directories.
    Disaster(Disaster),
}

impl Action {
    /// Returns whether the action is a request of a client or a tenant.
    #[must_use]
    pub fn is_asked(&self) -> bool {
        matches!(self, Action::Ask { .. } | Action::Call { .. })
    }

    /// Returns the node that the action hits or asks, if that is a single node.
    pub(super) fn target(&mut self) -> Option<&mut usize> {
        match self {
            Action::Ask { via: node, .. }
            | Action::Call { via: node, .. }
            | Action::Operate { via: node, .. }
            | Action::Crash { node, .. }
            | Action::CrashAtEffect { node, .. }
            | Action::CrashInDisk { node, .. }
            | Action::Pause { node, .. }
            | Action::ClockJump { node, .. }
            | Action::ClockRate { node, .. }
            | Action::ResetConnections { node }
            | Action::DiskStall { node, .. }
            | Action::DiskSlow { node, .. }
            | Action::DiskFull { node, .. }
            | Action::DiskError { node, .. }
            | Action::CrashInFlush { node, .. }
            | Action::BitRot { node }
            | Action::DamageState { node, .. }
            | Action::DamageCold { node }
            | Action::Wipe { node, .. } => Some(node),
            Action::Hang { node, .. } => node.as_mut(),
            Action::Strike(_)
            | Action::Disaster(_)
            | Action::PowerFailure { .. }
            | Action::Leader { .. }
            | Action::Cut { .. }
            | Action::Split { .. }
            | Action::SlowLink { .. }
            | Action::StallLink { .. }
            | Action::CrossAddresses { .. }
            | Action::ReadsFail { .. }
            | Action::Clog { .. } => None,
        }
    }
}

/// Action with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Virtual time in microseconds.
    pub at_us: u64,
    /// Action at that time.
    #[serde(rename = "do")]
    pub action: Action,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{:03}ms {:?}",
            self.at_us / 1000,
            self.at_us % 1000,
            self.action
        )
    }
}

/// Complete input of a run. The same scenario gives the same trace, byte for byte.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scenario {
    /// Options of the run.
    pub plan: Plan,
    /// All faults and client operations, ascending by time.
    pub steps: Vec<Step>,
}

/// Error of a schedule file.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum ScheduleError {
    #[error("schedule {path}: {source}")]
    Io { path: String, source: std::io::Error },
    #[error("schedule {path} is not a schedule of this simulator: {source}")]
    Format { path: String, source: serde_json::Error },
}

impl Scenario {
    /// Returns whether an operator replaces the cluster by a new one.
    pub(crate) fn has_recovery(&self) -> bool {
        let replaces = |step: &Step| matches!(step.action, Action::Disaster(Disaster::Replace(_)));
        self.steps.iter().any(replaces)
    }

    /// Reads a saved schedule.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or parsed.
    pub fn load(path: &Path) -> Result<Scenario, ScheduleError> {
        let shown = path.display().to_string();
        let text = std::fs::read_to_string(path).map_err(|source| ScheduleError::Io {
            path: shown.clone(),
            source,
        })?;
        Scenario::parse(&text).map_err(|source| ScheduleError::Format { path: shown, source })
    }

    /// Refuses the mistakes of an edit that would otherwise just have no effect.
    fn parse(text: &str) -> Result<Scenario, serde_json::Error> {
        let mut scenario: Scenario = serde_json::from_str(text)?;
        let is_outside = |step: &mut Step| step.action.target().is_some_and(|node| *node >= MAX_MACHINES);
        let is_unknown = |name: &str| marks::known().all(|mark| mark != name);
        let has_no_mark = |step: &Step| matches!(&step.action, Action::Strike(it) if is_unknown(&it.mark));
        let last = MAX_MACHINES - 1;
        let mistake = match unknown_field(&serde_json::from_str(text)?, &serde_json::to_value(&scenario)?) {
            Some(field) => format!("there is no field {field}"),
            None if !(1..=last).contains(&scenario.plan.nodes) => format!("`nodes` must be from 1 to {last}"),
            None if scenario.steps.iter().any(has_no_mark) => {
                "a strike waits for a mark that the code lacks".to_owned()
            }
            None if scenario.plan.operators.spares >= scenario.plan.nodes => {
                "`spares` must be below `nodes`".to_owned()
            }
            None if scenario.steps.iter_mut().any(is_outside) => {
                format!("a step names a node above {last}; they are counted from 0")
            }
            None => return Ok(scenario),
        };
        Err(serde::de::Error::custom(mistake))
    }

    /// Saves the scenario with one step per line, so that people can read and edit it.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), ScheduleError> {
        std::fs::write(path, self.to_text()).map_err(|source| ScheduleError::Io {
            path: path.display().to_string(),
            source,
        })
    }

    fn to_text(&self) -> String {
        let plan = serde_json::to_string_pretty(&self.plan).expect("plain data always encodes");
        let plan = plan.replace('\n', "\n  ");
        let steps: Vec<String> = self
            .steps
            .iter()
            .map(|step| {
                format!(
                    "    {}",
                    serde_json::to_string(step).expect("plain data always encodes")
                )
            })
            .collect();
        format!(
            "{{\n  \"plan\": {plan},\n  \"steps\": [\n{}\n  ]\n}}\n",
            steps.join(",\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_schedule_reads_back_the_same() {
        for seed in 0..20 {
            let scenario = Scenario::from_seed(seed);
            assert_eq!(
                Scenario::parse(&scenario.to_text()).ok(),
                Some(scenario),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn a_mistaken_edit_is_refused() {
        let text = Scenario::healthy(1, 1).to_text();
        for (right, wrong, error) in [
            (
                "\"volume_bytes\"",
                "\"volume_byte\"",
                "no field plan.disk.volume_byte",
            ),
            ("\"nodes\": 5", "\"nodes\": 0", "from 1 to 7"),
            ("\"spares\": 0", "\"spares\": 5", "below `nodes`"),
            ("\"via\":4", "\"via\":9", "a node above 7"),
        ] {
            let refusal = Scenario::parse(&text.replace(right, wrong)).expect_err(wrong);
            assert!(refusal.to_string().contains(error), "{refusal}");
        }
    }
}
