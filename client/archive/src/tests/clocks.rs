//! Clocks of leaders that jump. A step of the model takes a second here, and each target lies between two steps.

use std::collections::BTreeSet;

use super::*;
use crate::clock::Clock;
use crate::files::Segments;
use crate::format::Name;
use crate::search;

const SECOND_US: u64 = 1_000_000;
const HALF_US: u64 = SECOND_US / 2;
const DAY: i64 = 86_400;

/// Runs an archiver during `work`, and until it has the last revision.
async fn archived(storage: &Memory, world: &World, work: impl Future<Output = ()>) {
    let has_all = async || {
        let chain = catalog(storage).await.choose(Target::Newest);
        chain.is_ok_and(|chain| chain.end().revision == world.model.borrow().revision())
    };
    let work = async {
        work.await;
        while !has_all().await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let full_every = Duration::from_secs(40);
    tokio::select! {
        error = archive(storage, world, Settings { full_every, ..SETTINGS }) => panic!("{error}"),
        done = timeout(Duration::from_secs(60), work) => done.expect("the archive catches up"),
    }
}

async fn begun(seed: u64) -> (Memory, World) {
    let (storage, world) = (Memory::new(seed), World::new(seed));
    world.model.borrow_mut().tick_us = SECOND_US;
    archived(&storage, &world, async {}).await;
    (storage, world)
}

/// Writes, and returns a true time at which this is the state.
fn write(world: &World, count: usize) -> u64 {
    let mut model = world.model.borrow_mut();
    (0..count).for_each(|_| model.write());
    model.now_us + HALF_US
}

/// Between two writes, sets the error of the clock and lets some time pass without a leader.
fn jump(world: &World, error_seconds: i64, outage_seconds: u64) {
    let mut model = world.model.borrow_mut();
    model.write();
    model.error_us = error_seconds * 1_000_000;
    model.now_us += outage_seconds * SECOND_US;
    model.paused_us += outage_seconds * SECOND_US;
    model.write();
}

fn revision_at(world: &World, time_us: u64) -> Revision {
    world.model.borrow().revision_at(time_us)
}

/// The revision of the extract, and whether it has a warning. A refusal has the revisions that it names.
async fn restored(storage: &Memory, world: &World, time_us: u64) -> Result<(Revision, bool), Vec<Revision>> {
    let found = match search::find(storage, &encrypted::secret_keys(), time_us, Scope::From).await {
        Ok(found) => found,
        Err(ArchiveError::Unclear(unclear)) => return Err(Vec::from_iter(unclear.revisions)),
        Err(error) => panic!("{error}"),
    };
    let state = extract(storage, Target::Time(time_us)).await.expect("restorable");
    assert_exact(&state, world, Target::Pass(found.pass));
    Ok((state.summary.revision, found.warning.is_some()))
}

/// Leaves the files that an archiver of 0.4 writes.
fn remove_records(storage: &Memory) {
    let is_record = |name: &Name| matches!(name, Name::Numbered(Folder::Clock, _));
    storage.files.borrow_mut().retain(|name, _| !is_record(name));
}

/// The revisions with a time in this range: of all files, and of those that `kvctl archive log` reads.
async fn logged(storage: &Memory, since_us: u64, until_us: u64) -> [Vec<Revision>; 2] {
    let (keys, mut revisions) = (encrypted::secret_keys(), [Vec::new(), Vec::new()]);
    for (near, revisions) in [None, Some(Target::Time(since_us - 1))]
        .into_iter()
        .zip(&mut revisions)
    {
        let catalog = Catalog::open(storage, near.map_or(Scope::All, Scope::From), Problems::default())
            .await
            .expect("an archive");
        let (mut segments, mut clock) = (Segments::new(storage, &catalog.segments, &keys), Clock::default());
        while (near.is_none() || !clock.has_passed(until_us, &catalog.setbacks))
            && let Some(segment) = segments.next().await
        {
            let segment = segment.expect("intact");
            clock.take(&segment);
            let changes = segment.body.changes.iter();
            let wanted = changes.filter(|change| (since_us..=until_us).contains(&change.moment.time_us));
            revisions.extend(wanted.map(|change| change.revision));
        }
    }
    revisions
}

#[tokio::test]
async fn a_time_has_its_true_state_or_is_refused_whatever_the_clocks_do() {
    let seeds = std::env::var("ARCHIVE_SEEDS").map_or(4, |seeds| seeds.parse().expect("a number"));
    let (mut exact, mut warned, mut refused) = (0, 0, 0);
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let ((storage, world), mut rng) = (begun(seed).await, Rng::with_seed(seed));
        let first = world.model.borrow().ticks.len();
        let act = |rng: &mut Rng| match rng.u8(..10) {
            0..3 => jump(&world, [7, -7, 30, -30, DAY, -DAY][rng.usize(..6)], 0),
            3..6 => jump(&world, 0, [0, 0, 20][rng.usize(..3)]),
            _ => drop(write(&world, rng.usize(..6))),
        };
        for _ in 0..4 {
            // No archiver runs here.
            act(&mut rng);
            let work = async {
                for _ in 0..5 {
                    sleep(Duration::from_millis(rng.u64(..4))).await;
                    act(&mut rng);
                }
            };
            archived(&storage, &world, work).await;
        }
        let last = world.model.borrow().ticks.len();
        jump(&world, 0, 0);
        archived(&storage, &world, async {}).await;

        let ticks = world.model.borrow().ticks.clone();
        for _ in 0..20 {
            let (true_us, clock_us) = ticks[rng.usize(first..last)];
            let (time_us, truth) = (true_us + HALF_US, revision_at(&world, true_us));
            // The clock shows the time after a step half a second earlier, and before one half a second later.
            let near = ticks
                .iter()
                .filter(|(_, clock_us)| clock_us.abs_diff(time_us) == HALF_US);
            let shown = BTreeSet::from_iter(
                near.map(|(at_us, clock_us)| revision_at(&world, at_us + time_us - clock_us)),
            );
            let outcome = restored(&storage, &world, time_us).await;
            let is_right = match &outcome {
                Ok((revision, _)) if clock_us == true_us => *revision == truth,
                Ok((revision, has_warning)) => shown.contains(revision) || shown.is_empty() && *has_warning,
                Err(_) => shown.len() != 1,
            };
            assert!(is_right, "{outcome:?}: {truth} is true, the clock has {shown:?}");
            match outcome {
                Ok((_, false)) => exact += 1,
                Ok((_, true)) => warned += 1,
                Err(_) => refused += 1,
            }
        }
        for _ in 0..3 {
            let since_us = ticks[rng.usize(first..last)].1;
            let [all, read] = logged(&storage, since_us, since_us + 10 * SECOND_US).await;
            assert_eq!(read, all);
        }

        // Expiry keeps each later time at which the clock was right.
        let right = Vec::from_iter(
            ticks[first..last]
                .iter()
                .filter(|(true_us, clock_us)| true_us == clock_us),
        );
        let Some((keep_from_us, _)) = rng.choice(right) else {
            continue;
        };
        let present_us = world.model.borrow().now_us;
        expire(
            &storage,
            &catalog(&storage).await.setbacks,
            (*keep_from_us, present_us),
            &mut Problems::default(),
        )
        .await
        .expect("no faults");
        let oldest = catalog(&storage).await.backups[0];
        assert!(
            oldest.revision <= revision_at(&world, *keep_from_us),
            "{oldest:?}"
        );
    }
    assert!(
        exact > 0 && warned > 0 && refused > 0,
        "{exact}, {warned}, {refused}"
    );
}

#[tokio::test]
pub(super) async fn a_time_has_its_true_state_after_a_short_jump_in_either_direction() {
    for error in [DAY, -DAY] {
        let (storage, world) = begun(1).await;
        let before_us = write(&world, 3);
        jump(&world, error, 0);
        let during_us = write(&world, 3);
        write(&world, 3);
        jump(&world, 0, 0);
        let after_us = write(&world, 3);
        write(&world, 3);
        archived(&storage, &world, async {}).await;
        for has_records in [true, false] {
            assert_eq!(catalog(&storage).await.setbacks.len(), usize::from(has_records));
            assert_eq!(verify(&storage).await.expect("an archive").setbacks.len(), 1);
            for (time_us, is_covered) in [(before_us, error < 0), (after_us, error > 0)] {
                let (revision, has_warning) = restored(&storage, &world, time_us).await.expect("one state");
                assert_eq!(revision, revision_at(&world, time_us));
                assert!(has_warning == is_covered || !has_records);
            }
            assert!(!has_records || restored(&storage, &world, during_us).await.is_err());
            remove_records(&storage);
        }
    }
}

#[tokio::test]
async fn a_time_that_was_shown_twice_is_refused_with_both_revisions() {
    let (storage, world) = begun(2).await;
    let time_us = write(&world, 3);
    jump(&world, -7, 0);
    write(&world, 10);
    archived(&storage, &world, async {}).await;
    let both = [time_us, time_us + 7 * SECOND_US].map(|time_us| revision_at(&world, time_us));
    assert_eq!(restored(&storage, &world, time_us).await, Err(both.to_vec()));
}

#[tokio::test]
async fn a_time_without_a_leader_has_the_state_before_it() {
    let (storage, world) = begun(3).await;
    let time_us = write(&world, 1) + 100 * SECOND_US;
    jump(&world, 0, 200);
    write(&world, 3);
    archived(&storage, &world, async {}).await;
    let expected = (revision_at(&world, time_us), true);
    assert_eq!(restored(&storage, &world, time_us).await, Ok(expected));
}

#[tokio::test]
async fn a_backup_with_a_wrong_time_neither_ends_kept_ones_nor_stops_the_expiry() {
    let (storage, _) = begun(4).await;
    let backup = catalog(&storage).await.backups[0];
    let kept = |times: &[u64]| {
        let backups = (1..).zip(times).map(|(number, &time_us)| Trailer {
            number,
            time_us,
            ..backup
        });
        first_kept((&Vec::from_iter(backups), &[]), 50, 100)
    };
    assert_eq!(kept(&[40, 1, 60]), Some(1));
    assert_eq!(kept(&[30, 999, 40, 60]), Some(3));
    assert_eq!(kept(&[999, 1, 100]), None);
}
