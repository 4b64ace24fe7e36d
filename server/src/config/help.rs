//! The flags that `-h` shows. `--help` has all of them.

use raftkv_cli::HelpLayout;

const ETCD_FLAGS: &str = "config-file name data-dir listen-client-urls advertise-client-urls listen-peer-urls \
                          initial-advertise-peer-urls initial-cluster";

/// Help of the program under its own name.
pub(super) const NODE: HelpLayout = HelpLayout {
    groups: &[],
    common_flags: &[
        (
            "server",
            "config id http listen peers join data-dir tls-cert tls-key tls-ca",
        ),
        ("server config", "check config"),
        ("server etcd", ETCD_FLAGS),
    ],
};

/// Help of `server etcd`, and of the program under the name `etcd`.
pub(super) const ETCD: HelpLayout = HelpLayout {
    groups: &[],
    common_flags: &[("etcd", ETCD_FLAGS)],
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Flags, Variables, etcd, grammar};

    fn help(line: &str) -> String {
        let line = line.split(' ').map(Into::into).collect();
        let error = Flags::read(line, &Variables::new()).expect_err("the help");
        assert_eq!(error.exit_code(), 0, "{error}");
        error.to_string()
    }

    #[test]
    fn each_summary_is_within_the_limits() {
        let faults = [NODE.faults(&grammar("server")), ETCD.faults(&etcd::grammar())].concat();
        assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
    }

    #[test]
    fn only_the_long_help_has_the_rare_flags() {
        for (command, common, rare) in [
            ("server", "--peers", "--overlay-mib"),
            ("raftkv", "--peers", "--access"),
            ("server config", "--check", "--overlay-mib"),
            ("server etcd", "--initial-cluster", "--wal-dir"),
            ("etcd", "--initial-cluster", "--wal-dir"),
        ] {
            let (short, long) = (help(&format!("{command} -h")), help(&format!("{command} --help")));
            assert!(short.contains(common) && !short.contains(rare), "{short}");
            assert!(
                short.lines().count() <= 30 && short.contains("--help shows"),
                "{short}"
            );
            assert!(long.contains(common) && long.contains(rare), "{long}");
        }
    }
}
