//! Does a whole cluster keep its guarantees when any part of it can fail at any moment?
//!
//! A complete cluster runs in one thread, and a seed reproduces every failure. The real replica (bootstrap,
//! consensus, log format, state machine) runs in a simulated world. Clocks drift. The network loses,
//! duplicates, delays and cuts messages. Disks lose and tear unsynced data, fill up, return errors and
//! corrupt stored data. Processes die between any two effects and inside any call to the disk. Clients time
//! out and retry. An observer that shares no code with the system checks the invariants after every event.
//!
//! State machines flush all the time, from a memtable that may be very small into an LSM store that outlives
//! the process. History, trims and truncations of the log are part of this. The simulated LSM store is a
//! model of the real engine: after a crash it returns to the last completed ingest, and it can be made to
//! crash within one. The observer compares its content, the memtables above it, scans held open across
//! flushes, and historical reads with the states of its model.
//!
//! Seals, flushes, trims, the collection and migration of large values, and the receipt of snapshots run the code
//! of the server's worker threads, suspended before each file operation (`world/workers.rs`). Other workers,
//! requests and crashes come between these steps. The value files of the LSM store are real, too.
//!
//! ```text
//! seed -> Plan (all options) + Schedule (timed faults and operations, as data) = Scenario
//! Scenario -> World::run -> Outcome { trace hash, violations, marks, statistics }
//! ```
//! A scenario gives the same trace, byte for byte, on every machine. A failing scenario is shrunk by dropping
//! steps while the same invariant breaks ([`shrink`]). It is saved as a file that stays valid when the code
//! that generated it changes.
//!
//! # Files
//! ```text
//! plan.rs         options of one run
//! swarm.rs        scenario generated from a seed
//! profile.rs      draws that are fixed, to aim runs at one situation
//! fault.rs        kinds of faults
//! strikes.rs      faults that wait for a coverage mark
//! damage.rs       faults that damage a state
//! stalls.rs       hanging workers, stalled links, exchanged addresses
//! disasters.rs    copies, restores and recoveries of directories; other clusters
//! schedule.rs     timed steps of a run, as data
//! operators.rs    membership changes and other operations
//! workload.rs     plan for clients, times without writes, and skips of time
//! mix.rs          the probabilities of the choices of clients, which differ from run to run
//! arguments.rs    keys, values and ranges
//! tenants.rs      plan for transactions, leases, sessions
//! jobs.rs         plan for readers of history, archivers, replays
//! floods.rs       plan for a client that floods the cluster
//! queue.rs        events in the order of virtual time
//! clock.rs        clock of one node
//! network.rs      links between nodes
//! random.rs       independent random streams of a seed
//! world/          machines, disks, clients, faults; in `scripted/`, the same world for scripts
//! observer/       the checks of the invariants
//! run.rs          one run and its outcome
//! end.rs          the ways in which a run can end
//! trace.rs        hash and text of a run's events
//! search.rs       many seeds in parallel
//! shrink.rs       smaller scenario with the same failure
//! sweep/          a crash at every boundary
//! mutants.rs      planted bugs, and the blind search for them
//! reproducers.rs  the run that shows each planted bug
//! marks.rs        situations that must occur
//! ```
//! Operators transfer leadership, remove members, and add machines again with empty disks and new identities.
//! Some machines bootstrap the cluster, others join it. Members change their addresses, and some changes are
//! forced. The observer reads the members and the majorities that count from the log.
//!
//! In some runs one worker of a process hangs for good, and the other members must come to rest beside it
//! (`world/hangs.rs`). A link of the leader may stall across several elections and then deliver everything in order.
//! Two machines may restart at each other's addresses, or receive each other's messages for a while.
//!
//! Tenants run transactions over several keys, hold leases, and write within sessions and under idempotency
//! keys. They retry requests whose outcome is unknown, and old copies of their requests arrive again. A plain
//! model computes the result of each command at its position in the log; `observer/tenure.rs` explains why
//! this check is complete.
//!
//! In some runs operators also use public ids and reservations (`world/member_table.rs`), and jobs read history, archive
//! all changes, or replay another store during a hold (`world/jobs/`).
//!
//! Some runs take backups. Each complete backup is restored and compared with the model (`world/backups.rs`).
//!
//! Some runs have *disasters* (`disasters.rs`): directories are copied, rolled back, recovered or restored, many disks are lost,
//! and other clusters run beside the one that clients use. Each cluster has its own observer (`observer/clusters.rs`), and
//! `world/promises.rs` decides which of these actions the manual promises to survive.
//!
//! Not covered here: the driver (sockets, threads, real disks) and the tables of the LSM engine, which run only in
//! the tests with real files; forced changes after which no majority holds
//! the data; and crashes within a recovery, which the tests of the recovery code cover.

mod arguments;
mod clock;
mod damage;
mod disasters;
mod end;
mod fault;
mod floods;
mod jobs;
pub mod marks;
mod mix;
pub mod mutants;
mod network;
mod observer;
mod operators;
mod plan;
mod profile;
mod queue;
mod random;
pub mod reproducers;
mod run;
mod schedule;
mod search;
mod shrink;
mod stalls;
mod strikes;
mod swarm;
pub mod sweep;
mod tenants;
mod trace;
mod workload;
mod world;

pub use disasters::{Disaster, Replacement, Source};
pub use end::End;
pub use fault::FaultKind;
pub use floods::FloodPlan;
pub use jobs::JobPlan;
pub use mix::Mix;
pub use observer::Violation;
pub use operators::{MemberTableCall, Operation, OperatorPlan, SparesCome};
pub use plan::{
    Boundary, CrashPoint, DiskPlan, Ending, NetworkPlan, Plan, RaftPlan, StorePlan, Swept, WorkloadPlan,
};
pub use profile::Profile;
pub use run::{Options, Outcome, Statistics, run};
pub use schedule::{
    Action, Asked, DiskCall, LeaderFault, NodeSet, Remains, Scenario, ScheduleError, Step, Thread,
};
pub use search::{Found, in_parallel, run_seed, search, search_until, thread_cpu_seconds};
pub use shrink::shrink;
pub use strikes::{Strike, Victim};
pub use tenants::{Call, TenantPlan};
pub use workload::Lull;
pub use world::ServiceCoverage;
pub use world::scripted::{Cluster, DirectoryCopy, Results, Rot, Script};
