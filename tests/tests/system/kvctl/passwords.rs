//! Passwords as people save them. A new one with an addition is refused, and an existing one keeps working.

use std::process::Command;

use raftkv_harness::{Binaries, Printed, ok};

use crate::start_nodes;

#[track_caller]
fn assert_warns(printed: &Printed, warning: &str) {
    assert_eq!(printed.code, Some(0), "{printed:?}");
    assert!(printed.stderr.contains(warning), "{printed:?}");
    assert!(!printed.stderr.contains("s3cret"), "{printed:?}");
}

#[test]
fn no_addition_becomes_a_part_of_a_password_in_silence() {
    let cluster = start_nodes(1);
    let path = cluster.directory().join("password");
    let file = path.to_str().expect("text");
    let run = |line: &str, input: &str| {
        std::fs::write(file, input).expect("room");
        let words = line
            .split(' ')
            .map(|word| if word == "FILE" { file } else { word });
        let words = Vec::from_iter(words.chain(["--timeout=60s"]));
        cluster.kvctl().run_with_input(&words, input.as_bytes())
    };
    for (line, input, doubt) in [
        (
            "user add a --new-password-file FILE",
            "# of a\ns3cret\n",
            "a comment",
        ),
        ("user passwd a", "#s3cret of a\n", "a comment"),
        ("user add b", "Password\ns3cret\n", "several lines"),
        ("auth setup --new-password-file FILE", "s3cret \n", "white space"),
    ] {
        let refused = run(line, input);
        assert!(
            refused.code == Some(2) && refused.stderr.contains(doubt),
            "{refused:?}"
        );
        assert!(!refused.stderr.contains("s3cret"), "{refused:?}");
        ok(run(&format!("{line} --force"), input));
    }
    let setup = "auth setup --new-password-file FILE";
    ok(run(setup, "s3cret \n"));
    assert!(run(setup, "# of root\n").stderr.contains("a comment"));
    for (line, input, warning) in [
        (
            "whoami --user root --password-file FILE",
            "s3cret \r\n",
            "white space",
        ),
        (
            "whoami --user b --password-file FILE",
            "Password\ns3cret",
            "several lines",
        ),
    ] {
        assert_warns(&run(line, input), warning);
    }
    let by_variable = Command::new(&Binaries::get().kvctl)
        .args(["whoami", "--user=root", "--timeout=60s"])
        .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
        .env("KVCTL_PASSWORD", "s3cret ")
        .output();
    assert_warns(
        &by_variable.expect("it runs").into(),
        "in KVCTL_PASSWORD begins or ends",
    );

    // A mark and empty lines are skipped, and the input of a command is no second line.
    for (line, input) in [
        ("whoami --user b --password-file FILE", "\u{feff}Password\r\n\r\n"),
        ("whoami --user b --password-file -", "Password\nvalue"),
    ] {
        let printed = run(line, input);
        assert_eq!(printed.stderr, "");
        ok(printed);
    }
    let empty = run("whoami --user b --password-file FILE", "\nPassword\n");
    assert!(empty.stderr.contains("the password is empty"), "{empty:?}");
    let refused = run("whoami --token-file FILE", "# of b\nrkv_0123\n");
    assert!(
        refused.code == Some(2) && refused.stderr.contains("without a comment"),
        "{refused:?}"
    );
}
