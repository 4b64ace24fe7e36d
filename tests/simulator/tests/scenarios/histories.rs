//! Cursors and event ids of one history are refused in another one.

use std::time::Duration;

use raftkv_log::membership::{FIRST_EPOCH, Membership};
use raftkv_protocol::{
    Answer, ClusterId, Cursor, ErrorCode, HistoryEpoch, KeySpan, RangeRequest, Request, Revision,
    WatchRequest, WatchStart,
};

use super::steps::{Cluster, code, config, is_ready, write};

/// A cluster of one with three keys. With `bootstrapped`, its directory already holds this configuration.
fn alone(seed: u64, bootstrapped: Option<HistoryEpoch>) -> Cluster {
    let mut cluster = Cluster::new(vec![config(1, &[])], seed);
    if let Some(epoch) = bootstrapped {
        let introduction = cluster.settings(0).introduction.clone();
        let member = raftkv_protocol::Member {
            name: introduction.name,
            identity: introduction.identity,
            address: introduction.address,
            http: None,
            voter: true,
        };
        let membership = Membership {
            epoch,
            ..Membership::of(ClusterId(seed), vec![member])
        };
        cluster.make_log(0, &membership);
    }
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    (1..=3).for_each(|number| write(&mut cluster, 0, &format!("k{number}")));
    cluster
}

/// Cursor after the first key.
fn begin_listing(cluster: &mut Cluster) -> Cursor {
    let range = RangeRequest {
        limit: Some(1),
        ..RangeRequest::new(KeySpan::all())
    };
    match cluster.call(0, Request::Range(range)).outcome {
        Ok(Answer::Range(page)) => Cursor::decode(&page.cursor.expect("there is more")).expect("a cursor"),
        other => panic!("expected a page, got {other:?}"),
    }
}

/// Answers to a cursor and to a watch of this epoch.
fn refusals(cluster: &mut Cluster, cursor: &Cursor) -> [Option<ErrorCode>; 2] {
    let range = RangeRequest {
        cursor: Some(cursor.encode()),
        ..RangeRequest::new(KeySpan::all())
    };
    let listing = code(&cluster.call(0, Request::Range(range)));
    let watch = WatchRequest {
        start: WatchStart::Revision(Revision(2)),
        epoch: Some(cursor.epoch),
        ..WatchRequest::new(KeySpan::all())
    };
    let token = cluster.ask(0, Request::Watch(watch));
    cluster.run_for(Duration::from_secs(1));
    // A watch that starts is answered by its events.
    [listing, cluster.answer(token).and_then(code)]
}

#[test]
fn new_clusters_on_the_same_node_take_no_place_of_each_other() {
    let (mut first, mut second) = (alone(1, None), alone(2, None));
    let ours = begin_listing(&mut first);
    let theirs = begin_listing(&mut second);
    assert_eq!(
        (ours.at, &ours.last),
        (theirs.at, &theirs.last),
        "only the epoch differs"
    );
    assert_eq!(refusals(&mut first, &ours), [None, None]);
    let compacted = Some(ErrorCode::Compacted);
    assert_eq!(refusals(&mut first, &theirs), [compacted, compacted]);
    assert_eq!(refusals(&mut second, &ours), [compacted, compacted]);
}

/// Clients of a cluster that was bootstrapped before epochs existed keep their cursors and event ids.
#[test]
fn histories_with_a_counted_epoch_keep_it() {
    for epoch in [FIRST_EPOCH, HistoryEpoch(2)] {
        let mut cluster = alone(3, Some(epoch));
        let cursor = begin_listing(&mut cluster);
        assert_eq!(cursor.epoch, epoch);
        cluster.kill(0);
        cluster.start(0);
        cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
        assert_eq!(refusals(&mut cluster, &cursor), [None, None]);
    }
}
