//! `-h` and `--help` of the programs. Their unit tests check the limits for each command.

use std::process::Command;

use raftkv_harness::{Binaries, Kvctl, Printed, ok};

#[test]
fn the_short_help_is_a_summary_and_the_long_one_is_complete() {
    let Binaries {
        server,
        kvctl,
        kvbench,
        ..
    } = Binaries::get();
    for (program, command, common, rare) in [
        (kvctl, "", "history", "--endpoints"),
        (kvctl, "get", "--prefix", "--with-ttl"),
        (kvctl, "limit set", "--for-user", "--user"),
        (kvbench, "put", "--clients", "--seed"),
        (server, "", "--peers", "--overlay-mib"),
        (server, "etcd", "--initial-cluster", "--wal-dir"),
    ] {
        let help = |flag: &str| {
            let output = Command::new(program)
                .args(command.split_whitespace())
                .arg(flag)
                .output();
            ok(Printed::from(output.expect("it runs")))
        };
        let (short, long) = (help("-h"), help("--help"));
        assert!(short.lines().count() <= 30, "{short}");
        assert!(short.contains(common) && !short.contains(rare), "{short}");
        assert!(short.contains("--help shows the details"), "{short}");
        assert!(long.contains(common) && long.contains(rare), "{long}");
    }
}

#[test]
fn kvctl_groups_its_commands_and_completes_all_flags() {
    let kvctl = Kvctl::new(&[]);
    for word in ["--help", "-help", "help"] {
        let help = ok(kvctl.run(&[word]));
        assert!(help.contains("\nLeases and locks:\n  lease "), "{help}");
        assert!(
            help.contains("Exit codes:") && !help.contains("Commands:"),
            "{help}"
        );
    }
    let bare = kvctl.run(&[]);
    assert_eq!((bare.code, bare.stderr), (Some(2), ok(kvctl.run(&["-h"]))));
    assert!(ok(kvctl.run(&["completions", "bash"])).contains("--with-ttl"));
}
