//! A user with few rights undoes, lists and counts their own keys, is told so, and sees no other key.

use raftkv_harness::{Cluster, Printed, agent, ok};
use serde_json::{Value, json};

use super::{advice, shell, shell_with_input};
use crate::start_nodes;

/// A cluster in which `team` may write `a/` and `c/x/`, and also read `d`. Revision 2 has created all keys.
struct Shared {
    cluster: Cluster,
    root: String,
    team: String,
}

impl Shared {
    fn start() -> Shared {
        let mut cluster = start_nodes(1);
        let keys = ["a/1", "b/secret", "c/secret", "c/x/1", "d", "e/secret"];
        let puts = keys.map(|key| format!("put {key} v\n")).concat();
        ok(shell_with_input(&cluster, "kvctl txn", &puts));
        cluster.enable_users();
        let root = cluster.token().expect("a token").to_owned();
        let mut shared = Shared {
            cluster,
            root,
            team: String::new(),
        };
        for line in [
            "role add team",
            "role grant team read,write --prefix a/",
            "role grant team read,write --prefix c/x/",
            "role grant team read d",
            "user add team --role team --no-password",
        ] {
            ok(shared.as_root(line));
        }
        shared.team = ok(shared.as_root("token issue team")).trim().to_owned();
        shared
    }

    fn as_root(&self, line: &str) -> Printed {
        shell(&self.cluster, &format!("kvctl --token {} {line}", self.root))
    }

    fn as_team(&self, line: &str) -> Printed {
        let printed = shell(&self.cluster, &format!("kvctl --token {} {line}", self.team));
        assert!(!format!("{printed:?}").contains("secret"), "{printed:?}");
        printed
    }
}

#[test]
fn the_undo_of_a_revision_covers_the_ranges_of_its_user() {
    let shared = Shared::start();
    // Their values are now read, and the keys between them are those of others.
    for key in ["a/1", "c/x/1"] {
        ok(shared.as_team(&format!("set {key} v")));
    }
    let request = agent().post(shared.cluster.url(0, "/v1/undo"));
    let request = request.header("authorization", format!("Bearer {}", shared.team));
    let mut answer = request.send(r#"{"revisions":"2"}"#).expect("an answer");
    let page: Value = serde_json::from_str(&answer.body_mut().read_to_string().expect("text")).expect("JSON");
    let deleted = |key: &str| json!({"key": key, "action": "delete"});
    assert_eq!(page["keys"], json!([deleted("a/1"), deleted("c/x/1")]), "{page}");
    assert_eq!(page["limited"], true);

    let applied = shared.as_team("undo --revision 2 --apply");
    assert!(
        applied
            .stderr
            .contains("may read and write: prefix a/, prefix c/x/\n"),
        "{applied:?}"
    );
    assert_eq!(
        advice(&applied.stderr),
        "kvctl --token TOKEN undo --revision 5 --apply\n"
    );
    assert_eq!(ok(applied), "delete a/1\ndelete c/x/1\n");
    assert_eq!(ok(shared.as_root("ls -r")), "b/secret\nc/secret\nd\ne/secret\n");

    assert!(
        !shared
            .as_team("undo --revision 5 --prefix a/")
            .stderr
            .contains("covers only")
    );
    assert!(!shared.as_root("undo --revision 5").stderr.contains("covers only"));
    for line in ["--revision 2 --prefix b/", "--revision 2 d", "--prefix c/ --to 1"] {
        let refused = shared.as_team(&format!("undo {line} --apply"));
        assert!(
            refused.code == Some(2) && refused.stderr.contains("may not"),
            "{refused:?}"
        );
    }
}

#[test]
fn ls_and_du_begin_at_the_keys_of_their_user_and_export_names_them() {
    let shared = Shared::start();
    for (line, expected, covered) in [
        ("ls", "a/\nc/\nd\n", "prefix a/, prefix c/x/, key d\n"),
        ("ls c/", "c/x/\n", "prefix c/x/\n"),
        (
            "du",
            "6 B  1  c/\n4 B  1  a/\n2 B  1  d\n",
            "prefix a/, prefix c/x/, key d\n",
        ),
    ] {
        let printed = shared.as_team(line);
        assert!(
            printed
                .stderr
                .contains(&format!("only the keys that you may read: {covered}")),
            "{printed:?}"
        );
        assert_eq!(ok(printed), expected);
    }
    assert_eq!(shared.as_team("ls a/").stderr, "");
    for (line, reason) in [
        ("ls b/", "may not read"),
        ("du b/", "may not read"),
        ("export --prefix b/", "may not read"),
        ("export", "you can export --prefix a/, --prefix c/x/\n"),
        ("export --prefix c/", "you can export --prefix c/x/\n"),
    ] {
        let refused = shared.as_team(line);
        assert!(
            refused.code == Some(2) && refused.stderr.contains(reason),
            "{refused:?}"
        );
        assert!(!refused.stdout.contains("\"key\""), "{refused:?}");
    }
}
