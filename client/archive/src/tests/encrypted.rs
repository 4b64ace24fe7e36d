//! Encrypted archives. The tests of the other files run once more with keys.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_tls::encryption::{Locked, PublicKeys, SecretKeys};

use super::*;
use crate::error::lock_in;
use crate::format::{self, Header, Name, START_BYTES};

const OLD: &[&str] = &["old"];
const NEW: &[&str] = &["new"];
const BOTH: &[&str] = &["old", "new"];

thread_local! {
    /// The keys of the test on this thread, for the archiver and for the readers.
    static KEYS: Cell<&'static [&'static str]> = const { Cell::new(&[]) };
}

fn key_files() -> impl Iterator<Item = PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/backup_keys");
    KEYS.get()
        .iter()
        .map(move |name| folder.join(format!("{name}.key")))
}

pub(super) fn secret_keys() -> SecretKeys {
    SecretKeys::read(&Vec::from_iter(key_files())).expect("valid keys")
}

pub(super) fn public_keys() -> Option<PublicKeys> {
    let public = |file| {
        let text = std::fs::read_to_string(file).expect("a key file");
        let key = text.split_whitespace().find(|word| word.starts_with("age1"));
        key.expect("a comment has the public key").to_owned()
    };
    PublicKeys::parse(&Vec::from_iter(key_files().map(public))).expect("valid keys")
}

macro_rules! with_keys {
    ($($module:ident::$test:ident,)*) => {$(
        #[test]
        fn $test() {
            KEYS.set(OLD);
            $module::$test();
        }
    )*};
}

with_keys! {
    super::extracts_equal_the_model_after_kills_lost_answers_gaps_and_second_writers,
    super::a_gap_is_followed_by_a_full_backup_and_its_points_are_refused,
    super::expiry_keeps_every_kept_time_and_nothing_before_its_backup,
    super::an_outage_stops_the_reading_and_shows_as_lag,
    super::the_node_is_asked_for_its_backup_during_a_slow_upload,
    super::a_waiting_archiver_takes_over_when_the_other_one_ends,
    super::another_cluster_or_an_older_copy_changes_no_file,
    super::a_storage_that_overwrites_files_is_refused,
    super::a_stop_archives_the_last_changes,
    clocks::a_time_has_its_true_state_after_a_short_jump_in_either_direction,
    damage::verify_names_each_damaged_file_and_no_extract_is_wrong,
    damage::an_older_full_backup_replaces_a_damaged_one,
    damage::expiry_keeps_the_last_backup_that_can_be_restored,
    damage::an_archive_without_a_usable_full_backup_is_reported_as_lost,
    damage::an_archiver_takes_a_full_backup_after_a_damaged_last_segment,
    losses::the_report_follows_each_loss_and_a_full_backup_repairs_it,
    losses::the_checks_of_a_long_archive_list_single_pages_and_cause_no_backup,
    losses::a_backup_whose_segments_are_lost_is_not_completed,
    losses::the_report_stands_still_while_the_files_cannot_be_checked,
    losses::an_emptied_archive_that_another_cluster_has_claimed_ends_the_archiver,
}

fn newest(world: &World) -> Target {
    Target::Revision(world.model.borrow().revision())
}

/// Archives with these keys until they have a full backup, and some changes after it. Returns the last point.
async fn continue_with(keys: &'static [&'static str], storage: &Memory, world: &World) -> Point {
    KEYS.set(keys);
    let id = public_keys().map(|keys| keys.id());
    let former = catalog(storage).await.backups.last().map(|backup| backup.number);
    let has_keys = |backup: &Trailer| backup.seal.map(|seal| seal.keys) == id && Some(backup.number) > former;
    let work = async {
        while !catalog(storage).await.backups.last().is_some_and(has_keys) {
            caught_up(storage, world).await;
        }
        write_slowly(storage, world, 2).await;
    };
    let full_every = Duration::from_secs(1 << 30);
    tokio::select! {
        error = archive(storage, world, Settings { full_every, ..SETTINGS }) => panic!("{error}"),
        done = timeout(Duration::from_secs(60), work) => done.expect("the keys get a full backup"),
    }
    catalog(storage).await.chains.last().expect("a chain").end()
}

#[tokio::test]
async fn each_point_needs_only_the_keys_of_its_time() {
    let (storage, world) = (Memory::new(1), World::new(1));
    let mut points = Vec::new();
    for keys in [&[], OLD, NEW] {
        points.push((keys, continue_with(keys, &storage, &world).await));
    }
    assert_eq!(intervals(&catalog(&storage).await.chains).len(), 1);
    for keys in [&[], OLD, NEW] {
        KEYS.set(keys);
        for (needed, point) in &points {
            for target in [Target::Time(point.time_us), Target::Revision(point.revision)] {
                // The next full backup has the same revision.
                let has_later =
                    |(later, at): &(&[&str], Point)| *later == keys && at.revision > point.revision;
                if needed.is_empty() || *needed == keys {
                    assert_eq!(check(&storage, &world, target).await, None);
                } else if matches!(target, Target::Time(_)) || !points.iter().any(has_later) {
                    let lock = lock_in(&extract_file(&storage, target).await);
                    let reason = if keys.is_empty() {
                        Locked::NoKey
                    } else {
                        Locked::OtherKey
                    };
                    assert_eq!(lock.map(|(_, reason)| reason), Some(reason), "{keys:?} {target}");
                }
            }
        }
        let verdict = inspect::verdict(&verify(&storage).await.expect("an archive"));
        assert!(
            matches!(verdict, Err(ArchiveError::Unchecked { .. })),
            "{verdict:?}"
        );
    }
    KEYS.set(BOTH);
    inspect::verdict(&verify(&storage).await.expect("an archive")).expect("all files are checked");
}

#[tokio::test]
async fn a_return_to_former_keys_gets_a_full_backup() {
    let (storage, world) = (Memory::new(2), World::new(2));
    continue_with(OLD, &storage, &world).await;
    KEYS.set(NEW);
    world.holds_backups.set(true);
    during(&storage, &world, write_slowly(&storage, &world, 1)).await;
    world.holds_backups.set(false);
    continue_with(OLD, &storage, &world).await;
    assert_eq!(catalog(&storage).await.backups.len(), 2);
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn an_archiver_without_keys_ends_and_changes_no_file() {
    let (storage, world) = (Memory::new(3), World::new(3));
    let is_refused = |error: ArchiveError| matches!(error, ArchiveError::Encrypted);
    // The first future has read the keys before the second one sets them.
    let (clear, _) = tokio::join!(biased; archive(&storage, &world, SETTINGS), async {
        write_slowly(&storage, &world, 1).await;
        continue_with(OLD, &storage, &world).await
    });
    assert!(is_refused(clear));
    KEYS.set(&[]);
    let intact = storage.files.borrow().clone();
    for kept in ["archive.json", "changes", "full"] {
        let mut files = intact.clone();
        files.retain(|name, _| name.to_string().starts_with(kept));
        storage.files.replace(files.clone());
        assert!(is_refused(archive(&storage, &world, SETTINGS).await), "{kept}");
        assert_eq!(*storage.files.borrow(), files);
    }
}

/// The data of the blocks of a file.
fn blocks_of(file: &Bytes) -> Vec<Bytes> {
    let mut rest = file.slice(START_BYTES..);
    Vec::from_iter(std::iter::from_fn(|| format::take_block(&mut rest).ok()))
}

/// A file with these blocks, and with right checksums and the right size in its trailer.
fn forged(name: Name, original: &[u8], blocks: &[Bytes]) -> Bytes {
    let mut file = original[..START_BYTES].to_vec();
    for (at, block) in blocks.iter().enumerate() {
        let mut block = block.to_vec();
        if matches!(name, Name::Numbered(Folder::Full, _)) && at + 1 == blocks.len() {
            block[48..].copy_from_slice(&(file.len() as u64).to_le_bytes());
        }
        format::put_block(&mut file, &block);
    }
    file.into()
}

fn flipped(block: &Bytes, at: usize) -> Bytes {
    let mut block = block.to_vec();
    block[at] ^= 1;
    block.into()
}

async fn assert_refused(storage: &Memory, world: &World, (name, file): (Name, Bytes), what: &str) {
    let intact = storage.files.borrow_mut().insert(name, file).expect("a file");
    let verified = verify(storage).await.expect("an archive");
    assert!(
        verified.problems.0.contains_key(&name),
        "{what}: {:?}",
        verified.problems
    );
    assert!(extract(storage, newest(world)).await.is_err(), "{what}");
    storage.files.borrow_mut().insert(name, intact);
}

#[tokio::test]
async fn changed_swapped_and_cut_blocks_are_refused_although_their_checksums_are_right() {
    let (storage, world) = (Memory::new(4), World::new(4));
    (0..6).for_each(|_| world.model.borrow_mut().write());
    continue_with(OLD, &storage, &world).await;
    let number = catalog(&storage).await.backups[0].number;
    let files = storage.files.borrow().clone();
    let (full, segment) = (Folder::Full.file(number), Folder::Changes.file(number + 1));
    let next = blocks_of(&files[&Folder::Changes.file(number + 2)]);
    // The last three blocks of a full backup are its end, its seal and its trailer.
    let end = blocks_of(&files[&full]).len() - 3;
    type Edit<'a> = &'a dyn Fn(&mut Vec<Bytes>);
    let edits: [(&str, Name, Edit<'_>); 12] = [
        ("changed records", full, &|all| {
            all[1] = flipped(&all[1], all[1].len() - 20)
        }),
        ("swapped records", full, &|all| all.swap(0, 1)),
        ("repeated records", full, &|all| all.insert(0, all[0].clone())),
        ("cut records", full, &|all| drop(all.remove(end - 1))),
        ("a cut end", full, &|all| drop(all.remove(end))),
        ("no blocks", full, &|all| drop(all.drain(..=end))),
        ("a shortened block", full, &|all| {
            all[0] = all[0].slice(..all[0].len() - 16)
        }),
        ("another time", full, &|all| {
            all[end + 2] = flipped(&all[end + 2], 40)
        }),
        ("a body as records", full, &|all| all[0] = next[1].clone()),
        ("another body", segment, &|all| all[1] = next[1].clone()),
        ("a changed body", segment, &|all| {
            all[1] = flipped(&all[1], all[1].len() - 20)
        }),
        ("a changed header", segment, &|all| {
            let header = Header::decode(&mut files[&segment].clone(), number + 1).expect("intact");
            let before = postcard::to_allocvec(&header.source).expect("plain data").len();
            all[0] = flipped(&all[0], before);
        }),
    ];
    for (what, name, edit) in edits {
        let mut blocks = blocks_of(&files[&name]);
        assert_eq!(forged(name, &files[&name], &blocks), files[&name]);
        edit(&mut blocks);
        assert_refused(
            &storage,
            &world,
            (name, forged(name, &files[&name], &blocks)),
            what,
        )
        .await;
    }
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn the_files_of_another_archive_of_the_same_cluster_are_refused() {
    let archived = async |keys| {
        let (storage, world) = (Memory::new(5), World::new(5));
        continue_with(keys, &storage, &world).await;
        (storage, world)
    };
    let others = [archived(&[]).await.0, archived(OLD).await.0];
    let (storage, world) = archived(OLD).await;
    let number = catalog(&storage).await.backups[0].number;
    let mut tried = 0;
    for other in others {
        for name in [Folder::Full.file(number), Folder::Changes.file(number + 1)] {
            let Some(file) = other.files.borrow().get(&name).cloned() else {
                continue;
            };
            assert_refused(&storage, &world, (name, file), &name.to_string()).await;
            tried += 1;
        }
    }
    assert!(tried >= 3, "{tried}");
}
