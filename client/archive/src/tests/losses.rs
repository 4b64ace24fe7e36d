//! Files that disappear or become unusable while the archiver runs.

use std::rc::Rc;

use super::*;
use crate::error::damage_in;
use crate::files::read_trailer;
use crate::format::{Claim, Identity, Name};
use crate::storage::{Listed, PAGE_FILES};

/// Runs an archiver that takes no regular full backup after its first one.
pub(super) async fn without_regular_backups(storage: &Memory, world: &World, work: impl Future<Output = ()>) {
    let full_every = Duration::from_secs(1 << 30);
    tokio::select! {
        error = archive(storage, world, Settings { full_every, ..SETTINGS }) => panic!("{error}"),
        () = work => {}
    }
}

pub(super) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.expect(what);
}

/// The same files, without faults and counters.
fn observed(storage: &Memory) -> Memory {
    let files = Rc::new(storage.files.borrow().clone().into());
    Memory {
        files,
        ..Memory::new(0)
    }
}

async fn reports_the_present(world: &World) {
    let now_us = world.model.borrow().now_us;
    until("the lag ends", async || world.model.borrow().reported_us > now_us).await;
}

/// Writes until the archive has this many more segments.
async fn add_segments(storage: &Memory, world: &World, count: usize) {
    let files = storage.files.borrow().len();
    while storage.files.borrow().len() < files + count {
        world.model.borrow_mut().write();
        sleep(Duration::from_millis(1)).await;
    }
}

/// Removes or shortens files that the newest state needs.
async fn lose_files(storage: &Memory, kind: u64, rng: &mut Rng) {
    let catalog = catalog(&observed(storage)).await;
    let first = catalog.choose(Target::Newest).expect("restorable").backup.number;
    let (backup, segment) = (
        Folder::Full.file(first),
        Folder::Changes.file(rng.u64(first..=catalog.newest)),
    );
    let is_full = |name: &Name| matches!(name, Name::Numbered(Folder::Full, _));
    let mut files = storage.files.borrow_mut();
    match kind {
        0 => drop(files.remove(&backup)),
        1 => drop(files.remove(&segment)),
        2 => drop(files.remove(&Folder::Changes.file(first))),
        3 => files.get_mut(&backup).expect("a file").truncate(20),
        4 => files.retain(|name, _| !is_full(name)),
        5 => files.retain(|name, _| *name < segment || is_full(name)),
        _ => files.clear(),
    }
}

#[tokio::test]
pub(super) async fn the_report_follows_each_loss_and_a_full_backup_repairs_it() {
    let seeds = std::env::var("ARCHIVE_SEEDS").map_or(7, |seeds| seeds.parse().expect("a number"));
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let (storage, world, mut rng) = (Memory::new(seed), World::new(seed), Rng::with_seed(seed));
        // An older backup can replace a lost one, or at least restore an older point.
        let older = until("two backups", async || catalog(&storage).await.backups.len() >= 2);
        during(&storage, &world, older).await;
        let work = async {
            for kind in [seed % 7, rng.u64(..7), rng.u64(..7)] {
                reports_the_present(&world).await;
                storage.faults.percent.set([0, 5][rng.usize(..2)]);
                add_segments(&storage, &world, rng.usize(..3 * PAGE_FILES as usize)).await;
                world.holds_backups.set(true);
                lose_files(&storage, kind, &mut rng).await;
                let lost_us = world.model.borrow().now_us;
                let is_true = async || {
                    let catalog = catalog(&observed(&storage)).await;
                    let end_us = catalog.chains.last().map_or(0, |chain| chain.end().time_us);
                    end_us > lost_us || world.model.borrow().reported_us == end_us
                };
                until("the report is the newest restorable time", is_true).await;
                world.holds_backups.set(false);
                storage.faults.percent.set(0);
                caught_up(&storage, &world).await;
                until("archive.json", async || {
                    storage.files.borrow().contains_key(&Name::Identity)
                })
                .await;
                assert_eq!(check(&observed(&storage), &world, Target::Newest).await, None);
            }
        };
        without_regular_backups(&storage, &world, work).await;
    }
}

#[tokio::test]
async fn a_backup_that_is_shortened_after_its_listing_counts_as_damaged() {
    let (storage, name) = (Memory::new(0), Folder::Full.file(1));
    storage.files.borrow_mut().insert(name, vec![0; 20].into());
    let read = read_trailer(
        &storage,
        Listed {
            number: 1,
            size_bytes: 4000,
        },
    )
    .await;
    assert_eq!(damage_in(&read).map(|(damaged, _)| damaged), Some(name));
}

#[tokio::test]
pub(super) async fn a_damaged_file_of_the_newest_point_causes_one_full_backup() {
    for folder in [Folder::Changes, Folder::Full] {
        let (storage, world) = (Memory::new(6), World::new(6));
        let work = async {
            caught_up(&storage, &world).await;
            add_segments(&storage, &world, 3 * PAGE_FILES as usize).await;
            let first = catalog(&storage).await.backups[0].number;
            let name = folder.file(first + u64::from(folder == Folder::Changes) * PAGE_FILES);
            let mut bytes = storage.files.borrow()[&name].to_vec();
            *bytes.last_mut().expect("content") ^= 1;
            storage.files.borrow_mut().insert(name, bytes.into());
            let is_newer =
                |name: &Name| matches!(name, Name::Numbered(Folder::Full, number) if *number > first);
            let newer = || {
                storage
                    .files
                    .borrow()
                    .keys()
                    .filter(|name| is_newer(name))
                    .count()
            };
            until("a new full backup", async || newer() > 0).await;
            caught_up(&storage, &world).await;
            assert_eq!(check(&observed(&storage), &world, Target::Newest).await, None);
            assert_eq!(newer(), 1);
        };
        without_regular_backups(&storage, &world, work).await;
    }
}

#[tokio::test]
pub(super) async fn the_checks_of_a_long_archive_list_single_pages_and_cause_no_backup() {
    let (storage, world) = (Memory::new(1), World::new(1));
    let work = async {
        caught_up(&storage, &world).await;
        add_segments(&storage, &world, 4 * PAGE_FILES as usize).await;
        storage.listings.take();
        until("twelve checks", async || storage.listings.borrow().len() >= 36).await;
    };
    without_regular_backups(&storage, &world, work).await;
    assert_eq!(
        storage.listings.take().into_iter().max(),
        Some(PAGE_FILES as usize)
    );
    assert_eq!(catalog(&storage).await.backups.len(), 1);
}

#[tokio::test]
pub(super) async fn a_backup_whose_segments_are_lost_is_not_completed() {
    let (storage, world) = (Memory::new(2), World::new(2));
    world.holds_backups.set(true);
    let work = async {
        add_segments(&storage, &world, 10).await;
        storage.files.borrow_mut().clear();
        world.holds_backups.set(false);
        caught_up(&storage, &world).await;
    };
    without_regular_backups(&storage, &world, work).await;
    let catalog = catalog(&storage).await;
    assert_eq!(
        (catalog.backups.len(), catalog.problems),
        (1, Problems::default())
    );
}

#[tokio::test]
pub(super) async fn the_report_stands_still_while_the_files_cannot_be_checked() {
    let (storage, world) = (Memory::new(3), World::new(3));
    let work = async {
        caught_up(&storage, &world).await;
        storage.refuses_listings.set(true);
        let lag_us = || world.model.borrow().now_us - world.model.borrow().reported_us;
        until("the lag grows", async || lag_us() > 100_000).await;
        add_segments(&storage, &world, 3).await;
        storage.refuses_listings.set(false);
        reports_the_present(&world).await;
    };
    without_regular_backups(&storage, &world, work).await;
    assert_eq!(catalog(&storage).await.backups.len(), 1);
}

#[tokio::test]
pub(super) async fn an_emptied_archive_that_another_cluster_has_claimed_ends_the_archiver() {
    let (storage, world) = (Memory::new(4), World::new(4));
    let claimed = async {
        caught_up(&storage, &world).await;
        let identity = Identity::encode(Claim {
            source: World::new(5).model.borrow().source,
            is_encrypted: false,
        });
        storage.files.replace([(Name::Identity, identity)].into());
    };
    let both = async { tokio::join!(archive(&storage, &world, SETTINGS), claimed) };
    let (error, ()) = timeout(Duration::from_secs(60), both).await.expect("it ends");
    assert!(matches!(error, ArchiveError::OtherCluster { .. }), "{error}");
}
