//! The archiver and the extract against a model, under faults. `ARCHIVE_SEEDS=1000` searches longer.

mod clocks;
mod damage;
mod encrypted;
mod fixture;
mod forks;
mod full_volume;
mod losses;
mod world;

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use fastrand::Rng;
use raftkv_protocol::archive::{StatePart, StateReader, StateSummary};
use raftkv_protocol::{LeaseId, Revision};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::catalog::{Catalog, Problems, expire};
use super::cut::UNSEEN_LEASE_MS;
use super::error::ArchiveError;
use super::extract::Extract;
use super::format::{Folder, Trailer};
use super::inspect;
use super::observer::TestLog;
use super::plan::{Point, Scope, Target, Unusable, first_kept, intervals};
use super::run::{Archiver, Settings};
use super::storage::Storage;
use world::{Keys, LEASE_MS, Memory, START_US, World};

/// The model's clock advances by 1 ms with each change and each page.
const SETTINGS: Settings<'static> = Settings {
    interval: Duration::from_millis(1),
    full_every: Duration::from_millis(40),
    keep: None,
    keys: None,
    key_texts: &[],
    observer: &TestLog,
};

/// The content of a state file.
#[derive(Debug, PartialEq, Eq)]
struct State {
    keys: Keys,
    leases: BTreeMap<LeaseId, u64>,
    summary: StateSummary,
}

/// Passes an extracted state to `take`. It is sorted in memory if the system has such a directory.
async fn with_state<T>(
    storage: &impl Storage,
    target: Target,
    prefix: Option<&[u8]>,
    take: impl FnOnce(crate::State<'_>) -> Result<T, ArchiveError>,
) -> Result<T, ArchiveError> {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.expect("a directory");
    let extract = Extract {
        target,
        prefix,
        temporary: directory.path(),
        keys: &encrypted::secret_keys(),
        is_secret: false,
        keeps_access: true,
        observer: &TestLog,
    };
    let outcome = extract.run(storage).await.and_then(take);
    let files = std::fs::read_dir(directory.path()).expect("a directory").count();
    assert_eq!(files, 0, "no file is left");
    outcome
}

/// Returns the content of the state file.
async fn extract_file(storage: &impl Storage, target: Target) -> Result<Vec<u8>, ArchiveError> {
    let mut file = Vec::new();
    let push = |bytes: &[u8]| {
        file.extend_from_slice(bytes);
        Ok(())
    };
    with_state(storage, target, None, |state| state.write(push)).await?;
    Ok(file)
}

async fn extract(storage: &impl Storage, target: Target) -> Result<State, Box<Unusable>> {
    let file = match extract_file(storage, target).await {
        Ok(file) => file,
        Err(ArchiveError::Unusable(unusable)) => return Err(unusable),
        Err(error) => panic!("{error}"),
    };
    let mut reader = StateReader::open(&file[..]).expect("a state file");
    let (mut keys, mut leases) = (Keys::new(), BTreeMap::new());
    loop {
        match reader.read().expect("an intact file") {
            StatePart::Records(records) => {
                keys.extend(records.into_iter().map(|state| (state.key.clone(), state)))
            }
            StatePart::Leases(more) => leases.extend(more),
            StatePart::Summary(summary) => {
                return Ok(State {
                    keys,
                    leases,
                    summary,
                });
            }
        }
    }
}

/// Compares an extract with the model. For a refusal it compares the points that the error names, and returns it.
async fn check(storage: &Memory, world: &World, target: Target) -> Option<Unusable> {
    let unusable = match extract(storage, target).await {
        Ok(state) => {
            assert_exact(&state, world, target);
            return None;
        }
        Err(unusable) => *unusable,
    };
    for Point { revision, time_us } in unusable.before.into_iter().chain(unusable.after) {
        for near in [Target::Revision(revision), Target::Time(time_us)] {
            let state = extract(storage, near).await;
            assert_exact(
                &state.unwrap_or_else(|error| panic!("{unusable}; {error}")),
                world,
                near,
            );
        }
    }
    Some(unusable)
}

fn assert_exact(state: &State, world: &World, target: Target) {
    let model = world.model.borrow();
    let revision = match target {
        Target::Newest => model.revision(),
        Target::Revision(revision) => revision,
        Target::Pass(pass) => pass.revision,
        Target::Time(time_us) => {
            assert_eq!(state.summary.log_time_us, time_us - START_US, "{target}");
            model.revision_at(time_us)
        }
    };
    assert_eq!(state.summary.revision, revision, "{target}");
    assert_eq!(&state.keys, model.keys_at(revision), "{target}");
    for id in state.keys.values().filter_map(|state| state.record.lease) {
        let ttl_ms = state.leases.get(&id).copied();
        assert!(
            matches!(ttl_ms, Some(LEASE_MS | UNSEEN_LEASE_MS)),
            "{target}: {id}"
        );
    }
    assert!(
        state.leases.keys().all(|id| id.0 <= revision.0),
        "{target}: no later lease"
    );
    if target == Target::Newest {
        assert_eq!(Vec::from_iter(state.leases.clone()), model.leases);
        assert_eq!(state.summary.users, model.user_rows());
    }
}

async fn catalog(storage: &Memory) -> Catalog {
    Catalog::read(storage, Scope::All, Problems::default())
        .await
        .expect("no faults")
}

async fn verify(storage: &impl Storage) -> Result<Catalog, ArchiveError> {
    inspect::verify(storage, &encrypted::secret_keys(), &TestLog).await
}

/// Returns the number of deleted files, and the damage that has kept others.
async fn expire_before(storage: &Memory, keep_from_us: u64) -> (usize, Problems) {
    let mut problems = Problems::default();
    let deleted = expire(storage, &[], (keep_from_us, u64::MAX), &mut problems).await;
    (deleted.expect("no faults"), problems)
}

#[tokio::test]
async fn an_export_of_an_old_state_lists_no_segments_of_much_later_backups() {
    let (storage, world) = (Memory::new(1), World::new(1));
    let work = async {
        while catalog(&storage).await.backups.len() < 6 {
            write_slowly(&storage, &world, 1).await;
        }
    };
    during(&storage, &world, work).await;
    let backups = catalog(&storage).await.backups;
    let max = (backups[3].number - backups[1].number) as usize;
    for revision in (backups[1].revision.0 + 1..backups[2].revision.0).map(Revision) {
        let time_us = world.model.borrow().states[revision.0 as usize - 1].0;
        let targets = [Target::Revision(revision), Target::Time(time_us)];
        for target in targets.into_iter().filter(|target| target.is_from(&backups[1])) {
            storage.listings.take();
            let exported = with_state(&storage, target, Some(b""), |state| {
                Ok(state.into_keys().revision())
            })
            .await
            .expect("restorable");
            assert_eq!(storage.listings.take().last(), Some(&max), "{target}");
            assert_eq!(exported, revision);
        }
    }
    assert!(
        backups[1].revision.0 + 1 < backups[2].revision.0,
        "the test has a target"
    );
}

/// Runs an archiver until it fails.
async fn archive(storage: &Memory, world: &World, settings: Settings<'_>) -> ArchiveError {
    let keys = encrypted::public_keys();
    let settings = Settings {
        keys: keys.as_ref(),
        ..settings
    };
    let outcome = Archiver::run((storage, world), settings, pending()).await;
    outcome.expect_err("nothing stops it")
}

/// Waits until the archive can restore the present. The faults must have ended.
async fn caught_up(storage: &Memory, world: &World) {
    let now_us = world.model.borrow().now_us;
    let waiting = async {
        while !catalog(storage)
            .await
            .choose(Target::Newest)
            .is_ok_and(|chain| chain.end().time_us > now_us)
        {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting)
        .await
        .expect("the archive catches up");
}

/// Runs an archiver during `work`, and kills it afterwards.
async fn during(storage: &Memory, world: &World, work: impl Future<Output = ()>) {
    tokio::select! {
        error = archive(storage, world, SETTINGS) => panic!("{error}"),
        () = work => {}
    }
}

/// Makes some changes, and waits until each is archived.
async fn write_slowly(storage: &Memory, world: &World, count: usize) {
    for _ in 0..count {
        caught_up(storage, world).await;
        (0..3).for_each(|_| world.model.borrow_mut().write());
    }
    caught_up(storage, world).await;
}

/// Writes between the steps of the archivers, and sometimes ends history.
async fn write_randomly(world: &World, rng: &mut Rng) {
    for _ in 0..rng.usize(..400) {
        match rng.u32(..1000) {
            0 => {
                let mut model = world.model.borrow_mut();
                model.write();
                model.trimmed = model.revision();
            }
            1..80 => world.model.borrow_mut().write(),
            80..100 => sleep(Duration::from_millis(1)).await,
            _ => yield_now().await,
        }
    }
}

#[tokio::test]
async fn extracts_equal_the_model_after_kills_lost_answers_gaps_and_second_writers() {
    let seeds = std::env::var("ARCHIVE_SEEDS").map_or(6, |seeds| seeds.parse().expect("a number"));
    let (mut exact, mut refused) = (0, 0);
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let (storage, world, mut rng) = (Memory::new(seed), World::new(seed), Rng::with_seed(seed));
        let keep = (seed % 3 == 2).then_some(Duration::from_millis(150));
        let restarting = async || loop {
            let error = archive(&storage, &world, Settings { keep, ..SETTINGS }).await;
            assert!(!error.is_final(), "{error}");
        };
        for _ in 0..12 {
            storage.faults.percent.set([0, 0, 3, 10, 100][rng.usize(..5)]);
            world.faults.percent.set([0, 10][rng.usize(..2)]);
            let has_second = rng.u8(..4) == 0;
            tokio::select! {
                biased;
                () = restarting() => {}
                () = restarting(), if has_second => {}
                () = write_randomly(&world, &mut rng) => {}
            }
        }
        storage.faults.percent.set(0);
        world.faults.percent.set(0);
        during(&storage, &world, caught_up(&storage, &world)).await;

        let verified = verify(&storage).await.expect("an archive");
        assert_eq!(verified.problems, Problems::default());
        assert_eq!(check(&storage, &world, Target::Newest).await, None);
        let intervals = intervals(&verified.chains);
        let (revision, now_us) = (world.model.borrow().revision(), world.model.borrow().now_us);
        for _ in 0..12 {
            let target = match rng.bool() {
                true => Target::Revision(Revision(rng.u64(1..=revision.0))),
                false => Target::Time(rng.u64(START_US..now_us)),
            };
            let is_listed = intervals.iter().any(|(from, to)| match target {
                Target::Revision(revision) => (from.revision..=to.revision).contains(&revision),
                Target::Time(time_us) => (from.time_us..=to.time_us).contains(&time_us),
                Target::Newest | Target::Pass(_) => true,
            });
            // A full backup has the time of a later segment, so its revision and the next ones can exist before that time.
            // The time at the end of an interval is rounded down to a millisecond.
            let is_at_an_edge = |(from, to): &(Point, Point)| match target {
                Target::Time(time_us) => {
                    let revision = world.model.borrow().revision_at(time_us);
                    revision == from.revision
                        || revision > from.revision && time_us < from.time_us
                        || time_us / 1000 == to.time_us / 1000
                }
                _ => false,
            };
            let is_exact = check(&storage, &world, target).await.is_none();
            assert!(
                is_exact == is_listed || is_exact && intervals.iter().any(is_at_an_edge),
                "{target}: exact: {is_exact}; intervals: {intervals:?}"
            );
            *(if is_listed { &mut exact } else { &mut refused }) += 1;
        }
    }
    assert!(exact >= seeds && refused > 0, "{exact} exact, {refused} refused");
}

#[tokio::test]
async fn a_gap_is_followed_by_a_full_backup_and_its_points_are_refused() {
    let (storage, world) = (Memory::new(1), World::new(1));
    during(&storage, &world, write_slowly(&storage, &world, 2)).await;
    (0..10).for_each(|_| world.model.borrow_mut().write());
    world.model.borrow_mut().trimmed = Revision(12);
    during(&storage, &world, write_slowly(&storage, &world, 1)).await;
    let unusable = check(&storage, &world, Target::Revision(Revision(10)))
        .await
        .expect("in the gap");
    let nearest = [unusable.before, unusable.after].map(|point| point.map(|point| point.revision.0));
    assert_eq!(nearest, [Some(7), Some(17)]);
    assert!(unusable.to_string().contains("lies in a gap"), "{unusable}");
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn expiry_keeps_every_kept_time_and_nothing_before_its_backup() {
    let (storage, world) = (Memory::new(2), World::new(2));
    let work = async {
        while catalog(&storage).await.backups.len() < 4 {
            write_slowly(&storage, &world, 1).await;
        }
    };
    during(&storage, &world, work).await;
    let backups = catalog(&storage).await.backups;
    assert_eq!(expire_before(&storage, backups[0].time_us - 1).await.0, 0);
    for pair in backups.windows(2) {
        for (keep_from_us, first) in [(pair[1].time_us - 1, pair[0]), (pair[1].time_us, pair[1])] {
            expire_before(&storage, keep_from_us).await;
            assert_eq!(check(&storage, &world, Target::Time(keep_from_us)).await, None);
            let left = catalog(&storage).await;
            assert_eq!((left.backups[0], left.segments[0].number), (first, first.number));
        }
    }
    expire_before(&storage, u64::MAX).await;
    assert_eq!(check(&storage, &world, Target::Newest).await, None);

    let wrong_clock = Trailer {
        time_us: 0,
        ..backups[2]
    };
    let kept = first_kept(
        (&[backups[0], backups[1], wrong_clock], &[]),
        backups[0].time_us,
        u64::MAX,
    );
    assert_eq!(kept, Some(backups[0].number));
}

#[tokio::test]
async fn an_outage_stops_the_reading_and_shows_as_lag() {
    let (storage, world) = (Memory::new(3), World::new(3));
    let work = async {
        write_slowly(&storage, &world, 1).await;
        storage.faults.percent.set(100);
        let mut times_us = Vec::new();
        for _ in 0..30 {
            world.model.borrow_mut().write();
            sleep(Duration::from_millis(2)).await;
            times_us.push(world.model.borrow().now_us);
        }
        assert_eq!(
            times_us[29] - times_us[19],
            10_000,
            "no page has advanced the clock"
        );
        assert!(world.model.borrow().reported_us < times_us[19]);
        storage.faults.percent.set(0);
        while world.model.borrow().reported_us < times_us[29] {
            sleep(Duration::from_millis(1)).await;
        }
    };
    during(&storage, &world, work).await;
    assert_eq!(intervals(&catalog(&storage).await.chains).len(), 1);
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn the_node_is_asked_for_its_backup_during_a_slow_upload() {
    let (storage, world) = (Memory::new(9), World::new(9));
    (0..40).for_each(|_| world.model.borrow_mut().write());
    storage.holds_uploads.set(true);
    let work = async {
        let much_later_us = world.model.borrow().now_us + 100_000;
        while world.backup_asked_us.get() < much_later_us {
            sleep(Duration::from_millis(1)).await;
        }
        storage.holds_uploads.set(false);
        caught_up(&storage, &world).await;
    };
    timeout(Duration::from_secs(60), during(&storage, &world, work))
        .await
        .expect("it is asked");
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn a_waiting_archiver_takes_over_when_the_other_one_ends() {
    let (storage, world) = (Memory::new(4), World::new(4));
    let work = async {
        write_slowly(&storage, &world, 1).await;
        during(&storage, &world, write_slowly(&storage, &world, 5)).await;
        write_slowly(&storage, &world, 1).await;
    };
    during(&storage, &world, work).await;
    assert_eq!(intervals(&catalog(&storage).await.chains).len(), 1);
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn another_cluster_or_an_older_copy_changes_no_file() {
    let (storage, world) = (Memory::new(5), World::new(5));
    during(&storage, &world, write_slowly(&storage, &world, 1)).await;
    let other_epoch = World::new(5);
    other_epoch.model.borrow_mut().source.epoch.0 += 1;
    for has_identity in [true, false] {
        storage
            .files
            .borrow_mut()
            .retain(|name, _| has_identity || *name >= Folder::Changes.file(0));
        let before = storage.files.borrow().clone();
        for other in [&World::new(6), &other_epoch] {
            let error = archive(&storage, other, SETTINGS).await;
            assert!(matches!(error, ArchiveError::OtherCluster { .. }), "{error}");
        }
        assert_eq!(*storage.files.borrow(), before);
    }
    let error = archive(&storage, &World::new(5), SETTINGS).await;
    assert!(matches!(error, ArchiveError::Rewound(_)), "{error}");

    let replaced = async {
        caught_up(&storage, &world).await;
        world.model.borrow_mut().source.cluster.0 += 1;
    };
    let (error, ()) = tokio::join!(archive(&storage, &world, SETTINGS), replaced);
    assert!(matches!(error, ArchiveError::OtherCluster { .. }), "{error}");
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}

#[tokio::test]
async fn a_storage_that_overwrites_files_is_refused() {
    let storage = Memory {
        overwrites: true,
        ..Memory::new(7)
    };
    let error = archive(&storage, &World::new(7), SETTINGS).await;
    assert!(matches!(error, ArchiveError::NoConditionalWrites), "{error}");
}

#[tokio::test]
async fn a_stop_archives_the_last_changes() {
    let (storage, world) = (Memory::new(8), World::new(8));
    let interval = Duration::from_secs(3600);
    let stop = async {
        caught_up(&storage, &world).await;
        world.model.borrow_mut().write();
    };
    let keys = encrypted::public_keys();
    let settings = Settings {
        interval,
        keys: keys.as_ref(),
        ..SETTINGS
    };
    let stopped = Archiver::run((&storage, &world), settings, stop).await;
    stopped.expect("no failure");
    assert_eq!(check(&storage, &world, Target::Newest).await, None);
}
