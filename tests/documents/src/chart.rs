//! The chart of the README shows the figures of the benchmarks.

use std::process::Command;

use super::workspace;

#[test]
fn the_chart_shows_the_published_figures() {
    let script = workspace().join("bench/chart.py");
    let output = Command::new("python3").arg(script).arg("--check").output();
    let output = output.expect("python3 runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
