//! Starts on real directories. A crash fails all file operations from some point on, as in `recover/tests.rs`.

use std::fs;

use raftkv_node::data_directory::identity;
use raftkv_protocol::NodeId;
use tempfile::TempDir;

use super::*;
use crate::commands::recover::tests::{open, retried, survivor};

/// The directories of one member. The identity of its first data is [`FIRST`].
struct Site {
    root: TempDir,
    wal_dir: Option<PathBuf>,
}

const FIRST: NodeId = NodeId(11);

impl Site {
    fn new(has_wal_dir: bool) -> Site {
        let root = tempfile::tempdir().unwrap();
        let wal_dir = has_wal_dir.then(|| root.path().join("wal"));
        Site { root, wal_dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("data").join(name)
    }

    fn directories(&self) -> Directories {
        Directories::new(&self.path(""), self.wal_dir.as_deref(), &self.path("raftkv"))
    }

    /// Writes an empty database, and a log that only names the member.
    fn place_etcd(&self, member: u8) {
        let wal = self.directories().member.wal;
        fs::create_dir_all(self.path("member/snap")).unwrap();
        fs::create_dir_all(&wal).unwrap();
        let _ = fs::remove_file(self.path("member/snap/db"));
        let database = File::create(self.path("member/snap/db")).unwrap();
        let records = raftkv_etcd_data::SnapshotRecords::new(tempfile::tempfile().unwrap());
        records.write(&Default::default(), |_| database).unwrap();
        fs::write(self.path("member/snap/1-1.snap"), [member]).unwrap();
        let ids = [8, member, 16, 1];
        let mut record = vec![8, 1, 16];
        prost::encoding::encode_varint(crc32c::crc32c(&ids).into(), &mut record);
        record.extend([26, 4].into_iter().chain(ids));
        let frame = [&(record.len() as u64).to_le_bytes()[..], &record].concat();
        fs::write(wal.join("0-0.wal"), frame).unwrap();
    }

    /// Stands in for the import, whose crashes have their own tests.
    fn import(&self, files: &EtcdFiles) -> Result<(), ServerError> {
        FOUND.replace(&lock(&self.path("raftkv"))?, &files.examine()?.1, "")?;
        self.add_log();
        Ok(())
    }

    /// Gives the node an identity, and a file with the name of a log. Another thread does not crash.
    fn add_log(&self) {
        let own = self.path("raftkv");
        let add = || {
            identity::replace(&retried(|| lock(&own)).unwrap(), &"n1".into(), FIRST).unwrap();
            fs::write(own.join("1.raftlog"), "").unwrap();
        };
        std::thread::scope(|scope| scope.spawn(add).join().unwrap());
    }

    /// Leaves what release 0.3 left after an import.
    fn import_as_released(&self) {
        self.place_etcd(1);
        retried(|| self.import(&EtcdFiles::at(&self.path(""), self.wal_dir.as_deref()))).unwrap();
    }

    /// Returns whether it has imported.
    fn start(&self, is_forced: bool) -> Result<bool, ServerError> {
        let mut config = StorageSettings::new("n1", self.path("raftkv"));
        (config.log.segment_size_bytes, config.log.spare_segments) = (16 << 10, 0);
        let has_imported = std::cell::Cell::new(false);
        retried(|| {
            self.directories().prepare(&config, is_forced, |files| {
                has_imported.set(true);
                self.import(files)
            })
        })?;
        Ok(has_imported.get())
    }

    /// A member that has imported etcd's data.
    fn running(has_wal_dir: bool) -> Site {
        let site = Site::new(has_wal_dir);
        site.place_etcd(1);
        assert!(site.start(false).unwrap());
        site
    }

    fn delete_member(&self) {
        fs::remove_dir_all(self.path("member")).unwrap();
    }

    fn identity_in(&self, name: &str) -> Option<NodeId> {
        let disk = retried(|| lock(&self.path(name))).unwrap();
        identity::load(&disk).unwrap().map(|(identity, _)| identity)
    }

    /// The data is open, etcd cannot start, and only a deletion of `member` ends the data.
    fn assert_tied(&self) {
        let directories = self.directories();
        let disk = retried(|| lock(&directories.own)).unwrap();
        let facts = directories.facts(Some(&disk), None).unwrap();
        let expected = Facts {
            database: Database::Link,
            has_etcd_log: false,
            marks: vec![facts.marks[0]],
            own: Own::Member,
            tie: Tie::Valid {
                mark: facts.marks[0],
                looks_used: true,
            },
        };
        assert_eq!(facts, expected);
        assert!(File::create(self.path("member/snap/db")).is_err());
        assert!(fs::read(self.path("member/snap/db")).is_err());
        assert!(fs::metadata(self.path("member/snap/db")).unwrap().len() > 0);
        assert!(!steps::names(&directories.member.wal).unwrap().is_empty());
    }

    /// Leaves what release 0.8 left after a start: a dangling link, no directory of the log, and a tie without text.
    fn running_as_released() -> Site {
        let site = Site::running(false);
        for directory in ["member/wal", "member/snap/raftkv-has-no-database-here"] {
            fs::remove_dir_all(site.path(directory)).unwrap();
        }
        let disk = retried(|| lock(&site.path("raftkv"))).unwrap();
        let (fields, _) = tie::FILE.read::<[u8; 32]>(&disk).unwrap().unwrap();
        tie::FILE.replace(&disk, &fields, "").unwrap();
        drop(disk);
        site
    }

    fn assert_keeps_etcd_files(&self) {
        assert_eq!(
            steps::names(&self.path("member/snap/imported")).unwrap(),
            ["1-1.snap", "db"]
        );
        assert!(self.directories().member.wal.join("imported/0-0.wal").is_file());
    }

    fn assert_refuses(&self, text: &str) {
        let refusal = self.start(false).unwrap_err().to_string();
        assert!(refusal.contains(text), "{refusal}");
        assert!(!self.path("raftkv.old.1").exists());
    }
}

/// Crashes a start at each of its file operations, starts again, and checks the result.
#[cfg(debug_assertions)]
fn sweep(make: impl Fn() -> Site, is_forced: bool, check: impl Fn(&Site)) {
    use raftkv_log::disk::crash;

    let whole = make();
    crash::after(u64::MAX);
    whole.start(is_forced).unwrap();
    let calls = crash::never();
    assert!(calls > 1, "the start has changed nothing");
    check(&whole);
    // The calls in the middle of a forced start are those of a recovery, which has its own sweep.
    let is_tried = |call: &u64| !is_forced || call.is_multiple_of(16) || call + 20 > calls;
    for call in (0..calls).filter(is_tried) {
        let site = make();
        crash::after(call);
        let _ = site.start(is_forced);
        crash::never();
        site.start(is_forced)
            .unwrap_or_else(|error| panic!("after call {call}: {error}"));
        check(&site);
    }
}

#[cfg(debug_assertions)]
#[test]
fn a_released_directory_keeps_its_data_at_any_crash() {
    for (has_wal_dir, has_member) in [(false, true), (true, true), (false, false), (true, false)] {
        let make = || {
            let site = Site::new(has_wal_dir);
            site.import_as_released();
            if !has_member {
                site.delete_member();
            }
            site
        };
        sweep(make, false, |site| {
            site.assert_tied();
            assert_eq!(site.identity_in("raftkv"), Some(FIRST));
            assert!(!site.path("raftkv.old.1").exists());
            if has_member {
                site.assert_keeps_etcd_files();
            }
        });
    }
}

#[cfg(debug_assertions)]
#[test]
fn a_wipe_moves_the_data_aside_at_any_crash() {
    for has_wal_dir in [false, true] {
        let make = || {
            let site = Site::running(has_wal_dir);
            site.delete_member();
            site
        };
        sweep(make, false, |site| {
            assert_eq!(site.identity_in("raftkv"), None);
            assert_eq!(site.identity_in("raftkv.old.1"), Some(FIRST));
            assert!(!site.path("raftkv.old.2").exists());
        });
    }
}

#[cfg(debug_assertions)]
#[test]
fn a_new_member_with_the_same_ids_is_imported_at_any_crash() {
    // With `--wal-dir` the files are placed over the old ones.
    for has_wal_dir in [false, true] {
        let make = || {
            let site = Site::running(has_wal_dir);
            if !has_wal_dir {
                site.delete_member();
            }
            site.place_etcd(1);
            site
        };
        sweep(make, false, |site| {
            site.assert_tied();
            site.assert_keeps_etcd_files();
            assert_eq!(site.identity_in("raftkv.old.1"), Some(FIRST));
            assert_eq!(site.path("member/snap/imported.old.1/db").exists(), has_wal_dir);
        });
    }
}

#[cfg(debug_assertions)]
#[test]
fn a_forced_start_makes_one_new_cluster_at_any_crash() {
    let make = || {
        let site = Site::new(false);
        survivor(&site.path("raftkv"));
        site
    };
    sweep(make, true, |site| {
        site.assert_tied();
        let storage = open(&site.path("raftkv")).unwrap();
        assert_eq!(storage.membership.unwrap().members.len(), 1);
        assert_ne!(storage.identity, FIRST);
        assert!(site.path("raftkv").join(force::USED).exists());
    });
}

#[test]
fn the_flag_acts_only_after_a_start_without_it() {
    let site = Site::new(false);
    site.start(true).unwrap();
    // The empty node has joined a cluster of three.
    survivor(&site.path("raftkv"));
    for is_forced in [true, true, false] {
        site.start(is_forced).unwrap();
        assert_eq!(site.identity_in("raftkv"), Some(FIRST));
    }
    site.start(true).unwrap();
    assert_ne!(site.identity_in("raftkv"), Some(FIRST));
}

#[test]
fn data_that_was_moved_aside_opens_in_its_old_place() {
    let site = Site::running(false);
    site.delete_member();
    site.start(false).unwrap();
    fs::remove_dir_all(site.path("raftkv")).unwrap();
    fs::rename(site.path("raftkv.old.1"), site.path("raftkv")).unwrap();
    site.start(false).unwrap();
    site.assert_tied();
    assert_eq!(site.identity_in("raftkv"), Some(FIRST));
}

#[test]
fn a_part_of_a_directory_is_neither_a_wipe_nor_a_node() {
    let (first, second) = (Site::running(false), Site::new(false));
    fs::create_dir(second.path("")).unwrap();
    fs::rename(first.path("raftkv"), second.path("raftkv")).unwrap();
    first.assert_refuses("a copy of `member` is no backup. Put that directory back");
    second.assert_refuses("may not have been deleted");
    fs::rename(first.path("member"), second.path("member")).unwrap();
    second.start(false).unwrap();
    second.assert_tied();

    let third = Site::running(false);
    third.delete_member();
    fs::rename(second.path("member"), third.path("member")).unwrap();
    third.assert_refuses("belongs to other data");
    third.delete_member();
    std::os::unix::fs::symlink("absent-volume", third.path("member")).unwrap();
    third.assert_refuses("a volume has changed");
}

#[cfg(debug_assertions)]
#[test]
fn a_member_that_looked_empty_looks_used_after_a_start_at_any_crash() {
    sweep(Site::running_as_released, false, |site| {
        site.assert_tied();
        assert_eq!(site.identity_in("raftkv"), Some(FIRST));
    });
}

#[test]
fn deleting_a_member_that_looked_empty_is_no_wipe() {
    let site = Site::running_as_released();
    site.delete_member();
    site.assert_refuses("a start script took it for empty");
    fs::remove_file(site.path("raftkv").join(tie::FILE.name)).unwrap();
    site.start(false).unwrap();
    site.assert_tied();
    assert_eq!(site.identity_in("raftkv"), Some(FIRST));
}

#[test]
fn a_database_that_was_copied_behind_the_link_is_refused() {
    let site = Site::running(false);
    fs::write(site.path("member/snap/db/backup.db"), "").unwrap();
    site.assert_refuses("backup.db was put behind the link");
}

#[test]
fn a_copy_that_has_followed_the_link_opens() {
    let site = Site::running(false);
    let database = site.path("member/snap/db");
    let target = fs::canonicalize(&database).unwrap();
    fs::remove_file(&database).unwrap();
    fs::rename(target, &database).unwrap();
    assert!(!site.start(false).unwrap());
    site.assert_tied();
}

#[test]
fn incomplete_files_of_etcd_move_no_data() {
    let site = Site::running(false);
    site.place_etcd(2);
    fs::write(site.path("member/snap/db"), "cut").unwrap();
    site.assert_refuses("member/snap/db");
    fs::remove_file(site.path("member/snap/db")).unwrap();
    site.assert_refuses("has a log of etcd");
}

#[test]
fn other_files_of_etcd_beside_released_data_are_refused() {
    let site = Site::new(false);
    site.import_as_released();
    site.place_etcd(2);
    site.assert_refuses("was replaced, or etcd has run on it");
    fs::remove_file(site.path("raftkv").join(FOUND.name)).unwrap();
    site.assert_refuses("does not come from it");
}

#[test]
fn a_database_that_appears_while_the_node_waits_is_not_taken_for_imported() {
    let site = Site::new(false);
    site.start(false).unwrap();
    site.place_etcd(1);
    site.add_log();
    site.directories()
        .log_created(&retried(|| lock(&site.path("raftkv"))).unwrap());
    site.assert_refuses("does not come from it");
}
