//! Missing and damaged files.

use super::*;
use crate::format::Name;

async fn archived(seed: u64) -> (Memory, World) {
    let (storage, world) = (Memory::new(seed), World::new(seed));
    let work = async {
        while catalog(&storage).await.backups.len() < 2 {
            write_slowly(&storage, &world, 1).await;
        }
        write_slowly(&storage, &world, 1).await;
    };
    during(&storage, &world, work).await;
    (storage, world)
}

/// Changes one byte of a file, truncates it or removes it.
fn damage(storage: &Memory, name: Name, rng: &mut Rng) {
    let mut files = storage.files.borrow_mut();
    let mut file = files.remove(&name).expect("a file").to_vec();
    let at = rng.usize(..file.len());
    // The loss of these files leaves a shorter archive, which is valid.
    let is_unnoticed = files
        .keys()
        .all(|other| *other < name || *other >= Folder::Full.file(0));
    match rng.u8(..4) {
        0 if !is_unnoticed => return,
        1 => file.truncate(at),
        _ => file[at] ^= 1 << rng.u8(..8),
    }
    files.insert(name, file.into());
}

#[tokio::test]
pub(super) async fn verify_names_each_damaged_file_and_no_extract_is_wrong() {
    let ((storage, world), mut rng) = (archived(1).await, Rng::with_seed(1));
    let intact = storage.files.borrow().clone();
    let first = catalog(&storage).await.backups[0].number;
    let revision = world.model.borrow().revision();
    let mut refused = 0;
    for name in intact.range(Folder::Changes.file(first)..).map(|(name, _)| *name) {
        damage(&storage, name, &mut rng);
        let verified = verify(&storage).await.expect("an archive");
        assert_eq!(Vec::from_iter(verified.problems.0.into_keys()), [name]);
        for target in [
            Target::Newest,
            Target::Revision(Revision(rng.u64(1..=revision.0))),
        ] {
            if let Some(unusable) = check(&storage, &world, target).await {
                assert_eq!(unusable.cause.map(|(name, _)| name), Some(name), "{unusable}");
                refused += 1;
            }
        }
        storage.files.replace(intact.clone());
    }
    assert!(refused > 0);
}

#[tokio::test]
pub(super) async fn an_older_full_backup_replaces_a_damaged_one() {
    let (storage, world) = archived(2).await;
    let name = Folder::Full.file(catalog(&storage).await.backups.last().expect("a backup").number);
    let mut file = storage.files.borrow()[&name].to_vec();
    file[20] ^= 1;
    storage.files.borrow_mut().insert(name, file.into());
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
pub(super) async fn expiry_keeps_the_last_backup_that_can_be_restored() {
    let (storage, world) = archived(2).await;
    let backups = catalog(&storage).await.backups;
    let intact = storage.files.borrow().clone();
    let (older, newest) = (backups[backups.len() - 2], backups[backups.len() - 1]);
    for name in [Folder::Full, Folder::Changes].map(|folder| folder.file(newest.number)) {
        let mut file = intact[&name].to_vec();
        let at = if name == Folder::Full.file(newest.number) {
            20
        } else {
            file.len() - 1
        };
        file[at] ^= 1;
        storage.files.borrow_mut().insert(name, file.into());
        let (_, problems) = expire_before(&storage, u64::MAX).await;
        assert_eq!(Vec::from_iter(problems.0.into_keys()), [name]);
        assert_eq!(catalog(&storage).await.backups[0], older);
        assert_eq!(
            check(&storage, &world, Target::Revision(older.revision)).await,
            None
        );
        storage.files.replace(intact.clone());
    }
    assert_eq!(expire_before(&storage, u64::MAX).await.1, Problems::default());
    assert_eq!(catalog(&storage).await.backups, [newest]);
}

#[tokio::test]
pub(super) async fn an_archive_without_a_usable_full_backup_is_reported_as_lost() {
    let (storage, world) = archived(2).await;
    for backup in catalog(&storage).await.backups {
        let name = Folder::Full.file(backup.number);
        let mut file = storage.files.borrow()[&name].to_vec();
        file[20] ^= 1;
        storage.files.borrow_mut().insert(name, file.into());
    }
    let verified = verify(&storage).await.expect("an archive");
    let verdict = inspect::verdict(&verified).expect_err("it is damaged");
    assert!(verdict.to_string().starts_with("nothing can be restored"));
    let unusable = check(&storage, &world, Target::Newest).await;
    let message = unusable.expect("it is damaged").to_string();
    assert!(message.contains("no other point is usable"), "{message}");
}

#[tokio::test]
pub(super) async fn an_archiver_takes_a_full_backup_after_a_damaged_last_segment() {
    let (storage, world) = archived(3).await;
    {
        let mut model = world.model.borrow_mut();
        model.write();
        model.trimmed = model.revision();
    }
    let name = Folder::Changes.file(catalog(&storage).await.newest);
    storage.files.borrow_mut().insert(name, "damaged".into());
    assert!(extract(&storage, Target::Newest).await.is_err());
    during(&storage, &world, write_slowly(&storage, &world, 1)).await;
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

/// Lets an archiver continue after changes that it has missed, and checks that each revision can be restored.
async fn assert_continues_without_a_gap(storage: &Memory, world: &World) {
    let first = world.model.borrow().revision();
    (0..3).for_each(|_| world.model.borrow_mut().write());
    let observed = Memory {
        withheld: Default::default(),
        ..storage.clone()
    };
    during(storage, world, write_slowly(&observed, world, 1)).await;
    let last = world.model.borrow().revision();
    for revision in (first.0 - 2..=last.0).map(Revision) {
        assert_eq!(check(&observed, world, Target::Revision(revision)).await, None);
    }
}

#[tokio::test]
async fn a_passing_read_error_leaves_no_gap_and_deletes_nothing() {
    let (storage, world) = archived(3).await;
    let name = Folder::Changes.file(catalog(&storage).await.newest);
    let before = storage.files.borrow()[&name].clone();
    storage.withheld.set(Some((name, 2)));
    assert_continues_without_a_gap(&storage, &world).await;
    assert_eq!(storage.files.borrow()[&name], before);
}

#[tokio::test]
async fn a_node_without_history_leaves_no_gap() {
    let (storage, world) = archived(3).await;
    world.first_lacks_history.set(true);
    assert_continues_without_a_gap(&storage, &world).await;
}

#[tokio::test]
async fn a_damaged_last_segment_is_written_again() {
    let (storage, world) = archived(3).await;
    let name = Folder::Changes.file(catalog(&storage).await.newest);
    storage.files.borrow_mut().insert(name, "damaged".into());
    assert_continues_without_a_gap(&storage, &world).await;
}
