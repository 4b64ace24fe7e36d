//! Typing errors, and files that somebody deletes.

use std::io::Write;
use std::process::Stdio;

use super::logged::Logged;
use super::*;

const COMPLETE: &str = "is complete";

/// Runs a shell command in the directory of the cluster, on a terminal. Returns its exit code and the screen.
fn on_terminal(cluster: &Cluster, command: &str, typed: &str) -> Outcome<(Option<i32>, String)> {
    let mut script = Command::new("script")
        .args(["-qec", command, "/dev/null"])
        .env("KVCTL", &Binaries::get().kvctl)
        .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
        .env("SHELL", "/bin/sh")
        .current_dir(cluster.directory())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut keyboard = script.stdin.take().ok_or("no pipe")?;
    keyboard.write_all(typed.as_bytes())?;
    let output = script.wait_with_output()?;
    Ok((output.status.code(), String::from_utf8(output.stdout)?))
}

#[test]
fn the_archiver_repairs_a_directory_after_each_loss() -> Outcome {
    let cluster = start_nodes(1);
    let archiver = Logged::start(&cluster, "run archive --interval 50ms", &[]);
    let root = cluster.directory().canonicalize()?.join("archive");
    archiver.says(&format!("the archive is the directory {}", root.display()), 1);
    archiver.says(COMPLETE, 1);
    fs::remove_file(
        fs::read_dir(root.join("full"))?
            .next()
            .ok_or("no backup")??
            .path(),
    )?;
    archiver.says(COMPLETE, 2);
    // A removal would fail while the archiver adds files.
    for (number, lost) in [root.join("changes"), root].iter().enumerate() {
        fs::rename(lost, cluster.directory().join(format!("lost{number}")))?;
        archiver.says(COMPLETE, 3 + number);
        Logged::start(&cluster, "extract archive state", &[]).ends(0, "extracted");
    }
    archiver.says("the archive has lost full/", 2);
    archiver.says("the archive has lost changes/", 1);
    Ok(())
}

#[test]
fn expiry_keeps_the_last_good_backup_and_the_archiver_relies_on_it() -> Outcome {
    let cluster = start_nodes(1);
    cluster.set(0, "k", "v");
    Logged::start(&cluster, "run archive --interval 50ms --full-every 1ms", &[]).says(COMPLETE, 2);
    let backups = fs::read_dir(cluster.directory().join("archive/full"))?.flatten();
    let newest = backups.map(|file| file.path()).max().ok_or("no backup")?;
    let mut file = fs::read(&newest)?;
    file[20] ^= 1;
    fs::write(&newest, file)?;
    let archiver = Logged::start(&cluster, "run archive --interval 50ms --keep 1ms --force", &[]);
    archiver.says("is unusable, so an older full backup stays", 1);
    Logged::start(&cluster, "extract archive state", &[]).ends(0, "extracted 1 key");
    archiver.says("still leads to the newest state", 1);
    Ok(())
}

#[test]
fn a_mistyped_bucket_is_refused_unless_it_has_an_archive() {
    let cluster = start_nodes(1);
    for url in ["s3:/b/x", "s3:b/x", "s3//b/x"] {
        Logged::start(&cluster, &format!("run {url}"), &[]).ends(2, "write s3://b/x for a bucket");
    }
    assert!(!cluster.directory().join("s3:").exists());
    Logged::start(&cluster, "run ./s3:/b/x", &[]).says(COMPLETE, 1);
    for url in ["s3:/b/x", "gs:/b/x"] {
        Logged::start(&cluster, &format!("run {url}"), &[]).ends(2, "names the local directory");
    }
    assert!(!cluster.directory().join("gs:").exists());
    Logged::start(&cluster, "run s3:/b/x --force", &[]).says("archiving the changes", 1);
}

#[test]
fn a_data_directory_gets_a_question_or_a_refusal() -> Outcome {
    let cluster = start_nodes(1);
    let data = cluster.data_directory(0);
    let run = format!("run {}", data.display());
    let (code, screen) = on_terminal(
        &cluster,
        &format!("timeout --foreground 60 $KVCTL archive {run}"),
        "n\n",
    )?;
    assert!(
        code == Some(2) && screen.contains("data directory of a node"),
        "{screen}"
    );
    assert!(!data.join("changes").exists());
    fs::create_dir(data.join("below"))?;
    std::os::unix::fs::symlink(data.join("below"), cluster.directory().join("link"))?;
    for run in [&format!("{run}/new"), "run link/new"] {
        Logged::start(&cluster, run, &[]).ends(2, "is the data directory of a node");
    }
    for accepted in ["../beside", "below --force"] {
        Logged::start(&cluster, &format!("{run}/{accepted}"), &[]).says(COMPLETE, 1);
    }
    Ok(())
}

#[test]
fn a_short_keep_deletes_nothing_until_it_is_confirmed() -> Outcome {
    let cluster = start_nodes(1);
    let run = "run archive --interval 50ms --full-every 20ms --keep 1ms";
    let (code, screen) = on_terminal(
        &cluster,
        &format!("timeout --foreground 60 $KVCTL archive {run}"),
        "\n",
    )?;
    assert!(
        code == Some(2) && screen.contains("is shorter than --full-every"),
        "{screen}"
    );
    Logged::start(&cluster, "run archive", &[]).says(COMPLETE, 1);
    for unconfirmed in [run, "run archive --keep 12h"] {
        Logged::start(&cluster, unconfirmed, &[]).ends(2, "add --force");
    }
    let first = cluster.directory().join("archive/changes/000000000001");
    assert!(first.exists());
    let forced = Logged::start(&cluster, &format!("{run} --force"), &[]);
    eventually("the first file is deleted", || !first.exists());
    assert!(!forced.log().contains("warning"));
    Ok(())
}

#[test]
fn a_failed_extract_fails_the_import_of_its_pipeline() -> Outcome {
    let cluster = start_nodes(1);
    Logged::start(&cluster, "run archive", &[]).says(COMPLETE, 1);
    for (words, code, text) in [
        ("archive", 0, "imported 0 keys"),
        ("missing", 2, "extract has failed"),
        (
            "--at '2001-01-01 00:00:00 UTC' archive",
            2,
            "the archive begins later",
        ),
        ("--at noon archive", 2, "extract has failed"),
    ] {
        let pipeline = format!("$KVCTL archive extract {words} - --prefix a/ | $KVCTL import");
        let (found, screen) = on_terminal(&cluster, &pipeline, "")?;
        assert!(found == Some(code) && screen.contains(text), "{words}: {screen}");
    }
    Logged::start(&cluster, "restore archive", &[])
        .ends(2, "kvctl archive extract URL FILE && raftkv restore FILE");
    Ok(())
}
