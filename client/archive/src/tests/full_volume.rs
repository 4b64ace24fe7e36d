//! An archive whose volume takes no further file.

use std::time::Duration;

use super::{
    Memory, SETTINGS, Settings, Target, World, archive, catalog, caught_up, check, during, write_slowly,
};

const KEEPING: Settings<'static> = Settings {
    keep: Some(Duration::from_secs(3600)),
    ..SETTINGS
};

/// Waits for some full backups. Then the volume is full, and two hours pass. Returns the number of the newest backup.
async fn fill(storage: &Memory, world: &World) -> u64 {
    while catalog(storage).await.backups.len() < 3 {
        write_slowly(storage, world, 1).await;
    }
    let newest = catalog(storage).await.backups.last().expect("backups").number;
    storage.max_files.set(Some(storage.files.borrow().len()));
    world.model.borrow_mut().now_us += 7_200_000_000;
    world.model.borrow_mut().write();
    newest
}

/// Runs an archiver with `--keep` during `work`.
async fn keeping(storage: &Memory, world: &World, work: impl Future<Output = ()>) {
    tokio::select! {
        error = archive(storage, world, KEEPING) => panic!("{error}"),
        () = work => {}
    }
}

async fn assert_continues(storage: &Memory, world: &World, newest: u64) {
    caught_up(storage, world).await;
    assert!(catalog(storage).await.backups[0].number >= newest);
    assert_eq!(check(storage, world, Target::Newest).await, None);
}

#[tokio::test]
async fn a_start_with_a_shorter_keep_frees_a_full_volume() {
    let (storage, world, mut newest) = (Memory::new(1), World::new(1), 0);
    during(&storage, &world, async { newest = fill(&storage, &world).await }).await;
    keeping(&storage, &world, assert_continues(&storage, &world, newest)).await;
}

#[tokio::test]
async fn files_expire_while_none_can_be_written() {
    let (storage, world) = (Memory::new(2), World::new(2));
    let work = async {
        let newest = fill(&storage, &world).await;
        assert_continues(&storage, &world, newest).await;
    };
    keeping(&storage, &world, work).await;
}

#[tokio::test]
async fn the_archive_of_another_cluster_loses_no_file() {
    let (storage, world, other) = (Memory::new(3), World::new(3), World::new(4));
    during(&storage, &world, async { _ = fill(&storage, &world).await }).await;
    let before = storage.files.borrow().clone();
    other.model.borrow_mut().now_us += 100_000_000_000;
    archive(&storage, &other, KEEPING).await;
    assert_eq!(*storage.files.borrow(), before);
}
