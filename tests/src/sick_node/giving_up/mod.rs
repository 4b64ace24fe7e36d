//! Does a call that its client has given up do harm later? `tests/sick-node/README.md` describes the matrix.
//!
//! ```text
//! attempt.rs  a call that is given up, in each of the ways that clients have
//! story.rs    what a client does before and after it, and what must hold at the end
//! ```

mod attempt;
mod story;

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_harness::{Certificates, block_on, eventually};

use self::attempt::{Leaving, Protocol, Target, Way};
use self::story::{Kind, Story, Trusty};
use crate::outages::{NODES, Program, Store};

/// Time in which a write would land, once the sick node serves again. No event shows that none will.
const LATE: Duration = Duration::from_secs(1);

/// The fault of the node that gets the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    /// A follower is stopped by a signal.
    FrozenFollower,
    /// The leader is stopped by a signal.
    FrozenLeader,
    /// A follower is healthy, but its leader is stopped by a signal.
    BesideFrozenLeader,
    /// The links of a follower to the other nodes carry nothing, and it knows that.
    CutOffFollower,
    /// It does not know that yet. So it forwards the calls, and the links deliver them when they return.
    JustCutOffFollower,
    /// The same at the leader.
    CutOffLeader,
    /// A follower starts while it is cut off.
    Starting,
}

impl Row {
    /// All rows.
    pub const ALL: [Row; 7] = [
        Row::FrozenFollower,
        Row::FrozenLeader,
        Row::BesideFrozenLeader,
        Row::CutOffFollower,
        Row::JustCutOffFollower,
        Row::CutOffLeader,
        Row::Starting,
    ];

    /// Returns whether a node can learn, or has reason to doubt, that a client of this way has left.
    fn has(self, way: Way) -> bool {
        match (self, way.leaving) {
            // A starting etcd begins no handshake of TLS, so such a client sends no call.
            (Row::Starting, _) if way.has_tls => false,
            (_, Leaving::Cancels | Leaving::Resets) | (Row::CutOffLeader, Leaving::Vanishes) => true,
            (Row::CutOffFollower | Row::Starting, Leaving::Vanishes) => way.has_deadline,
            (_, Leaving::Vanishes) => false,
        }
    }
}

/// The outcome for one client.
#[derive(Debug)]
pub struct Cell {
    /// Its calls, and the way in which it gives up.
    pub name: String,
    /// What has gone wrong.
    pub harm: Option<String>,
}

/// Runs all clients of a row on a new cluster, with its data below `parent`.
///
/// # Panics
/// Panics if the cluster does not start or recover.
#[must_use]
pub fn run(row: Row, program: Program, parent: &Path) -> Vec<Cell> {
    let directory = tempfile::tempdir_in(parent).expect("a temporary directory");
    let certificates = Certificates::make(&directory.path().join("tls"));
    // A client that vanishes must reach this leader before it steps down, also on a busy machine.
    let flags = match (row, &program) {
        (Row::CutOffLeader, Program::Raftkv(_)) => &["--election-timeout-ms", "4000"][..],
        (Row::CutOffLeader, Program::Etcd(_)) => &["--election-timeout", "4000"],
        _ => &[],
    };
    let mut store = Store::start_with_tls(program, directory.path(), &certificates, flags);
    let leader = store.wait_for_leader();
    let (follower, healthy) = ((leader + 1) % NODES, (leader + 2) % NODES);
    let (sick, called) = match row {
        Row::FrozenFollower | Row::CutOffFollower | Row::JustCutOffFollower | Row::Starting => {
            (follower, follower)
        }
        Row::FrozenLeader | Row::CutOffLeader => (leader, leader),
        Row::BesideFrozenLeader => (leader, follower),
    };
    let target = Target {
        plain_port: store.nodes[called].http_port(),
        tls_port: store.tls_port(called),
        tls_files: certificates.files(None),
    };
    let cells = Way::all()
        .filter(|way| row.has(*way))
        .flat_map(|way| Kind::ALL.map(|kind| (kind, way)))
        .filter(|(kind, way)| *kind != Kind::LargePuts || way.protocol == Protocol::Grpc);
    block_on(async {
        let trusty = Trusty::connect(store.nodes[healthy].http_port()).await;
        let mut stories = join_all(cells.map(|(kind, way)| Story::begin(kind, way, &trusty))).await;
        if row == Row::Starting {
            store.nodes[sick].kill9();
            store.network.isolate(sick);
            store.start_node(sick);
            eventually("the node listens", || target.is_listening());
        }
        join_all(
            stories
                .iter_mut()
                .map(|story| story.connect(&target, row != Row::Starting)),
        )
        .await;
        let is_frozen = matches!(
            row,
            Row::FrozenFollower | Row::FrozenLeader | Row::BesideFrozenLeader
        );
        match is_frozen {
            true => store.nodes[sick].pause(),
            false => store.network.isolate(sick),
        }
        if row == Row::CutOffFollower {
            let has_no_leader = || {
                store
                    .status(sick)
                    .is_some_and(|status| status.body["leader"].is_null())
            };
            eventually("the node misses its leader", has_no_leader);
        }
        join_all(stories.iter_mut().map(Story::give_up)).await;
        trusty.wait_until_writable().await;
        join_all(stories.iter_mut().map(Story::continue_elsewhere)).await;
        match is_frozen {
            true => store.nodes[sick].resume(),
            false => store.network.heal(),
        }
        Trusty::connect(store.nodes[sick].http_port())
            .await
            .wait_until_writable()
            .await;
        tokio::time::sleep(LATE).await;
        join_all(stories.into_iter().map(Story::judge)).await
    })
}
