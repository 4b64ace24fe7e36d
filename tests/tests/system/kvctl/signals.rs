//! Signals to `kvctl` as process 1 of a container, for which the kernel has no default actions.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use raftkv_harness::{Binaries, eventually, skip};
use rustix::process::{Pid, Signal, kill_process};

use crate::start_nodes;

fn as_process_1() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--pid", "--fork", "--kill-child"]);
    command
}

#[test]
fn process_1_ends_by_a_signal_unless_its_command_handles_it() {
    if !as_process_1()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return skip("namespaces of processes are not available");
    }
    let cluster = start_nodes(1);
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    for (line, signal, code) in [
        ("member set --wait 10m n1 absent", Signal::TERM, 143),
        ("watch k --from-revision 1", Signal::TERM, 143),
        ("watch k --from-revision 1", Signal::INT, 0),
        ("elect e candidate", Signal::TERM, 0),
    ] {
        let (output, writer) = std::io::pipe().expect("a pipe");
        let mut parent = as_process_1()
            .arg(&Binaries::get().kvctl)
            .args(["--endpoints", &cluster.endpoints()[0]])
            .args(line.split(' '))
            .stdin(Stdio::null())
            .stdout(writer.try_clone().expect("a pipe"))
            .stderr(writer)
            .spawn()
            .expect("unshare starts");
        let (mut output, mut first) = (BufReader::new(output), String::new());
        output.read_line(&mut first).expect("the command has begun");
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id()));
        let child = children
            .expect("unshare runs")
            .trim()
            .parse()
            .ok()
            .and_then(Pid::from_raw);
        kill_process(child.expect(&first), signal).expect("kvctl runs");
        eventually(line, || parent.try_wait().expect("a child").is_some());
        assert_eq!(
            parent.wait().expect("a child").code(),
            Some(code),
            "{line}: {first}"
        );
    }
}
