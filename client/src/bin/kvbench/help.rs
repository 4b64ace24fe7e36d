//! The flags that `-h` shows. `--help` has all of them.

use raftkv_cli::HelpLayout;

const LOAD: &str = "target endpoints clients duration rate keys value-bytes verify report";

pub(crate) const LAYOUT: HelpLayout = HelpLayout {
    groups: &[],
    common_flags: &[
        ("kvbench put", LOAD),
        ("kvbench get", LOAD),
        ("kvbench cas", LOAD),
        ("kvbench txn", LOAD),
        ("kvbench lease", LOAD),
        (
            "kvbench mixed",
            "target endpoints clients duration rate keys value-bytes read-ratio verify report",
        ),
        (
            "kvbench scan",
            "target endpoints clients duration rate keys value-bytes scan-keys report",
        ),
        ("kvbench compare", "matrix rounds duration stores out"),
    ],
};

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::CommandLine;

    #[test]
    fn each_summary_is_within_the_limits() {
        let faults = LAYOUT.faults(&CommandLine::command());
        assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
    }
}
