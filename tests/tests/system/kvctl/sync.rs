//! `kvctl sync`, and the extracts that it puts back.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_harness::{Cluster, Printed, eventually, ok};
use serde_json::{Value, json};

use super::{CONDITION_FAILED, USAGE};
use crate::start_nodes_with;

/// A node, and a folder in which kvctl runs.
struct Site {
    cluster: Cluster,
    folder: PathBuf,
}

impl Site {
    fn new(flags: &[&str]) -> Site {
        let cluster = start_nodes_with(1, flags);
        let folder = cluster.directory().join("work");
        fs::create_dir(&folder).expect("room");
        Site { cluster, folder }
    }

    fn start(&self, line: &str) -> Child {
        let words = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
        let child = self
            .cluster
            .kvctl()
            .command(&words)
            .current_dir(&self.folder)
            .spawn();
        child.expect("it runs")
    }

    fn run(&self, line: &str) -> Printed {
        finish(self.start(line))
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.folder.join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("room");
        fs::write(path, content).expect("room");
    }

    fn link(&self, path: &str, target: &str) {
        symlink(target, self.folder.join(path)).expect("room");
    }

    fn set(&self, pairs: &str) {
        for (key, value) in pairs.split(' ').filter_map(|pair| pair.split_once('=')) {
            assert_eq!(self.cluster.set(0, key, value).status, 200);
        }
    }

    /// All keys as `KEY=VALUE`, separated by spaces.
    fn keys(&self) -> String {
        let listed = ok(self.run("get --prefix="));
        listed.trim_end().replace('\t', "=").replace('\n', " ")
    }

    fn revision(&self) -> u64 {
        let listed: Value = serde_json::from_str(&ok(self.run("get --prefix none/ -o json"))).expect("JSON");
        listed["revision"].as_u64().expect("a revision")
    }

    #[track_caller]
    fn assert_refuses(&self, line: &str, code: Option<i32>, reason: &str) {
        let (before, printed) = (self.revision(), self.run(line));
        assert_eq!(printed.code, code, "{printed:?}");
        assert!(printed.stderr.contains(reason), "{reason}: {printed:?}");
        assert_eq!(self.revision(), before, "nothing was written");
    }
}

fn finish(child: Child) -> Printed {
    child.wait_with_output().expect("it ends").into()
}

/// The arguments of the command that a run suggests.
#[track_caller]
fn suggestion(printed: &Printed) -> &str {
    let (_, command) = printed.stderr.split_once("use kvctl ").expect(&printed.stderr);
    command.lines().next().unwrap_or_default()
}

#[test]
fn a_dry_run_shows_the_differences_that_its_command_writes_in_one_revision() {
    let site = Site::new(&[]);
    site.set("app/same=1 app/db/host=old app/gone=x apple=other");
    site.write("config/same", "1");
    site.write("config/db/host", "new");
    site.write("config/bytes", b"\xff\0\r\n");
    site.write("config/empty", "");
    let dry = site.run("sync config --prefix app/ --delete");
    let shown = "create app/bytes\n  + \\xff\\x00\\r\n  + \nchange app/db/host\n  - old\n  + new\n\
                 create app/empty\n  + \ndelete app/gone\n  - x\n";
    assert_eq!(
        (dry.code, dry.stdout.as_str(), site.revision()),
        (Some(0), shown, 5)
    );
    assert_eq!(
        suggestion(&dry),
        "sync config --prefix app/ --delete --until 5 --apply"
    );

    let check = site.run("sync config --prefix app/ --delete --check --keys-only");
    let named = "create app/bytes\nchange app/db/host\ncreate app/empty\ndelete app/gone\n";
    assert_eq!((check.code, check.stdout.as_str()), (CONDITION_FAILED, named));

    let applied = site.run(suggestion(&dry));
    assert_eq!(suggestion(&applied), "undo --revision 6 --apply");
    assert_eq!(ok(applied), named);
    assert_eq!(
        site.keys(),
        "app/bytes=\\xff\\x00\\r\\n app/db/host=new app/empty= app/same=1 apple=other"
    );
    assert!(ok(site.run("get app/same -o json")).contains(r#""mod_revision":2"#));

    assert_eq!(ok(site.run("sync config --prefix app/ --delete --check")), "");
    assert_eq!(ok(site.run("sync config --prefix app/ --delete --apply")), "");
    assert_eq!(site.revision(), 6);
}

#[test]
fn keys_are_deleted_only_on_request_and_only_if_a_directory_can_have_them() {
    let site = Site::new(&[]);
    site.set("app/=1 app/.env=1 app/a//b=1 app/d/.x/y=1 app/extra=1");
    let lease = ok(site.run("lease grant 10m"));
    ok(site.run(&format!("set app/leased 1 --lease {}", lease.trim())));
    ok(site.run("set app/timed 2 --ttl 10m"));
    for path in [
        "config/a",
        "config/timed",
        "config/.env",
        "config/.git/config",
        "config/.new",
    ] {
        site.write(path, "2");
    }
    let named = "skip app/: it cannot be a file\nskip app/.env: its name is hidden\nskip app/.new: its name is hidden\n\
                 create app/a\nskip app/a//b: it cannot be a file\nskip app/d/.x/y: its name is hidden\n\
                 keep app/extra: the source lacks it\nskip app/leased: it has a lease or a time to live\n\
                 skip app/timed: it has a lease or a time to live\n";
    assert_eq!(ok(site.run("sync config -p app/ --apply")), named);
    ok(site.run("sync config -p app/ --check"));
    assert_eq!(
        site.run("sync config -p app/ --check --delete").code,
        CONDITION_FAILED
    );

    let applied: Value =
        serde_json::from_str(&ok(site.run("sync config -p app/ --delete --apply -o json"))).expect("JSON");
    assert_eq!(
        applied["keys"][5],
        json!({"action": "delete", "key": "app/extra"})
    );
    assert_eq!(
        (&applied["deleted"], &applied["revision"]),
        (&json!(1), &json!(site.revision()))
    );
    assert_eq!(
        site.keys(),
        "app/=1 app/.env=1 app/a=2 app/a//b=1 app/d/.x/y=1 app/leased=1 app/timed=2"
    );
    ok(site.run("sync config -p app/ --check --delete"));
}

#[test]
fn a_temporary_key_that_hides_a_value_of_the_source_is_no_success() {
    let site = Site::new(&[]);
    ok(site.run("set app/max 400 --ttl 10m"));
    site.write("config/max", "16");
    site.write("config/min", "1");
    for flags in ["", " --apply", " --apply", " --check"] {
        let printed = site.run(&format!("sync config -p app/{flags}"));
        assert_eq!(printed.code, CONDITION_FAILED, "{flags}");
        assert!(printed.stderr.contains("another value for 1 key"), "{printed:?}");
    }
    assert_eq!(site.keys(), "app/max=400 app/min=1");
    ok(site.run("delete app/max"));
    ok(site.run("sync config -p app/ --apply"));
    assert_eq!(site.keys(), "app/max=16 app/min=1");
}

#[test]
fn until_refuses_each_change_of_the_prefix_except_those_of_exempt_keys() {
    let site = Site::new(&[]);
    site.set("app/a=1 app/same=1");
    site.write("config/a", "2");
    site.write("config/same", "1");
    for change in ["set app/a 3", "set app/new 1", "delete app/same"] {
        let dry = site.run("sync config -p app/ --delete");
        ok(site.run(change));
        site.assert_refuses(suggestion(&dry), CONDITION_FAILED, "has changed since revision");
    }
    ok(site.run("set app/timed 1 --ttl 10m"));
    let dry = site.run("sync config -p app/ --delete");
    for change in [
        "delete app/timed",
        "set app/later 1 --ttl 10m",
        "set app/.x 1",
        "set other 1",
    ] {
        ok(site.run(change));
    }
    ok(site.run(suggestion(&dry)));
    assert_eq!(site.keys(), "app/.x=1 app/a=2 app/later=1 app/same=1 other=1");
}

#[test]
fn until_refuses_a_revision_that_history_has_lost() {
    let site = Site::new(&["--history-seconds", "1"]);
    site.write("config/a", "2");
    site.set("app/gone=1");
    let dry = site.run("sync config -p app/");
    ok(site.run("delete app/gone"));
    eventually("history moves on", || {
        site.set("other=1");
        site.run("get -p app/ --at-revision 2").code == USAGE
    });
    site.assert_refuses(
        suggestion(&dry),
        CONDITION_FAILED,
        "history no longer has revision 2",
    );
}

#[test]
fn temporary_keys_that_come_and_go_fail_no_write() {
    let site = Site::new(&[]);
    let (is_done, url) = (AtomicBool::new(false), site.cluster.url(0, "/set"));
    let codes = std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                let body = json!({"key": format!("app/workers/{number}"), "value": "", "ttl_seconds": 1});
                let set = raftkv_harness::agent().post(&url).send(body.to_string());
                assert_eq!(set.expect("an answer").status(), 200);
            }
        });
        let codes = [1, 2, 3, 4, 5, 6, 7, 8].map(|round| {
            site.write("config/a", round.to_string());
            site.run("sync config -p app/ --delete --apply").code
        });
        is_done.store(true, Ordering::SeqCst);
        codes
    });
    assert_eq!(codes, [Some(0); 8]);
    assert_eq!(ok(site.run("get app/a")), "8\n");
}

#[test]
fn two_syncs_at_once_never_leave_a_mixture() {
    let site = Site::new(&[]);
    // Each pair of sources differs from the first state in other keys: by a change, a new key or a missing one.
    let sources = [
        "a=1 b=1",
        "a=2 b=1",
        "a=1 b=2",
        "a=1 b=1 c=1",
        "a=1 b=1 d=1",
        "a=1",
        "b=1",
    ];
    for (number, source) in sources.iter().enumerate() {
        for (name, value) in source.split(' ').filter_map(|pair| pair.split_once('=')) {
            site.write(&format!("{number}/{name}"), value);
        }
    }
    let sync = |number: usize| site.start(&format!("sync {number} -p p/ --delete --apply"));
    for first in [1, 3, 5].repeat(6) {
        ok(finish(sync(0)));
        let codes = [first, first + 1].map(sync).map(|child| finish(child).code);
        assert!(
            matches!(codes, [Some(0), Some(0 | 4)] | [Some(4), Some(0)]),
            "{codes:?}"
        );
        let keys = site.keys().replace("p/", "");
        assert!(sources[first..=first + 1].contains(&keys.as_str()), "{keys}");
    }
}

#[test]
fn a_large_change_needs_portions() {
    let site = Site::new(&[]);
    for number in 0..5 {
        site.write(&format!("config/{number}"), vec![b'v'; 2 << 20]);
    }
    for line in ["sync config -p app/ --keys-only", "sync config -p app/ --apply"] {
        site.assert_refuses(line, USAGE, "24999 keys or 8.0 MiB");
    }
    let applied = site.run("sync config -p app/ --apply --in-portions");
    assert_eq!((applied.code, site.revision()), (Some(0), 3), "{applied:?}");
    assert!(
        suggestion(&applied).starts_with("undo --revision 2"),
        "{applied:?}"
    );
    ok(site.run("sync config -p app/ --check"));

    site.write("config/5", vec![b'v'; (2 << 20) + 1]);
    site.write("config/0", "small");
    site.assert_refuses(
        "sync config -p app/ --apply --in-portions",
        USAGE,
        "cannot write app/5: the value has",
    );
}

#[test]
fn the_most_keys_that_the_error_names_fit_into_one_revision() {
    let site = Site::new(&[]);
    let export = |count: usize| {
        let lines =
            (0..count).map(|number| json!({"key": format!("app/{number}"), "value": ""}).to_string() + "\n");
        site.write("keys.jsonl", String::from_iter(lines));
    };
    export(25_000);
    site.assert_refuses("sync keys.jsonl -p app/ --apply", USAGE, "24999 keys");
    export(24_999);
    ok(site.run("sync keys.jsonl -p app/ --apply"));
    assert_eq!(site.revision(), 2);
}

#[test]
fn a_kubernetes_volume_is_a_source() {
    let site = Site::new(&[]);
    site.write("volume/..2026_01_01/a", "1");
    site.write("volume/..2026_01_01/db/host", "2");
    site.link("volume/..data", "..2026_01_01");
    site.link("volume/a", "..data/a");
    site.link("volume/db", "..data/db");
    assert_eq!(
        ok(site.run("sync volume -p app/ --apply")),
        "create app/a\ncreate app/db/host\n"
    );
    assert_eq!(site.keys(), "app/a=1 app/db/host=2");
}

#[test]
fn a_doubtful_directory_is_refused_before_any_write() {
    let site = Site::new(&[]);
    site.set("app/precious=1");
    site.write("secret", "1");
    site.write("config/.git/config", "1");
    let line = "sync config -p app/ --delete --apply";
    site.assert_refuses(line, USAGE, "the source has no key");
    site.write("config/a", "1");
    site.assert_refuses("sync config --prefix= --delete --apply", USAGE, "must end in /");
    site.assert_refuses("sync config -p app --delete --apply", USAGE, "must end in /");
    site.assert_refuses("sync config -p / --delete --apply", USAGE, "add --all");
    site.assert_refuses(
        "sync missing -p app/ --delete --apply",
        USAGE,
        "cannot read missing",
    );
    for (target, reason) in [
        ("../secret", "leaves the source"),
        ("..", "leaves the source"),
        (".git/config", "into .git"),
        (".", "a folder that contains it"),
        ("nothing", "No such file"),
        ("z", "symbolic links"),
    ] {
        site.link("config/z", target);
        site.assert_refuses(line, USAGE, reason);
        fs::remove_file(site.folder.join("config/z")).expect("a link");
    }
    let prefix = "p".repeat(4095);
    site.assert_refuses(
        &format!("sync config -p {prefix}/ --apply"),
        USAGE,
        "the key has 4097 bytes",
    );
    let _socket = UnixListener::bind(site.folder.join("config/z")).expect("a socket");
    site.assert_refuses(line, USAGE, "neither a regular file nor a folder");
}

#[test]
fn an_export_deletes_only_what_it_covers() {
    let site = Site::new(&[]);
    site.set("app/a/1=old app/a/.hidden=old app/b/1=old other=old");
    ok(site.run("set app/a/timed old --ttl 10m"));
    ok(site.run("export -p app/a/ part.jsonl"));
    ok(site.run("export all.jsonl"));
    site.set("app/a/1=new app/a/.hidden=new app/a/2=new app/a/timed=new app/b/1=new other=new");

    let applied = ok(site.run("sync part.jsonl -p app/ --delete --apply"));
    assert!(
        applied.ends_with("skip app/b/1: the export does not cover it\n"),
        "{applied}"
    );
    assert_eq!(
        site.keys(),
        "app/a/.hidden=old app/a/1=old app/a/timed=new app/b/1=new other=new"
    );
    let applied = site.run("sync all.jsonl -p app/b/ --delete --apply");
    assert!(
        applied.stderr.contains("ignored 4 records outside"),
        "{applied:?}"
    );
    assert!(site.keys().ends_with("app/b/1=old other=new"));

    site.assert_refuses(
        "sync part.jsonl -p app/b/ --delete --apply",
        USAGE,
        "the source has no key",
    );
    site.assert_refuses("sync part.jsonl --prefix= --delete --apply", USAGE, "add --all");
    let whole = fs::read_to_string(site.folder.join("part.jsonl")).expect("an export");
    let lines = Vec::from_iter(whole.split_inclusive('\n'));
    for (kept, reason) in [
        (lines[..2].concat(), "has no end line"),
        ([lines[0], lines[1], lines[4]].concat(), "had 3 keys"),
        (String::new(), "the input is empty"),
        (lines[1..].concat(), "does not record its prefix"),
    ] {
        site.write("edited.jsonl", kept);
        site.assert_refuses("sync edited.jsonl -p app/ --delete --apply", USAGE, reason);
    }
    ok(site.run("sync edited.jsonl -p app/ --delete --apply --force"));
    assert!(!site.keys().contains("app/b/1"));
}

#[test]
fn a_prefix_is_put_back_from_the_file_of_a_backup() {
    let site = Site::new(&[]);
    let large = "v".repeat(300_000);
    site.set(&format!("pay/a=old pay/large={large} pay/z=old payroll=old"));
    ok(site.run("set pay/first 1 --ttl 1s"));
    eventually("the clock of the log advances", || {
        site.run("get pay/first").code == Some(1)
    });
    ok(site.run("set pay/timed 1 --ttl 1000s"));
    ok(site.run("backup monday"));
    site.set("pay/a=new pay/added=new pay/large=new payroll=new");
    ok(site.run("delete pay/z"));

    let extract = ok(site.run("archive extract monday - --prefix pay/"));
    let lines = Vec::from_iter(
        extract
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON")),
    );
    assert_eq!(lines[0], json!({"start": {"prefix": "pay/", "revision": 8}}));
    let ttl = lines[3]["ttl_seconds"].as_f64().expect("a time to live");
    assert!((900.0..=1000.0).contains(&ttl), "{ttl}");
    let sync = ["sync", "-", "--prefix", "pay/", "--delete", "--apply"];
    ok(site.cluster.kvctl().run_with_input(&sync, extract.as_bytes()));
    assert!(site.keys() == format!("pay/a=old pay/large={large} pay/timed=1 pay/z=old payroll=new"));

    site.assert_refuses("archive extract monday out", USAGE, "add --prefix");
    site.assert_refuses(
        "archive extract monday out -p pay/ --revision 3",
        USAGE,
        "has one state",
    );
    site.assert_refuses(
        "archive extract monday ./monday -p pay/",
        USAGE,
        "would replace the backup",
    );
    let backup = fs::read(site.folder.join("monday")).expect("a backup");
    site.write("cut", &backup[..backup.len() - 1]);
    site.assert_refuses("archive extract cut out -p pay/", CONDITION_FAILED, "is unusable");
    assert!(!site.folder.join("out").exists());
}
