//! An undo takes back the revisions that it is given and nothing else, and reports no success that it has not had.

use raftkv_client::{KeySpan, Operation, Revision, Transaction};
use raftkv_harness::{Cluster, delete, eventually, ok, post};
use serde_json::{Value, json};

use super::{advice, lease, set, shell, shell_with_input};
use crate::client::{client, run};
use crate::history::{column, read, write};
use crate::start_nodes;

fn all_keys(cluster: &Cluster) -> String {
    ok(shell(cluster, "kvctl get --prefix ''"))
        .replace('\t', "=")
        .replace('\n', " ")
}

/// The dry run of these revisions over HTTP: each key with its action, and with a `!` if it is not put back.
fn effects(cluster: &Cluster, revisions: &str) -> String {
    let page = write(cluster, "/v1/undo", &json!({ "revisions": revisions }));
    let effect = |entry: &Value| {
        let mark = if entry["unrestored"] == true { "!" } else { "" };
        format!("{}:{}{mark}", entry["key"], entry["action"]).replace('"', "")
    };
    let effects = Vec::from_iter(page["keys"].as_array().expect("a list").iter().map(effect)).join(" ");
    assert_eq!(page["unrestored"], effects.matches('!').count());
    effects
}

#[test]
fn a_list_of_revisions_is_taken_back_at_one_revision_and_spares_those_between() {
    let cluster = start_nodes(1);
    for (key, value) in ["a0", "b0", "a1", "b1", "c1", "b2", "a2", "b3", "d1"].map(|text| text.split_at(1)) {
        cluster.set(0, key, value);
    }
    // Revision 7 has changed `b` between two of the listed revisions.
    assert_eq!(effects(&cluster, "4-5,8-10"), "a:restore b:conflict! d:delete");
    let dry = shell(&cluster, "kvctl undo --revision 10,4,8-9 --keys-only");
    assert_eq!(advice(&dry.stderr), "kvctl undo --revision 4,8-10 --apply\n");
    let applied = shell(&cluster, advice(&dry.stderr));
    assert_eq!(advice(&applied.stderr), "kvctl undo --revision 11 --apply\n");
    assert_eq!(all_keys(&cluster), "a=0 b=2 c=1 ");

    let body = json!({"revisions": "11", "prefix": "a", "apply": true});
    let page = write(&cluster, "/v1/undo", &body);
    let fields = ["revisions_written", "atomic", "limited"].map(|name| page[name].clone());
    assert_eq!(fields, [json!("12"), json!(true), json!(false)]);
    assert_eq!(all_keys(&cluster), "a=2 b=2 c=1 ");
    let repeated = write(&cluster, "/v1/undo", &body);
    assert_eq!(repeated.get("revisions_written"), None);
    assert_eq!(column(&repeated["keys"], "/action"), json!(["none"]));
}

#[test]
fn a_wrong_request_is_refused_with_the_fix() {
    let cluster = start_nodes(1);
    cluster.set(0, "k", "v");
    for (body, reason) in [
        (json!({"revisions": "2-"}), "such as 7,9-12"),
        (json!({"revisions": "2,9"}), "revision 9 does not exist yet"),
        (json!({"revisions": "2,".repeat(10_000) + "2"}), "split the list"),
        (json!({"revisions": "2", "to_revision": 1}), "give either"),
        (json!({"revisions": "2", "until_revision": 2}), "give either"),
        (json!({"revisions": "2", "cursor": "AAAA"}), "invalid cursor"),
        (json!({"key": "k", "apply": true}), "a dry run with only a key"),
    ] {
        let refusal = post(&cluster.url(0, "/v1/undo"), &body.to_string()).body;
        assert!(refusal["error"].to_string().contains(reason), "{refusal}");
    }
    for (flags, reason) in [
        ("--revision 1", "has revision 2"),
        ("--revision ''", "such as 7,9-12"),
        ("k --revision 2 --to 1", "cannot be used with"),
        ("--revision 2 --until 2", "cannot be used with"),
        ("--to 1", "required"),
        ("", "--revision"),
    ] {
        let refused = shell(&cluster, &format!("kvctl undo --apply {flags}"));
        assert!(
            refused.code == Some(2) && refused.stderr.contains(reason),
            "{refused:?}"
        );
    }
    assert_eq!(all_keys(&cluster), "k=v ");
}

#[test]
fn each_command_that_writes_many_keys_prints_its_way_back() {
    let cluster = start_nodes(1);
    for key in ["p/a", "p/b", "q"] {
        cluster.set(0, key, "old");
    }
    let before = all_keys(&cluster);
    // The repeated key begins a second transaction.
    let records = ["p/a", "new", "p/a"].map(|key| json!({"key": key, "value": "bad"}).to_string());
    for (line, input) in [
        ("delete --prefix p/", ""),
        ("delete --from p/b --in-portions -o json", ""),
        ("delete p/a q missing", ""),
        ("txn", "put new 1\ndelete q"),
        ("txn", "if\nabsent q\nthen\nget q\nelse\nincrement count"),
        ("import", &records.join("\n")),
    ] {
        let done = shell_with_input(&cluster, &format!("kvctl {line}"), input);
        assert_ne!(all_keys(&cluster), before, "{done:?}");
        ok(shell(&cluster, advice(&done.stderr)));
        assert_eq!(all_keys(&cluster), before, "{done:?}");
    }
    // These print the revision of another write.
    for (line, input) in [
        ("delete --prefix missing/", ""),
        ("delete missing absent", ""),
        ("txn", "delete missing\nget q"),
        ("import --if-absent", &records[0]),
        ("import --dry-run", &records[0]),
    ] {
        let done = shell_with_input(&cluster, &format!("kvctl {line}"), input);
        assert!(!done.stderr.contains("undo"), "{done:?}");
    }
}

#[test]
fn an_undo_of_as_many_keys_as_one_transaction_holds_writes_one_revision() {
    const KEYS: usize = 24_999;
    let cluster = start_nodes(1);
    let client = client(&cluster);
    let puts = (0..KEYS).map(|number| Operation::put(format!("p/{number}"), "v"));
    run(client.transact(Transaction::new().then(puts))).expect("written");
    let page = write(&cluster, "/v1/undo", &json!({"revisions": "2", "apply": true}));
    let fields = ["deleted", "atomic", "revisions_written"].map(|name| page[name].clone());
    assert_eq!(fields, [json!(KEYS), json!(true), json!("3")]);

    let mut undo = client.undo(KeySpan::all(), Revision(3)).apply(true);
    let page = run(undo.next_page()).expect("written").expect("a page");
    assert_eq!((page.keys.len(), page.is_atomic), (KEYS, true));
    assert_eq!(*undo.written(), Revision(4).into());

    cluster.set(0, "one more", "");
    assert_eq!(
        write(&cluster, "/v1/undo", &json!({"revisions": "4-5"}))["atomic"],
        false
    );
}

#[test]
fn a_later_write_of_the_same_value_neither_hides_a_change_nor_is_a_conflict() {
    let cluster = start_nodes(1);
    let kvctl = |line: &str| shell(&cluster, &format!("kvctl {line}"));
    for value in ["good", "bad", "bad", "bad", "bad"] {
        cluster.set(0, "k", value);
    }
    assert_eq!(effects(&cluster, "3"), "k:restore");
    assert_eq!(
        write(&cluster, "/v1/undo", &json!({"key": "k"}))["until_revision"],
        3
    );
    ok(kvctl("undo k --apply"));
    assert_eq!(all_keys(&cluster), "k=good ");

    // Renewals hide neither a new value, nor a new time to live.
    let last_change = |value: &str, ttl: &str| {
        let [first, ..] = [(); 6].map(|()| ok(kvctl(&format!("set t {value} --ttl {ttl}"))));
        let found = run(client(&cluster).last_change("t", None)).expect("a change");
        assert_eq!(format!("revision {found}\n"), first);
    };
    last_change("good", "30d");
    last_change("bad", "30d");
    last_change("bad", "5h");
    assert_eq!(
        ok(kvctl("undo t")),
        "restore t\n  @ time to live: 5h left -> 30d left\n"
    );
}

#[test]
fn only_the_change_of_a_client_that_cannot_be_put_back_is_a_failure() {
    let cluster = start_nodes(1);
    let (lasting, ending) = (lease(&cluster), lease(&cluster));
    let remove =
        |key: &str| delete(&cluster.url(0, &format!("/v1/kv?prefix={key}"))).body["revision"].clone();
    let check = |revision: Value, expected: &str| {
        assert_eq!(effects(&cluster, &revision.to_string()), expected);
        let done = shell(&cluster, &format!("kvctl undo --revision {revision} --apply"));
        let is_failure = expected.ends_with('!');
        assert_eq!(done.code, Some(if is_failure { 4 } else { 0 }), "{done:?}");
        assert!(
            done.stdout.starts_with(&format!("skip {}:", &expected[..1])),
            "{done:?}"
        );
        let revision = Revision(revision.as_u64().expect("a number"));
        let page = run(client(&cluster).undo(KeySpan::all(), revision).next_page());
        assert_eq!(
            page.expect("read").expect("a page").unrestored.len(),
            usize::from(is_failure)
        );
    };
    check(set(&cluster, "a", "came", lasting.clone()), "a:leased");
    check(remove("a"), "a:leased!");
    set(&cluster, "b", "held", lasting.clone());
    check(set(&cluster, "b", "overwritten", lasting.clone()), "b:leased!");
    cluster.set(0, "c", "plain");
    check(set(&cluster, "c", "taken", lasting), "c:leased!");

    let came = set(&cluster, "d", "came", ending.clone());
    set(&cluster, "e", "held", ending.clone());
    let detached = set(&cluster, "e", "overwritten", json!({}));
    let id = ending["lease"].as_str().expect("an id");
    ok(shell(&cluster, &format!("kvctl lease revoke {id}")));
    check(read(&cluster, 0, "/status")["revision"].clone(), "d:leased");
    check(came, "d:leased");
    check(detached, "e:leased!");

    let put = |key: &str| json!({"put": {"key": key, "value": "brief", "ttl_seconds": 2}});
    write(
        &cluster,
        "/v1/txn",
        &json!({"then": [put("f"), put("g"), put("h")]}),
    );
    let (deleted, overwritten) = (remove("f"), set(&cluster, "g", "overwritten", json!({})));
    eventually("the expiry", || cluster.get(0, "h").status == 404);
    check(read(&cluster, 0, "/status")["revision"].clone(), "h:expired");
    check(deleted, "f:expired!");
    check(overwritten, "g:expired!");
}

#[test]
fn revisions_that_have_changed_none_of_the_keys_are_no_success() {
    let cluster = start_nodes(1);
    for value in ["good", "bad", "bad"] {
        cluster.set(0, "k", value);
    }
    for (arguments, named) in [
        ("3 4", r#"the key "4""#),
        ("3 --prefix typo/", "typo/"),
        ("4", "the same value"),
    ] {
        let undone = shell(&cluster, &format!("kvctl undo --revision {arguments} --apply"));
        assert!(
            undone.code == Some(1) && undone.stderr.contains(named),
            "{undone:?}"
        );
    }
}

#[test]
fn the_undo_of_a_key_that_has_expired_takes_back_the_write_that_made_it_expire() {
    let cluster = start_nodes(1);
    let kvctl = |line: &str| shell(&cluster, &format!("kvctl {line}"));
    for key in ["leased", "timed"] {
        cluster.set(0, key, "permanent");
    }
    let lease = lease(&cluster);
    set(&cluster, "leased", "mistake", lease.clone());
    ok(kvctl(&format!(
        "lease revoke {}",
        lease["lease"].as_str().expect("an id")
    )));
    ok(kvctl("set timed mistake --ttl 1s"));
    eventually("the expiry", || cluster.get(0, "timed").status == 404);

    assert_eq!(ok(kvctl("undo timed --apply")), "restore timed\n");
    // The history does not tell the end of a lease from a client's delete.
    assert_eq!(kvctl("undo leased --apply").code, Some(4));
    ok(kvctl("undo leased --force --apply"));
    assert_eq!(all_keys(&cluster), "leased=permanent timed=permanent ");
}
