use std::sync::{Mutex, mpsc};

use super::*;

const PATIENCE: Duration = Duration::from_secs(20);
const NODE: &str = "node2.example:7000";

type Answer = io::Result<Vec<SocketAddr>>;

/// A cache whose resolver answers when the test sends the answer.
fn scripted(when_removed: WhenRemoved) -> (NameCache, impl Fn(Answer)) {
    let (sender, answers) = mpsc::channel();
    let answers = Mutex::new(answers);
    let cache = NameCache {
        resolver: Arc::new(move |_| answers.lock().unwrap().recv().unwrap_or(Ok(Vec::new()))),
        ..NameCache::new(when_removed)
    };
    (cache, move |answer| sender.send(answer).unwrap())
}

fn host(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 7000))
}

/// The address that a connection would try first.
async fn first(cache: &NameCache, patience: Duration) -> Result<SocketAddr, io::ErrorKind> {
    let addresses = cache
        .resolve(NODE, patience, patience)
        .await
        .map_err(|error| error.kind())?;
    addresses.race(|at| async move { Ok(at) }).await
}

#[tokio::test]
async fn a_late_answer_is_kept_and_the_last_one_serves_meanwhile() {
    let (cache, answer) = scripted(WhenRemoved::Forget);
    let asked = || cache.until(|names| !is_asked(names, "node2.example"));
    // Both calls wait for the same lookup, so one answer ends it.
    for _ in 0..2 {
        assert_eq!(first(&cache, Duration::ZERO).await, Err(io::ErrorKind::TimedOut));
    }
    answer(Ok(vec![host(1)]));
    asked().await;
    assert_eq!(first(&cache, Duration::ZERO).await, Ok(host(1)));
    answer(Ok(vec![host(2)]));
    asked().await;
    assert_eq!(cache.known(NODE), [host(2)]);
}

#[tokio::test]
async fn a_failure_counts_only_for_a_new_name_and_a_removal_as_the_caller_chooses() {
    for (when_removed, afterwards) in [
        (WhenRemoved::Forget, Err(io::ErrorKind::NotFound)),
        (WhenRemoved::Keep, Ok(host(1))),
    ] {
        let (cache, answer) = scripted(when_removed);
        let failure = || Err(io::Error::other("no name server"));
        for (given, expected) in [
            (failure(), Err(io::ErrorKind::Other)),
            (Ok(vec![host(1)]), Ok(host(1))),
            (failure(), Ok(host(1))),
            (Ok(Vec::new()), afterwards),
        ] {
            answer(given);
            assert_eq!(first(&cache, PATIENCE).await, expected);
        }
    }
}

#[tokio::test]
async fn each_address_of_a_name_gets_its_turn() {
    let (cache, answer) = scripted(WhenRemoved::Keep);
    for expected in [1, 2, 3, 1].map(host) {
        answer(Ok([1, 2, 3].map(host).to_vec()));
        assert_eq!(first(&cache, PATIENCE).await, Ok(expected));
        cache.pass_over(NODE, expected);
    }
}

#[test]
fn a_new_name_evicts_the_least_recently_used_one_that_is_not_in_use() {
    let mut names = Names::new();
    used(&mut names, "running").is_asked = true;
    used(&mut names, "popular").last_good = vec![([127, 0, 0, 1], 0).into()];
    let _held = used(&mut names, "held").holders.clone();
    used(&mut names, "gone");
    for number in 0..MAX_NAMES + 10 {
        used(&mut names, &format!("host-{number}"));
        used(&mut names, "popular");
    }
    assert_eq!(names.len(), MAX_NAMES);
    assert!(names["running"].is_asked && !names["popular"].last_good.is_empty());
    assert!(names.contains_key("held") && !names.contains_key("gone"));
}

#[test]
fn running_lookups_do_not_keep_a_new_name_out() {
    let mut names = Names::new();
    for number in 0..MAX_NAMES + 10 {
        used(&mut names, &format!("host-{number}")).is_asked = true;
    }
    assert_eq!(names.len(), MAX_NAMES + 10);
    names.values_mut().for_each(|name| name.is_asked = false);
    used(&mut names, "new");
    assert_eq!(names.len(), MAX_NAMES);
}
