//! Runs the scenarios in `tests/scripts/`. `UPDATE=1 cargo test -p raftkv-raft scripts::` rewrites their
//! expected output; review the difference.
//!
//! A script begins with its purpose. Each line that starts with `>` is a command, and the lines after it, up
//! to the next blank line, are its output.
//!
//! | command | meaning |
//! |---|---|
//! | `config KEY=N..` | settings, before any node |
//! | `voters N..` / `learners N..` / `outgoing N..` | the first configuration, before any node |
//! | `node N log=T,T.. term=T vote=N commit=I` | starts a node with entries of these terms on its disk |
//! | `nodes N..` | starts new nodes |
//! | `elect N` | `timeout N`, and then `settle` |
//! | `timeout N` | time passes until N's deadline, and only N's timer fires |
//! | `run MS` | time passes, and everything continues |
//! | `settle` | handles everything until nothing is left; no time passes |
//! | `deliver [A B]` | delivers the messages on their way (from A to B) |
//! | `drop [A B]` / `duplicate A B` / `reverse A B` | loses, duplicates or reverses these messages |
//! | `hold A B` / `release A B` | keeps messages from A to B on their way while the rest settles |
//! | `persist N` | N's disk finishes its oldest write |
//! | `stall N` / `resume N` | N's disk finishes nothing while the rest settles |
//! | `pause N` / `wake N` | N's process does not run, and its messages wait |
//! | `cut A B` / `isolate N` / `heal` | links lose everything |
//! | `propose N TEXT..` / `read N` | a client sends a request |
//! | `restart N` | N crashes, and restarts from its durable data |
//! | `change N VOTERS.. / LEARNERS..` | an operator requests a configuration change from N |
//! | `keep-joint` | no node proposes to leave a joint configuration; before any node |
//! | `transfer N M` | an operator asks N to transfer leadership to M |
//! | `compact N KEEP` | cuts N's log after a snapshot, except for the last KEEP applied entries |
//! | `hold-snapshots` / `release-snapshots` | snapshots stay on their way while the rest settles |
//! | `lose-snapshots` / `duplicate-snapshots` | snapshots on their way fail, or arrive twice |
//! | `reset N PEER` | N's connection to PEER is reset |
//! | `status` | prints the state of every node |

#![allow(
    clippy::disallowed_methods,
    reason = "the test reads files; the core does not"
)]

use std::fmt::Write as _;
use std::path::Path;

use crate::harness::script::Script;

fn run_script(path: &Path) {
    let text = std::fs::read_to_string(path).expect("a script");
    let mut script = Script::new();
    let mut actual = String::new();
    let mut is_output = false;
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            writeln!(actual, "{line}").expect("a string takes all");
            actual.push_str(&script.execute(command));
            is_output = true;
        } else if line.is_empty() || line.starts_with('#') {
            is_output = false;
            writeln!(actual, "{line}").expect("a string takes all");
        } else {
            assert!(
                is_output,
                "{}: neither command, comment nor output: {line}",
                path.display()
            );
        }
    }
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, actual).expect("the script is rewritten");
    } else {
        let differs = text
            .lines()
            .zip(actual.lines())
            .find(|(expected, actual)| expected != actual);
        assert!(
            text == actual,
            "{} prints something else, first {differs:?}; all of it:\n{actual}",
            path.display()
        );
    }
}

#[test]
fn scripts_print_what_they_expect() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let entries = std::fs::read_dir(folder).expect("the folder of scripts");
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("a folder entry").path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 20, "the scenarios are there: {}", paths.len());
    for path in paths {
        run_script(&path);
    }
}
