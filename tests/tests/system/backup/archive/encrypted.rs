//! Encrypted archives and backups. tests/archive/age.sh checks them with the programs of `age`.

use std::path::Path;

use super::*;

/// A pair of keys, as flags.
pub(super) struct Key {
    pub(super) public: String,
    pub(super) secret: String,
    content: String,
}

impl Key {
    pub(super) fn named(name: &str) -> Outcome<Key> {
        let file = format!(
            "{}/../client/tests/backup_keys/{name}.key",
            env!("CARGO_MANIFEST_DIR")
        );
        let content = fs::read_to_string(&file)?;
        let public = content.split_whitespace().find(|word| word.starts_with("age1"));
        Ok(Key {
            public: format!("--encrypt-to={}", public.ok_or("no public key")?),
            secret: format!("--key-file={file}"),
            content,
        })
    }
}

#[track_caller]
fn assert_refused(printed: &Printed, code: i32, text: &str) {
    assert!(
        printed.code == Some(code) && printed.stderr.contains(text),
        "{printed:?}"
    );
}

/// The names and contents of all files.
fn everything_in(path: &Path) -> String {
    let content = match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| everything_in(&entry.path()))
            .collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned(),
    };
    format!("{} {content}", path.display())
}

#[test]
fn extracts_equal_the_cluster_after_kills_an_outage_and_a_leader_change() -> Outcome {
    extracts_equal_the_cluster(Some(Key::named("old")?))
}

#[test]
fn a_restore_has_the_leases_times_to_live_and_users() -> Outcome {
    restore_has_the_tables(Some(Key::named("old")?))
}

#[test]
fn no_file_is_readable_and_each_reader_names_the_missing_key() -> Outcome {
    let cluster = start_nodes(1);
    let (old, new, mut archive) = (Key::named("old")?, Key::named("new")?, Archive::of(&cluster));
    let kvctl = cluster.kvctl();
    ok(kvctl.run(&["set", "first-key", "Value0ne"]));
    ok(kvctl.run_with_input(&["user", "add", "Margarethe"], b"secret\n"));
    let secrets = ["first-key", "Value0ne", "Margarethe", "$2b$"];
    let mut revision = 2;
    for (name, flags) in [("clear", &[][..]), ("encrypted", &[&*old.public])] {
        archive.url = cluster.directory().join(name).display().to_string();
        let archiver = archive.start(flags);
        archive.wait_for(Revision(revision));
        ok(kvctl.run(&["set", "first-key", "Value0ne"]));
        revision += 1;
        archive.wait_for(Revision(revision));
        drop(archiver);
        ok(kvctl.run(&[&["backup", &archive.file], flags].concat()));
        for path in [&archive.url, &archive.file] {
            let content = everything_in(Path::new(path));
            assert_eq!(
                secrets.map(|secret| content.contains(secret)),
                [flags.is_empty(); 4],
                "{path}"
            );
        }
    }
    assert!(ok(archive.read("status", &[])).contains("encrypted   from"));
    assert_refused(&archive.read("run", &[]), 2, "never continued in clear");
    let restore = |flags: &[&str]| {
        restore(
            cluster.directory(),
            &archive.file,
            &[&["--id=r0"], flags].concat(),
        )
    };
    for (keys, cause) in [(&[][..], "is encrypted: "), (&[&*new.secret], "another key")] {
        for refused in [
            archive.read("extract", &[&["-"], keys].concat()),
            archive.read("verify", keys),
            archive.read("log", keys),
            kvctl.run(&[&["archive", "verify", &archive.file], keys].concat()),
            kvctl.run(&[&["import", &archive.file], keys].concat()),
            restore(keys),
        ] {
            let names_flag = refused.stderr.contains("--key-file") && refused.stderr.contains(cause);
            assert!(refused.code != Some(0) && names_flag, "{refused:?}");
        }
    }

    // The extract changes the key, and is never clear.
    archive.extract(&[&old.secret, &new.public]);
    assert!(!everything_in(Path::new(&archive.file)).contains("first-key"));
    let verify = || kvctl.run(&["archive", "verify", &archive.file, &old.secret, &new.secret]);
    assert!(ok(verify()).contains("1 key at revision 4"));
    let file = fs::read(&archive.file)?;
    fs::write(&archive.file, &file[..file.len() - 1])?;
    assert_refused(&verify(), 4, "damaged or truncated");
    assert!(restore(&[&new.secret]).stderr.contains("damaged or truncated"));
    fs::write(&archive.file, file)?;
    ok(restore(&[&new.secret]));
    archive.extract(&["--prefix=first", &old.secret, &new.public]);
    ok(kvctl.run(&["import", "--require-complete", &archive.file, &new.secret]));
    Ok(())
}

#[test]
fn the_status_and_each_refusal_name_the_public_keys() -> Outcome {
    let cluster = start_nodes(1);
    let (keys, archive) = ([Key::named("old")?, Key::named("new")?], Archive::of(&cluster));
    let public = keys
        .each_ref()
        .map(|key| key.public.trim_start_matches("--encrypt-to="));
    let status = || archive.read("status", &[]).stdout;
    for (key, public) in keys.iter().zip(public) {
        ok(cluster.kvctl().run(&["set", "k", public]));
        let _archiver = archive.start(&[&key.public]);
        eventually("the status names the key", || status().contains(public));
    }
    let document: Value = serde_json::from_str(&archive.read("status", &["-o", "json"]).stdout)?;
    assert_eq!(
        document["encryption"][1]["public_keys"],
        Value::from(vec![public[1]])
    );
    assert_eq!(document["encryption"][1]["both_after"]["revision"], 2);
    assert!(status().contains("both        after"), "{}", status());
    assert_refused(&archive.read("extract", &["-", &keys[0].secret]), 2, public[1]);
    for command in ["verify", "log"] {
        assert_refused(&archive.read(command, &[&keys[1].secret]), 2, public[0]);
    }

    // A list that does not fit its id is ignored.
    let set = document["encryption"][0]["key_set"].as_str().ok_or("no id")?;
    fs::write(format!("{}/keys-{set}.txt", archive.url), public[1])?;
    assert!(status().contains(&format!("key set {set}\n")), "{}", status());
    Ok(())
}

/// The chart checks its keys in this way.
#[test]
fn a_public_key_is_checked_before_the_help() -> Outcome {
    let (key, ports) = (Key::named("old")?, PortBlock::take()?);
    let kvctl = Kvctl::new(&[ports.port(0)]);
    let check = |second: &str| kvctl.run(&["archive", "run", "/archive", &key.public, second, "-h"]);
    let accepted = check(&Key::named("new")?.public);
    assert!(accepted.stdout.contains("--full-every"), "{accepted:?}");
    let mistyped = key.public.replace("age19", "age18");
    let refused = check(&mistyped);
    let named = mistyped.trim_start_matches("--encrypt-to=");
    let cause = format!("{named}: --encrypt-to is mistyped");
    assert!(refused.stderr.contains(&cause), "{refused:?}");
    assert_eq!(refused.code, Some(2));
    Ok(())
}

#[test]
fn a_secret_key_in_the_wrong_place_is_not_printed() -> Outcome {
    let (key, directory, ports) = (Key::named("old")?, tempfile::tempdir()?, PortBlock::take()?);
    let (kvctl, url) = (
        Kvctl::new(&[ports.port(0)]),
        directory.path().display().to_string(),
    );
    let secret = key.content.lines().last().ok_or("no key")?;
    for refused in [
        kvctl.run(&["backup", "-", "--encrypt-to", secret]),
        kvctl.run(&["archive", "run", &url, "--encrypt-to", &key.content]),
        kvctl.run(&["archive", "log", &url, "--key-file", secret]),
        restore(directory.path(), "-", &["--id=r0", "--key-file", secret]),
    ] {
        let is_named = refused.stderr.contains("has a secret key");
        assert!(is_named && !refused.stderr.contains(secret), "{refused:?}");
    }
    Ok(())
}
