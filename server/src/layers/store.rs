//! A test that only `Rules` compares cluster versions in the store.

use super::{assert_no_reports, code_lines};

/// Lines that decide by a cluster version. Version 1 may be named as a default.
fn version_comparisons(text: &str) -> Vec<usize> {
    const VERSIONS: [&str; 3] = ["ClusterVersion", "cluster_version", "rules.version"];
    const COMPARISONS: [&str; 11] = [
        " < ", " <= ", " > ", " >= ", " == ", " != ", "cmp(", "match ", "matches!", "if let ", "V1 =>",
    ];
    let compares = |line: &str| {
        let has_any = |words: &[&str]| words.iter().any(|word| line.contains(word));
        let names_later = line
            .replace("ClusterVersion::V1", "")
            .contains("ClusterVersion::");
        names_later || (has_any(&VERSIONS) && has_any(&COMPARISONS))
    };
    let lines = code_lines(text).filter(|(_, line)| compares(line));
    lines.map(|(number, _)| number).collect()
}

#[test]
fn only_the_rules_compare_cluster_versions() {
    assert_no_reports("store/src", |file, text| {
        match file == std::path::Path::new("rules.rs") {
            true => Vec::new(),
            false => {
                let report = |number| format!("{}:{number}: use a field of `Rules`", file.display());
                version_comparisons(text).into_iter().map(report).collect()
            }
        }
    });
}

#[test]
fn a_comparison_of_cluster_versions_is_reported() {
    for line in [
        "if flush.cluster_version() < other {",
        "let is_new = version > ClusterVersion::V1;",
        "if self.rules.version != version {",
        "match self.cluster_version() {",
        "    ClusterVersion::V1 => None,",
        "let first = ClusterVersion::V2;",
    ] {
        assert_eq!(version_comparisons(line), [1], "{line}");
    }
    for line in [
        "Store::at_version(first, config, ClusterVersion::V1)",
        "pub fn cluster_version(&self) -> Option<ClusterVersion> {",
        "if version != FORMAT_VERSION {",
    ] {
        assert!(version_comparisons(line).is_empty(), "{line}");
    }
}
