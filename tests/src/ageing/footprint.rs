//! What a node occupies: memory, files and descriptors, and the bytes that its next start would read.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use super::Quantity;
use crate::harness::{Node, NodeFlags};

/// The footprint of a running node with this data directory.
pub(super) fn of(node: &Node, directory: &Path) -> [(Quantity, u64); 4] {
    let (files, bytes) = files_and_bytes(directory);
    let process = node.process_id().expect("the node runs");
    let descriptors = fs::read_dir(format!("/proc/{process}/fd")).expect("the node runs");
    [
        (Quantity::Heap, number_in(node, "status", "RssAnon:") << 10),
        (Quantity::Files, files),
        (Quantity::Descriptors, descriptors.count() as u64),
        (Quantity::Disk, bytes),
    ]
}

/// The number after `name` in a file of `/proc`.
fn number_in(node: &Node, file: &str, name: &str) -> u64 {
    let process = node.process_id().expect("the node runs");
    let text = fs::read_to_string(format!("/proc/{process}/{file}")).expect("the node runs");
    let number = text.split_whitespace().skip_while(|word| *word != name).nth(1);
    let number = number.and_then(|number| number.parse().ok());
    number.unwrap_or_else(|| panic!("{name} is missing in {text}"))
}

/// The number of files and folders below `directory`, and their disk space. The node may delete some meanwhile.
fn files_and_bytes(directory: &Path) -> (u64, u64) {
    let (mut files, mut bytes) = (0, 0);
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let below = metadata.is_dir().then(|| files_and_bytes(&entry.path()));
        let (files_below, bytes_below) = below.unwrap_or_default();
        files += 1 + files_below;
        bytes += metadata.blocks() * 512 + bytes_below;
    }
    (files, bytes)
}

/// A command that runs its arguments in a network of their own, in which no other node exists.
fn in_own_network() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
    command
}

/// Returns the reason if this machine does not let [`bytes_read_at_a_start`] work.
pub(super) fn check_namespaces() -> Result<(), String> {
    let output = in_own_network().arg("true").output();
    let output = output.map_err(|error| format!("unshare: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// Starts `server` on a copy of the node's directory, and returns the bytes that it reads to open it. The node
/// itself lives on, as a restart would make it young again.
pub(super) fn bytes_read_at_a_start(
    node: &Node,
    directory: &Path,
    server: &Path,
    settings: &[String],
) -> u64 {
    let place = tempfile::tempdir_in(directory.parent().expect("a folder of the volume"));
    let place = place.expect("the volume has room");
    node.pause();
    let copied = Command::new("cp")
        .arg("-a")
        .arg(directory)
        .arg(place.path().join("copy"))
        .status();
    node.resume();
    assert!(copied.expect("cp runs").success());

    let listen = format!("127.0.0.1:{}", node.native_port());
    let own = ["--id", node.name(), "--listen", &listen, "--data-dir", "copy"].map(str::to_owned);
    let flags = NodeFlags {
        name: format!("copy of {}", node.name()),
        arguments: [&own, settings].concat(),
        http_port: 0,
        native_port: node.native_port(),
    };
    let mut copy = Node::new(flags, place.path());
    let mut command = in_own_network();
    command.arg(server);
    copy.start_with(command);
    copy.log_until("requesting pre-votes");
    // The main thread opens the directory. What the other threads have read by now would depend on their speed.
    let main_thread = copy.process_id().expect("the copy runs");
    number_in(&copy, &format!("task/{main_thread}/io"), "rchar:")
}
