//! The groups of commands, and the flags that `-h` shows. `--help` has all of them.

use raftkv_cli::HelpLayout;

pub(crate) const LAYOUT: HelpLayout = HelpLayout {
    groups: &[
        ("Keys", "get ls du set delete edit watch increment txn"),
        ("History", "history diff undo"),
        ("Leases and locks", "lease lock elect"),
        (
            "Backups and migration",
            "backup archive export import sync migrate",
        ),
        ("Cluster", "status top member cluster-version scrub"),
        (
            "Users and security",
            "auth user role token whoami limit quota certificate",
        ),
        ("Shell", "completions"),
    ],
    common_flags: &[
        (
            "kvctl get",
            "prefix from to limit keys-only count-only at-revision ago",
        ),
        ("kvctl undo", "revision prefix ago to until apply force"),
        (
            "kvctl migrate",
            "from-etcd etcd-ca etcd-cert etcd-key etcd-user prefix finish",
        ),
    ],
};

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    /// The program and all commands, each with its global flags.
    fn all_commands() -> Vec<clap::Command> {
        let mut program = Arguments::command();
        program.build();
        let (mut all, mut open) = (Vec::new(), vec![&program]);
        while let Some(command) = open.pop() {
            open.extend(
                command
                    .get_subcommands()
                    .filter(|inner| inner.get_name() != "help"),
            );
            all.push(command.clone());
        }
        all
    }

    #[test]
    fn each_summary_is_within_the_limits_and_each_command_has_one_group() {
        let faults = LAYOUT.faults(&Arguments::command());
        assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
    }

    #[test]
    fn no_command_hides_a_global_flag() {
        let globals = |command: &clap::Command| {
            command
                .get_arguments()
                .filter(|flag| flag.is_global_set())
                .count()
        };
        let expected = globals(&Arguments::command());
        for command in all_commands() {
            assert_eq!(globals(&command), expected, "{:?}", command.get_bin_name());
        }
    }

    #[test]
    fn only_the_commands_for_the_access_file_mention_it() {
        let mut mentions = Vec::new();
        for command in all_commands() {
            let flags = command
                .get_arguments()
                .flat_map(|flag| [flag.get_help(), flag.get_long_help()]);
            let texts = flags
                .chain([command.get_about(), command.get_long_about()])
                .flatten();
            let text: String = texts.map(ToString::to_string).collect();
            if text.contains("--access") || text.contains("access file") {
                mentions.extend(command.get_bin_name().map(str::to_owned));
            }
        }
        mentions.sort();
        assert_eq!(mentions, ["kvctl auth import", "kvctl token for-access-file"]);
    }
}
