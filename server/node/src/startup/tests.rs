//! A search on real files, because the simulator has no tables: each file gets each fault, and each step a crash.
//! It includes the rules for the directory: one process (R147), and no foreign file deleted (R148).

mod member;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use raftkv_log::disk::{Folders, LOCK_FILE, RealDisk};
use raftkv_protocol::ClusterId;
use raftkv_replica::DamagedFiles;
use tempfile::TempDir;

use self::member::{CLUSTER, ENTRIES, Member, OWN, open, open_after};
use super::*;

const ADMITTED: NodeId = NodeId(99);

/// The content of all files by their relative path.
type Image = BTreeMap<PathBuf, Vec<u8>>;

fn image(directory: &Path) -> Image {
    let (mut image, mut folders) = (Image::new(), vec![directory.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let (kind, path) = (entry.file_type().unwrap(), entry.path());
            if kind.is_dir() && entry.file_name() != files::SCRATCH {
                folders.push(path);
            } else if kind.is_file() && entry.file_name() != LOCK_FILE {
                image.insert(
                    path.strip_prefix(directory).unwrap().to_owned(),
                    fs::read(&path).unwrap(),
                );
            }
        }
    }
    image
}

fn copy(image: &Image) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in image {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    directory
}

/// The directory of a member, an earlier state of it, and the directory of another member.
struct Images {
    whole: Image,
    older: Image,
    foreign: Image,
}

impl Images {
    fn new() -> Images {
        let (own, other) = (Member::create(1), Member::create(2));
        own.write_through(ENTRIES / 4).flush();
        let older = image(own.path());
        own.write_through(ENTRIES * 3 / 4).flush().write_through(ENTRIES);
        other.write_through(ENTRIES / 2).flush().write_through(ENTRIES);
        fs::write(own.path().join("monday.backup"), "of the operator").unwrap();
        Images {
            whole: image(own.path()),
            older,
            foreign: image(other.path()),
        }
    }

    /// Each way to spoil one file, and the older list of tables of a careless repair.
    fn faults(&self) -> Vec<(String, Image)> {
        let mut faults = Vec::new();
        for (name, bytes) in &self.whole {
            let mut flipped = bytes.clone();
            flipped
                .iter_mut()
                .take(30)
                .last()
                .into_iter()
                .for_each(|byte| *byte ^= 4);
            let contents = [
                ("missing", Some(None)),
                ("empty", Some(Some(Vec::new()))),
                ("cut", Some(Some(bytes[..bytes.len() / 2].to_vec()))),
                ("flipped", Some(Some(flipped))),
                ("older", self.older.get(name).cloned().map(Some)),
                ("foreign", self.foreign.get(name).cloned().map(Some)),
            ];
            for (fault, content) in contents {
                let mut image = self.whole.clone();
                match content {
                    Some(None) => drop(image.remove(name)),
                    Some(Some(content)) if content != *bytes => drop(image.insert(name.clone(), content)),
                    Some(Some(_)) | None => continue,
                }
                faults.push((format!("{} is {fault}", name.display()), image));
            }
        }
        let is_list = |name: &Path| name.parent() == Some(Path::new("base-0001"));
        let mut image = self.whole.clone();
        image.extend(self.older.clone().into_iter().filter(|(name, _)| is_list(name)));
        faults.push(("the whole list of tables is older".to_owned(), image));
        faults
    }
}

fn is_waiting(opened: &Opened<RealDirectory>) -> bool {
    let loss = opened.found.loss.as_ref();
    loss.is_some_and(|loss| loss.files == DamagedFiles::InPlace)
}

fn left(reason: Restart) -> Option<Left> {
    Some(Left {
        reason,
        identity: ADMITTED,
        cause: Some("a test".to_owned()),
    })
}

fn assert_has_all_entries(opened: &Opened<RealDirectory>, case: &str) {
    let log = &opened.restored.as_ref().expect(case).log;
    assert_eq!((opened.identity, log.last.index.get()), (OWN, ENTRIES), "{case}");
}

/// Checks that each table, value file and log file of `before` still exists, in any folder.
fn assert_nothing_destroyed(before: &Image, directory: &Path, case: &str) {
    let after: BTreeSet<_> = image(directory).into_values().collect();
    let has_data = |name: &Path| {
        let folder = name.parent().and_then(Path::file_name).unwrap_or_default();
        folder == "tables" || folder == "values" || name.extension().is_some_and(|ending| ending == "raftlog")
    };
    for (name, bytes) in before.iter().filter(|(name, _)| has_data(name)) {
        assert!(after.contains(bytes), "{case}: {} is gone", name.display());
    }
    assert!(directory.join("monday.backup").exists() || !before.contains_key(Path::new("monday.backup")));
}

/// Starts on a spoiled directory, and returns the name of the outcome.
fn try_fault(whole: &Image, case: &str, spoiled: &Image) -> &'static str {
    let place = copy(spoiled);
    let directory = place.path();
    match open(directory, Purpose::Use) {
        Ok(opened) => {
            assert_has_all_entries(&opened, case);
            return "harmless";
        }
        Err(fault) => assert!(fault.is_damage(), "{case}: {fault}"),
    }
    assert!(
        image(directory) == *spoiled,
        "{case}: a refused start has changed files"
    );
    let opened = open(directory, Purpose::RepairOrRejoin).expect(case);
    if !is_waiting(&opened) {
        assert_has_all_entries(&opened, case);
        if opened.damage.is_none() {
            return "repaired";
        }
    } else {
        assert!(
            image(directory) == *spoiled,
            "{case}: a waiting node has changed files"
        );
    }
    // The opening of a log shortens its newest file.
    let mut state = spoiled.clone();
    state.retain(|name, _| name.starts_with("base-0001"));
    assert_nothing_destroyed(&state, directory, case);
    let recheck = opened.recheck.as_ref().expect(case);
    assert!(!recheck.passes(), "{case}");
    for (name, bytes) in whole
        .iter()
        .filter(|(name, bytes)| spoiled.get(*name) != Some(bytes))
    {
        fs::write(directory.join(name), bytes).unwrap();
    }
    assert!(recheck.passes(), "{case}: the file is back");
    let was_waiting = is_waiting(&opened);
    drop(opened);
    let resumed = open_after(directory, left(Restart::Recheck)).expect(case);
    assert!(resumed.damage.is_none(), "{case}");
    assert_has_all_entries(&resumed, case);
    if !was_waiting {
        return "without state";
    }
    // A cluster of another id gets no part of the state.
    for cluster in [CLUSTER, ClusterId(CLUSTER.0 + 1)] {
        let place = copy(spoiled);
        let admitted = open_after(place.path(), left(Restart::Admitted(cluster))).expect(case);
        assert_eq!(admitted.identity, ADMITTED, "{case}");
        assert_eq!(
            admitted.restored.is_some(),
            cluster == CLUSTER,
            "{case}: only log or identity are lost"
        );
        assert_nothing_destroyed(spoiled, place.path(), case);
    }
    "rejoined"
}

fn search(images: &Images) -> BTreeSet<&'static str> {
    let faults = images.faults().into_iter().rev();
    faults
        .map(|(case, spoiled)| try_fault(&images.whole, &case, &spoiled))
        .collect()
}

#[test]
fn no_fault_of_a_file_costs_a_promise_or_a_copy() {
    let outcomes = search(&Images::new());
    assert_eq!(
        outcomes,
        ["harmless", "rejoined", "repaired", "without state"].into()
    );
}

#[test]
fn r123_the_state_beside_a_damaged_log_is_trusted_unless_it_may_have_another_history() {
    let mut damaged = Images::new().whole;
    damaged.retain(|name, _| name.extension().is_none_or(|ending| ending != "raftlog"));
    let mut quarantined = damaged.clone();
    quarantined.insert("quarantine".into(), b"a mark that is damaged too".to_vec());
    let cases = [
        (&damaged, None),
        (&quarantined, None),
        (&damaged, left(Restart::Behind)),
    ];
    let are_trusted = cases.map(|(image, left)| {
        let place = copy(image);
        let opened = open_after(place.path(), left).unwrap();
        assert!(opened.beside.is_some());
        opened.found.loss.unwrap().remains.unwrap().is_state_trusted
    });
    assert_eq!(are_trusted, [true, false, false]);
}

/// A link to itself stands for a denied file, because root can read everything.
#[test]
fn only_a_file_that_is_not_found_counts_as_missing() {
    let whole = Images::new().whole;
    let folders = ["base-0001", "base-0001/tables", "base-0001/values"].map(PathBuf::from);
    let mut refused = BTreeSet::new();
    for name in whole.keys().chain(&folders) {
        let (place, elsewhere) = (copy(&whole), tempfile::tempdir().unwrap());
        let (path, kept) = (place.path().join(name), elsewhere.path().join("kept"));
        fs::rename(&path, &kept).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        let case = name.display().to_string();
        match open(place.path(), Purpose::RepairOrRejoin) {
            Ok(opened) => {
                assert!(opened.damage.is_none(), "{case}");
                assert_has_all_entries(&opened, &case);
            }
            Err(fault) => {
                assert!(!fault.is_damage(), "{case}: {fault}");
                fs::remove_file(&path).unwrap();
                fs::rename(&kept, &path).unwrap();
                assert!(image(place.path()) == whole, "{case}");
                refused.insert(name);
            }
        }
    }
    assert!(
        folders.iter().all(|folder| refused.contains(folder)),
        "{refused:?}"
    );
}

#[cfg(debug_assertions)]
#[test]
fn a_start_continues_after_a_crash_at_each_file_operation() {
    use raftkv_log::disk::crash;

    let images = Images::new();
    let mut without_identity = images.whole.clone();
    without_identity.remove(Path::new("identity"));
    let cases = [
        (&without_identity, Restart::Admitted(CLUSTER)),
        (&images.whole, Restart::Admitted(ClusterId(CLUSTER.0 + 1))),
        (&images.whole, Restart::Behind),
        (&images.whole, Restart::Recheck),
    ];
    for (before, reason) in cases {
        for calls in 0.. {
            let (place, case) = (copy(before), format!("{reason:?}, {calls} calls"));
            crash::after(calls);
            drop(open_after(place.path(), left(reason)));
            let has_ended = crash::never() <= calls;
            let opened = open(place.path(), Purpose::RepairOrRejoin).expect(&case);
            match opened.identity {
                OWN => assert_has_all_entries(&opened, &case),
                _ => assert!(
                    opened.log.is_some() || opened.found.loss.is_some(),
                    "{case}: it could found a cluster"
                ),
            }
            if opened.identity != OWN {
                assert_nothing_destroyed(before, place.path(), &case);
            }
            if has_ended {
                assert_eq!(opened.identity == OWN, reason == Restart::Recheck, "{case}");
                break;
            }
        }
    }
}

/// Releases moved the files in the order of their listing, and marked no state as staying.
#[test]
fn a_move_that_a_release_has_begun_is_completed() {
    let whole = Images::new().whole;
    let entries: BTreeSet<_> = whole.keys().filter_map(|name| name.iter().next()).collect();
    let entries: Vec<_> = entries
        .into_iter()
        .filter(|name| *name != "monday.backup")
        .collect();
    for moved in 0..=entries.len() {
        let place = copy(&whole);
        let moving = place.path().join(files::MOVING);
        fs::create_dir(&moving).unwrap();
        for name in &entries[..moved] {
            fs::rename(place.path().join(name), moving.join(name)).unwrap();
        }
        let opened = open(place.path(), Purpose::RepairOrRejoin).unwrap();
        assert!(opened.log.is_none() && opened.identity != OWN);
        let loss = opened.found.loss.unwrap();
        assert_eq!((loss.files, loss.members.len()), (DamagedFiles::Aside, 2));
        assert_eq!(image(&place.path().join("damaged.1")).len(), whole.len());
    }
}

#[test]
fn only_a_restore_that_has_never_served_is_emptied() {
    use crate::data_directory::origin;
    use raftkv_replica::Origin;

    let whole = Images::new().whole;
    for last in [ENTRIES - 1, ENTRIES] {
        let place = copy(&whole);
        let origin = Origin::new(CLUSTER, raftkv_raft::Index::new(last).unwrap(), Some(7));
        origin::store(&RealDisk::open(place.path()).unwrap(), origin).unwrap();
        let opened = open_after(place.path(), left(Restart::Superseded)).unwrap();
        assert_eq!(opened.restored.is_none(), last == ENTRIES);
        assert_eq!(opened.identity == OWN, last != ENTRIES);
        assert!(place.path().join("monday.backup").exists());
    }
}

#[test]
fn a_rejoin_keeps_two_folders_of_former_files_and_those_of_the_operator() {
    let place = copy(&Images::new().whole);
    let disk = RealDisk::open(place.path()).unwrap();
    disk.create_folder("damaged.1").unwrap();
    for number in [8, 9, 10] {
        disk.create_folder(&format!("damaged.{number}")).unwrap();
        fs::write(place.path().join(format!("damaged.{number}/cause.txt")), "").unwrap();
    }
    drop(disk);
    let disk = open_after(place.path(), left(Restart::Admitted(CLUSTER)))
        .unwrap()
        .directory
        .disk;
    let released = std::iter::from_fn(|| release_aside(&disk).unwrap());
    assert_eq!(released.collect::<Vec<_>>(), ["damaged.10", "damaged.11"]);
    assert!(place.path().join("damaged.1").exists());
}

#[test]
fn a_start_removes_no_file_of_an_operator() {
    let member = Member::create(1);
    member.write_through(ENTRIES).flush();
    let mut before = image(member.path());
    let foreign = [
        ".backup1a2b3c.unfinished",
        "spare-parts.unfinished",
        "2.spare",
        "20240229.metadata",
        "notes.metadata",
        "base-2/notes",
        "base-20240229/notes",
        "base-0001/notes",
    ];
    let own = [
        "spare-0000000000000009.unfinished",
        "history.unfinished",
        "base-0002/current",
    ];
    for name in foreign.iter().chain(&own) {
        before.insert(name.into(), b"text".to_vec());
    }
    let place = copy(&before);
    assert_has_all_entries(&open(place.path(), Purpose::RepairOrRejoin).unwrap(), "it starts");
    let exists = |name: &&str| place.path().join(name).exists();
    assert_eq!(
        Vec::from_iter(foreign.into_iter().chain(own).filter(exists)),
        foreign
    );
}

#[test]
fn a_start_refuses_what_the_engine_would_delete() {
    let member = Member::create(1);
    member.write_through(ENTRIES).flush();
    let (before, elsewhere) = (image(member.path()), tempfile::tempdir().unwrap());
    for (name, is_link) in [
        ("values", true),
        ("v999", true),
        ("v1.old", false),
        (".tmp-notes", false),
    ] {
        let place = copy(&before);
        let path = place.path().join("base-0001").join(name);
        if path.is_dir() {
            fs::rename(&path, elsewhere.path().join(name)).unwrap();
        }
        match is_link {
            true => std::os::unix::fs::symlink(elsewhere.path().join(name), &path).unwrap(),
            false => fs::write(&path, "text").unwrap(),
        }
        let fault = open(place.path(), Purpose::RepairOrRejoin)
            .map(drop)
            .expect_err(name);
        let message = fault.to_string();
        assert!(
            !fault.is_damage() && message.contains(path.to_str().unwrap()),
            "{message}"
        );
        assert_eq!(message.contains("bind mount"), is_link, "{message}");
        assert!(path.symlink_metadata().is_ok(), "{name} is gone");
    }
}
