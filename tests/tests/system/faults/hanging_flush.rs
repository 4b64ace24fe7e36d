//! A leader whose flush hangs, while its log works. A preloaded library holds the syncs of that one thread.

use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Deadline, Links, incompressible, wait_for};

use super::PROGRESS_SECONDS;

/// Together the values are three times as large as the memtables.
const VALUES: usize = 120;
const VALUE_BYTES: usize = 100 << 10;

fn compile_library(directory: &Path) -> PathBuf {
    let (source, library) = (directory.join("hang.c"), directory.join("hang.so"));
    std::fs::write(&source, include_str!("hanging_flush.c")).expect("a file");
    let compiled = Command::new("cc")
        .args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .status();
    assert!(compiled.expect("a C compiler").success());
    library
}

#[test]
fn leader_whose_flush_hangs_gives_way_and_catches_up_afterwards() {
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &["--overlay-mib", "4"]);
    let library = compile_library(cluster.directory());
    let switches = [0, 1, 2].map(|node| cluster.directory().join(format!("hangs-{node}")));
    for (node, switch) in switches.iter().enumerate() {
        let mut server = Command::new(&Binaries::get().server);
        server.env("LD_PRELOAD", &library).env("HANGING_FLUSH", switch);
        cluster.node_mut(node).start_with(server);
    }
    cluster.wait_until_ready();
    let stuck = cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS));
    std::fs::write(&switches[stuck], "").unwrap();

    let (client, value) = (cluster.node((stuck + 1) % 3).http(), incompressible(VALUE_BYTES));
    for number in 0..VALUES {
        let write = || match client.set(&format!("key{number}"), &value) {
            Ok(reply) if reply.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for("a write", Deadline::seconds(PROGRESS_SECONDS), write);
    }
    let names_the_flush = || match cluster.node(stuck).ready() {
        Err(reason) if reason.contains("the flush of its memtable") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("the reason", Deadline::seconds(PROGRESS_SECONDS), names_the_flush);

    std::fs::remove_file(&switches[stuck]).unwrap();
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    assert_eq!(cluster.get(stuck, &format!("key{}", VALUES - 1)).status, 200);
}
