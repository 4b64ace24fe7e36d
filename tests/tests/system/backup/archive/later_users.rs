//! Access that was revoked after the point of a restore.

use super::*;

/// Runs a line of `kvctl`. A new password is `input`.
fn run_line(kvctl: &Kvctl, line: &str, input: &str) -> Printed {
    let words = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
    kvctl.run_with_input(&words, input.as_bytes())
}

/// Runs the lines between the semicolons with the flag `login`, and returns their output.
fn run_all(archive: &Archive, login: &str, lines: &str, input: &str) -> Vec<String> {
    let run = |line| ok(run_line(&archive.kvctl, format!("{line} {login}").trim(), input));
    lines
        .split("; ")
        .map(run)
        .map(|output| output.trim().to_owned())
        .collect()
}

/// Archives the present users and a new revision, and returns the flag that extracts them.
fn mark(archive: &Archive, login: &str) -> Outcome<String> {
    let write = || -> Outcome<Revision> {
        let written = run_all(archive, login, "set mark 1", "").remove(0);
        Ok(Revision(written.trim_start_matches("revision ").parse()?))
    };
    let archiver = archive.start(&Vec::from_iter(login.split_terminator(' ')));
    archive.wait_for(Revision(1));
    let marked = write()?;
    archive.wait_for(marked);
    // Users have no revisions, so later changes of them must follow the next one.
    archive.wait_for(write()?);
    drop(archiver);
    Ok(format!("--revision={marked}"))
}

#[test]
fn each_kind_of_later_revocation_holds_in_the_restored_cluster() -> Outcome {
    const ROOT: &str = "--user=root:new";
    let cluster = start_nodes(1);
    let archive = Archive::of(&cluster);
    let tokens = "token issue alice --name ci; token issue alice --name kept; token issue carol --name again; \
                  token issue bob --name of-bob";
    let before = "set a/x 1; set a/b/x 1; set c/x 1; set d/x 1; set p/x 1; set q/x 1; auth public p/ q/; \
                  role add narrowed; role grant narrowed read,write --prefix a/; role add taken; \
                  role grant taken read --prefix c/; role add deleted; role grant deleted read --prefix d/; \
                  user add alice --role narrowed --role taken --role deleted; user add bob --role narrowed; \
                  user add carol --role narrowed";
    run_all(&archive, "", before, "old");
    let tokens = run_all(&archive, "", tokens, "");
    let noon = mark(&archive, "")?;
    let later = "token revoke ci; token revoke again; token issue carol --name again; user delete bob; \
                 user passwd alice; user revoke alice taken; role delete deleted; role revoke narrowed --prefix a/; \
                 role grant narrowed read --prefix a/b/; role grant narrowed read --prefix c/; auth public q/; \
                 user add dave --role narrowed; auth setup";
    run_all(&archive, "", later, "new");
    mark(&archive, ROOT)?;

    let extracted = archive.read("extract", &[&archive.file, &noon]);
    assert!(
        extracted.stderr.contains("\n  token ci is revoked\n"),
        "{extracted:?}"
    );
    let ports = PortBlock::take()?;
    let restored = archive.restore(&cluster, &ports)?;
    let kept = format!("--token={}", tokens[1]);
    let is_allowed = |line: String| run_line(&restored.kvctl(), &line, "").code == Some(0);
    for login in [ROOT, "--user=alice:new", "--user=carol:old", &kept] {
        assert!(is_allowed(format!("get a/b/x {login}")), "{login}");
    }
    for login in ["--user=alice:old", "--user=bob:old", "--user=dave:new"] {
        assert!(!is_allowed(format!("get a/b/x {login}")), "{login}");
    }
    for revoked in [0, 2, 3] {
        assert!(
            !is_allowed(format!("get a/b/x --token={}", tokens[revoked])),
            "{revoked}"
        );
    }
    for command in ["get a/x", "set a/b/x 2", "get c/x", "get d/x"] {
        assert!(!is_allowed(format!("{command} {kept}")), "{command}");
    }
    assert_eq!(
        ["a/b/x", "p/x", "q/x"].map(|key| is_allowed(format!("get {key}"))),
        [false, false, true]
    );

    archive.extract(&[&noon, "--keep-access"]);
    let notice = ok(restore(cluster.directory(), &archive.file, &["--id", "r2"]));
    let names = "is disabled.\n  users: alice, bob, carol\n  tokens: again (of carol), ci (of alice), kept (of alice)";
    assert!(
        notice.contains(names) && notice.contains("kvctl token revoke NAME"),
        "{notice}"
    );

    // The known revocations apply in spite of damage.
    let segments = fs::read_dir(format!("{}/changes", archive.url))?.flatten();
    fs::write(
        segments.map(|file| file.path()).max().ok_or("no file")?,
        "damaged",
    )?;
    let extracted = archive.read("extract", &[&archive.file, &noon]);
    for text in ["user bob is deleted", "later files are unusable"] {
        assert!(extracted.stderr.contains(text), "{extracted:?}");
    }
    ok(extracted);
    Ok(())
}

#[test]
fn an_extract_refuses_to_lock_out_the_administrators_or_to_skip_files_without_their_key() -> Outcome {
    let cluster = start_nodes(1);
    let mut archive = Archive::of(&cluster);
    let issue = |archive: &Archive, login, name: &str| {
        let token = run_all(archive, login, &format!("token issue root --name {name}"), "");
        format!("--token={}", token[0])
    };
    run_all(&archive, "", "user add root --no-password --role root", "");
    let first = issue(&archive, "", "first");
    run_all(&archive, "", "auth enable --force", "");
    let noon = mark(&archive, &first)?;
    let second = issue(&archive, &first, "second");
    run_all(&archive, &second, "token revoke first", "");
    for (key, code, cause) in [
        (None, 4, "no administrator"),
        (Some(Key::named("old")?), 2, "--key-file"),
    ] {
        archive.key = key;
        mark(&archive, &second)?;
        let refused = archive
            .kvctl
            .run(&["archive", "extract", &archive.url, &archive.file, &noon]);
        let is_explained = refused.stderr.contains(cause) && refused.stderr.contains("--keep-access");
        assert!(refused.code == Some(code) && is_explained, "{refused:?}");
        assert!(!fs::exists(&archive.file)?);
    }
    archive.key = None;
    archive.extract(&[&noon, "--keep-access"]);
    let ports = PortBlock::take()?;
    ok(run_line(
        &archive.restore(&cluster, &ports)?.kvctl(),
        &format!("user list {first}"),
        "",
    ));
    Ok(())
}
