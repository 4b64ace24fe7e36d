//! The notices about users and tokens that a restore brings back.

use super::*;

#[test]
fn an_extract_names_later_removals_and_a_restore_names_what_it_holds() -> Outcome {
    let cluster = start_nodes(1);
    let archive = Archive::of(&cluster);
    let kvctl = |line: &str, input: &str| {
        let words = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
        archive.kvctl.run_with_input(&words, input.as_bytes())
    };
    let run_all = |lines: &str| lines.split("; ").for_each(|line| drop(ok(kvctl(line, "secret"))));
    let mark = || -> Outcome<Revision> {
        Ok(Revision(
            ok(kvctl("set mark 1", ""))
                .trim()
                .trim_start_matches("revision ")
                .parse()?,
        ))
    };
    run_all(
        "role add r; user add alice --role r; user add bob --no-password; user add carol --no-password; \
         token issue alice --name ci; token issue alice --name kept; token issue carol --name again",
    );
    let archiver = archive.start(&[]);
    archive.wait_for(Revision(1));
    let noon = mark()?;
    archive.wait_for(noon);
    let backup = cluster.directory().join("backup").display().to_string();
    ok(archive.kvctl.run(&["backup", &backup]));
    mark()?;
    run_all(
        "token revoke ci; token revoke again; token issue carol --name again; user delete bob; \
         user passwd alice; user revoke alice r; user add dave --no-password",
    );
    archive.wait_for(mark()?);

    let line = [
        "archive",
        "extract",
        &archive.url,
        &archive.file,
        "--revision",
        &noon.to_string(),
    ];
    let expected = "again in the new cluster:\n  kvctl token revoke again\n  kvctl token revoke ci\n  \
                    kvctl user passwd alice\n  kvctl user revoke alice r\n  kvctl user delete bob\nkvctl: extracted";
    let extracted = archive.kvctl.run(&line);
    assert!(extracted.stderr.contains(expected), "{extracted:?}");
    let (_, point) = extracted.stderr.split_once(" as of ").ok_or("no point")?;
    let (time, _) = point.split_once(' ').ok_or("no time")?;

    for (file, id, time) in [(&archive.file, "r1", time), (&backup, "r2", &time[..2])] {
        let notice = ok(restore(cluster.directory(), file, &["--id", id]));
        for part in [
            &format!("The state is that of {time}"),
            "  users: alice, bob, carol\n  tokens: again (of carol), ci (of alice), kept (of alice)\n",
            "Passwords and roles are those of that time",
            "kvctl token revoke NAME",
        ] {
            assert!(notice.contains(part), "{part}: {notice}");
        }
    }

    drop(archiver);
    let files = fs::read_dir(format!("{}/changes", archive.url))?.flatten();
    let segments = files.filter(|file| file.file_name().len() == 12);
    fs::write(
        segments.map(|file| file.path()).max().ok_or("no file")?,
        "damaged",
    )?;
    let extracted = archive.kvctl.run(&line);
    assert!(
        extracted.stderr.contains("later files are unusable"),
        "{extracted:?}"
    );
    ok(extracted);
    Ok(())
}
