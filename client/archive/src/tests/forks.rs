//! A cluster that starts from older copies, and uses archived revisions for other changes.

use super::*;

/// Restarts the cluster without its last `lost` revisions, makes `new` ones, and returns the number of gaps in the archive.
async fn gaps_after(
    seed: u64,
    (lost, new): (u64, u64),
    keeps_running: bool,
    first_lacks_history: bool,
) -> usize {
    let (storage, world) = (Memory::new(seed), World::new(seed));
    world.first_lacks_history.set(first_lacks_history);
    let work = async {
        write_slowly(&storage, &world, 4).await;
        // This setback makes the last change look later than the end of the archive.
        if lost == 0 {
            world.model.borrow_mut().error_us = -5_000_000;
            let is_archived = async || world.model.borrow().reported_us < START_US;
            losses::until("the setback is archived", is_archived).await;
        }
        {
            let mut model = world.model.borrow_mut();
            let copied = Revision(model.revision().0 - lost);
            model.error_us = 0;
            model.rewind(copied, 3_000_000);
            (0..new).for_each(|_| model.write());
        }
        if keeps_running {
            caught_up(&storage, &world).await;
        }
    };
    losses::without_regular_backups(&storage, &world, work).await;
    losses::without_regular_backups(&storage, &world, caught_up(&storage, &world)).await;
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
    intervals(&catalog(&storage).await.chains).len() - 1
}

#[tokio::test]
async fn an_archive_never_joins_two_histories() {
    for (seed, revisions) in (0..).zip([(6, 6), (6, 7), (1, 1), (6, 30)]) {
        for keeps_running in [false, true] {
            assert_eq!(
                gaps_after(seed, revisions, keeps_running, false).await,
                1,
                "{revisions:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_archiver_does_not_wait_for_ever_for_the_history_of_a_node_that_hangs() {
    let (storage, world) = (Memory::new(1), World::new(1));
    during(&storage, &world, write_slowly(&storage, &world, 2)).await;
    (0..10).for_each(|_| world.model.borrow_mut().write());
    world.model.borrow_mut().trimmed = Revision(12);
    world.one_node_hangs.set(true);
    during(&storage, &world, caught_up(&storage, &world)).await;
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn a_node_without_history_hides_no_fork() {
    for keeps_running in [false, true] {
        assert_eq!(gaps_after(1, (6, 7), keeps_running, true).await, 1);
    }
}

#[tokio::test]
async fn the_archive_of_an_idle_cluster_does_not_wait_for_a_node_that_is_down() {
    let (storage, world) = (Memory::new(1), World::new(1));
    losses::without_regular_backups(&storage, &world, write_slowly(&storage, &world, 4)).await;
    let last = world.model.borrow().revision();
    world.model.borrow_mut().trimmed = last;
    world.outage.set(2);
    losses::without_regular_backups(&storage, &world, write_slowly(&storage, &world, 1)).await;
    assert_eq!(world.outage.get(), 1, "the other nodes are asked once");
    assert_eq!(intervals(&catalog(&storage).await.chains).len(), 1);
}

#[tokio::test]
async fn a_restart_after_a_setback_of_the_clock_leaves_no_gap() {
    for keeps_running in [false, true] {
        assert_eq!(gaps_after(1, (0, 3), keeps_running, false).await, 0);
    }
}

#[tokio::test]
async fn an_archive_of_the_older_copies_does_not_continue_with_the_newer_directories() {
    let (storage, copies, newer) = (Memory::new(1), World::new(1), World::new(2));
    let source = copies.model.borrow().source;
    copies.model.borrow_mut().rewind(Revision(1), 60_000_000);
    losses::without_regular_backups(&storage, &copies, write_slowly(&storage, &copies, 4)).await;
    {
        let mut model = newer.model.borrow_mut();
        model.source = source;
        (0..13).for_each(|_| model.write());
        model.rewind(Revision(14), 120_000_000);
    }
    losses::without_regular_backups(&storage, &newer, caught_up(&storage, &newer)).await;
    assert_eq!(check(&storage, &newer, Target::Newest).await, None);
}
