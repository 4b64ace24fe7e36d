//! The requests of an archiver.

use std::time::Duration;

use raftkv_protocol::archive::{
    ArchiveRequest, ArchivedChange, ChangeCursor, ChangePage, ChangesRequest, Present, Source,
};
use raftkv_protocol::{
    AdminCommand, Answer, ArchivedLease, BackupRequest, CheckedCommand, ClusterId, Command, ErrorCode,
    LeaseId, Lifetime, Op, OwnedPage, Previous, Request, Revision, Txn,
};
use raftkv_replica::{Input, ReplicaSettings, WarningKind};

use super::steps::{
    Cluster, NEW_YEAR_US, code, delete, enable_users, put, timed, tiny, usual, warning_after, write_many,
    write_request,
};

/// A cluster whose leader has recorded the time of day.
fn ready(configs: Vec<ReplicaSettings>) -> Cluster {
    let mut cluster = timed(configs);
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn request(request: ArchiveRequest) -> Request {
    Request::Backup(BackupRequest::Archive(request))
}

fn changes_after(source: Source, revision: u64) -> ChangesRequest {
    ChangesRequest {
        after: Some((source, ChangeCursor::after(Revision(revision)))),
        known: None,
    }
}

fn page(cluster: &mut Cluster, machine: usize, asked: ChangesRequest) -> ChangePage {
    match cluster
        .call(machine, request(ArchiveRequest::Changes(asked)))
        .outcome
    {
        Ok(Answer::Backup(piece)) => {
            let OwnedPage { mut page, leases } = OwnedPage::decode(&piece.bytes).expect("a page");
            if let Some(present) = &mut page.present {
                present.leases = leases.map(|first| ArchivedLease::split(&first.leases).0);
            }
            page
        }
        other => panic!("expected a page: {other:?}"),
    }
}

fn source(cluster: &mut Cluster) -> Source {
    page(cluster, 0, ChangesRequest::default()).source
}

/// Reads each page from another node. Also returns the number of pages that end within a revision.
fn changes(cluster: &mut Cluster, mut asked: ChangesRequest) -> (Vec<ArchivedChange>, usize) {
    let (mut changes, mut partial) = (Vec::new(), 0);
    for machine in (0..3).cycle() {
        let page = page(cluster, machine, asked);
        changes.extend(page.changes);
        partial += usize::from(page.next.partial > 0);
        asked.after = Some((page.source, page.next));
        if page.present.is_some() {
            break;
        }
    }
    (changes, partial)
}

fn done(cluster: &mut Cluster, request: Request) {
    let response = cluster.call(0, request);
    assert!(response.outcome.is_ok(), "{response:?}");
}

#[test]
fn pages_have_each_change_once_also_within_a_large_revision() {
    // A page has at most 16,384 changes.
    const KEYS: usize = 49_500;
    let mut cluster = ready(usual());
    let source = source(&mut cluster);
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k{number:05}")).collect();
    let puts = keys.iter().map(|key| Op::Put {
        key: key.as_bytes(),
        value: b"v",
        lifetime: Lifetime::Unlimited,
        previous: Previous::Unwanted,
    });
    let txn = Txn {
        then: puts.collect(),
        ..Txn::default()
    };
    done(&mut cluster, write_request(&Command::Txn(txn)));
    cluster.run_for(Duration::from_secs(3));
    done(&mut cluster, delete("k00007"));
    let (found, partial) = changes(&mut cluster, changes_after(source, 1));
    let short = |change: &ArchivedChange| (change.revision.0, change.key.to_vec(), change.put.is_some());
    let expected = keys.into_iter().map(|key| (2, key.into_bytes(), true));
    let expected: Vec<_> = expected.chain([(3, b"k00007".to_vec(), false)]).collect();
    assert_eq!(found.iter().map(short).collect::<Vec<_>>(), expected);
    assert!(partial >= 3, "{partial}");
    let passed_us = found[KEYS].moment.time_us - found[0].moment.time_us;
    assert!((2_900_000..3_500_000).contains(&passed_us), "{passed_us}");
}

#[test]
fn a_compaction_leaves_the_changes_readable_until_their_files_are_deleted() {
    let mut cluster = ready((1..=3).map(tiny).collect());
    let source = source(&mut cluster);
    (0..3).for_each(|_| done(&mut cluster, put("k", "v")));
    let oldest = Revision(4);
    done(&mut cluster, write_request(&Command::Compact { oldest }));
    assert_eq!(changes(&mut cluster, changes_after(source, 1)).0.len(), 3);
    write_many(&mut cluster, &[0], 300);
    cluster.run_for(Duration::from_secs(5));
    for (revision, refusal) in [(1, ErrorCode::Compacted), (1000, ErrorCode::FutureRevision)] {
        let asked = request(ArchiveRequest::Changes(changes_after(source, revision)));
        assert_eq!(code(&cluster.call(0, asked)), Some(refusal));
    }
}

#[test]
fn the_leases_are_sent_when_one_begins_or_ends_but_not_for_a_renewal() {
    let mut cluster = ready(usual());
    let mut known = None;
    let mut leases = |cluster: &mut Cluster| {
        let page = page(cluster, 1, ChangesRequest { after: None, known });
        let Present { digests, leases, .. } = page.present.expect("an empty page");
        known = Some(digests);
        leases
    };
    assert_eq!(leases(&mut cluster), Some(Vec::new()));
    let (id, ttl_ms) = (LeaseId(7), 60_000);
    done(
        &mut cluster,
        write_request(&Command::GrantLease { id: Some(id), ttl_ms }),
    );
    assert_eq!(leases(&mut cluster), Some(vec![(id, ttl_ms)]));
    cluster.run_for(Duration::from_secs(2));
    done(
        &mut cluster,
        write_request(&Command::RenewLeases { ids: vec![id] }),
    );
    assert_eq!(leases(&mut cluster), None);
    done(&mut cluster, write_request(&Command::RevokeLease { id }));
    assert_eq!(leases(&mut cluster), Some(Vec::new()));
}

#[test]
fn a_follower_dates_its_pages_by_the_clock_of_the_leader_also_after_its_start() {
    let mut cluster = ready(usual());
    let origin_us = |page: ChangePage| {
        let moment = page.present.expect("an empty page").moment;
        moment.time_us - moment.log_time_us
    };
    done(&mut cluster, put("k", "v"));
    cluster.run_for(Duration::from_secs(3));
    let follower = cluster.follower();
    let before_us = origin_us(page(&mut cluster, follower, ChangesRequest::default()));
    cluster.kill(follower);
    cluster.start(follower);
    let ahead = Input::WallClock {
        origin_us: NEW_YEAR_US + 3_000_000,
    };
    cluster.tell(follower, ahead);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    let asked = request(ArchiveRequest::Changes(ChangesRequest::default()));
    assert_eq!(code(&cluster.call(follower, asked)), Some(ErrorCode::NoLeader));
    cluster.run_for(Duration::from_secs(5));
    let after_us = origin_us(page(&mut cluster, follower, ChangesRequest::default()));
    assert_eq!(after_us, before_us);
}

#[test]
fn an_archiver_of_another_cluster_gets_no_data() {
    let mut cluster = ready(usual());
    let own = source(&mut cluster);
    let other = Source {
        cluster: ClusterId(own.cluster.0 ^ 1),
        ..own
    };
    done(&mut cluster, put("k", "v"));
    let page = page(&mut cluster, 0, changes_after(other, 1));
    assert_eq!((page.source, page.changes), (own, Vec::new()));
    let report = ArchiveRequest::Report {
        source: other,
        time_us: 0,
    };
    for asked in [ArchiveRequest::Begin(other), report] {
        assert_eq!(
            code(&cluster.call(0, request(asked))),
            Some(ErrorCode::BadRequest)
        );
    }
}

#[test]
fn only_the_first_report_of_an_archiver_adds_a_log_entry() {
    let mut cluster = ready(usual());
    let source = source(&mut cluster);
    done(&mut cluster, put("k", "v"));
    report(&mut cluster);
    let last = cluster.node(0).raft().unwrap().last();
    changes(&mut cluster, changes_after(source, 1));
    done(&mut cluster, request(ArchiveRequest::Begin(source)));
    report(&mut cluster);
    assert_eq!(cluster.node(0).raft().unwrap().last(), last);
}

/// Tells a follower that the archive is up to date.
fn report(cluster: &mut Cluster) {
    let (source, time_us) = (source(cluster), u64::MAX);
    let response = cluster.call(
        cluster.follower(),
        request(ArchiveRequest::Report { source, time_us }),
    );
    assert_eq!(code(&response), None);
    cluster.run_for(Duration::from_secs(1));
}

#[test]
fn a_silent_archiver_is_reported_across_restarts_until_it_is_forgotten() {
    let stale = |cluster: &mut Cluster, seconds| warning_after(cluster, seconds, WarningKind::ArchiveStale);
    let mut cluster = ready(usual());
    assert!(stale(&mut cluster, 70).is_empty());
    report(&mut cluster);
    assert!(stale(&mut cluster, 50).is_empty());
    assert_eq!(stale(&mut cluster, 20), [0, 1, 2]);
    report(&mut cluster);
    assert!(stale(&mut cluster, 0).is_empty());

    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    assert_eq!(stale(&mut cluster, 70), [0, 1, 2]);
    let forget = CheckedCommand::auth(AdminCommand::ExpectArchive(false));
    done(&mut cluster, Request::Write(forget));
    assert!(stale(&mut cluster, 1).is_empty());
}

#[test]
fn a_cluster_with_users_remembers_its_archive() {
    let mut cluster = ready(usual());
    enable_users(&mut cluster);
    report(&mut cluster);
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    let warning = warning_after(&mut cluster, 70, WarningKind::ArchiveStale);
    assert_eq!(warning, [0, 1, 2]);
}

#[test]
fn an_archiver_of_an_old_release_is_told_to_upgrade() {
    let request = ArchiveRequest::Retired(ChangesRequest {
        after: None,
        known: None,
    });
    let response = ready(usual()).call(0, Request::Backup(BackupRequest::Archive(request)));
    let failure = response.outcome.unwrap_err();
    assert!(
        failure.code == ErrorCode::BadRequest && failure.message.contains("upgrade kvctl"),
        "{failure}"
    );
}
