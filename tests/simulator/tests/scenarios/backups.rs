//! Backups that clients read from a node: their content and lifetime.

use std::time::Duration;

use bytes::Bytes;
use raftkv_log::disk::SimulatedDisk;
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, ErrorCode, Request, Response};
use raftkv_replica::{Input, LogEvent, Output};
use raftkv_store::StoreNumber;
use raftkv_store::base::{Base, BaseView, TwinBase};
use raftkv_store::snapshot::{BackupFile, Receiver};

use super::steps::{Cluster, Moves, code, filled, installs, put, tiny, write_many};

fn piece(response: Response) -> BackupPiece {
    match response.outcome {
        Ok(Answer::Backup(piece)) => piece,
        other => panic!("expected a piece of a backup: {other:?}"),
    }
}

fn begin(cluster: &mut Cluster, machine: usize) -> BackupPiece {
    piece(cluster.call(machine, Request::Backup(BackupRequest::Begin)))
}

fn go_on(cluster: &mut Cluster, machine: usize, place: &Bytes) -> Response {
    cluster.call(machine, Request::Backup(BackupRequest::Continue(place.clone())))
}

/// Reads a whole backup file, as a client writes it.
fn file(cluster: &mut Cluster, machine: usize) -> Vec<u8> {
    let mut piece = begin(cluster, machine);
    let mut file = Vec::new();
    loop {
        file.extend_from_slice(&(piece.bytes.len() as u32).to_le_bytes());
        file.extend_from_slice(&piece.bytes);
        match piece.next {
            Some(place) => piece = self::piece(go_on(cluster, machine, &place)),
            None => return file,
        }
    }
}

fn restored(file: &[u8]) -> TwinBase {
    let file = BackupFile::open(file).expect("a title");
    let disk = SimulatedDisk::new(1);
    let receiver = Receiver::begin(TwinBase::new(), disk, StoreNumber::FIRST, file.last()).expect("begun");
    file.read_into(receiver).expect("a whole backup").base
}

fn holds(base: &TwinBase, key: &str) -> bool {
    let row = [b"\x01", key.as_bytes()].concat();
    base.view().unwrap().get(&row).unwrap().is_some()
}

#[test]
fn everything_acknowledged_before_is_in_it_whoever_is_asked() {
    // With large limits nothing would be flushed for a long time.
    let mut cluster = Cluster::ready(31);
    for number in 0..20 {
        let (writer, reader) = (number % 3, (number + 1) % 3);
        let key = format!("key{number}");
        assert!(cluster.call(writer, put(&key, "value")).outcome.is_ok());
        let base = restored(&file(&mut cluster, reader));
        assert!((0..=number).all(|number| holds(&base, &format!("key{number}"))));
    }
}

#[test]
fn what_is_written_meanwhile_changes_nothing_of_it() {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), 32);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write_many(&mut cluster, &[0], 30);
    let first = begin(&mut cluster, 0);
    let place = first.next.expect("parts follow");
    let before = piece(go_on(&mut cluster, 0, &place));
    write_many(&mut cluster, &[0], 60);
    assert_eq!(
        piece(go_on(&mut cluster, 0, &place)),
        before,
        "asked for once more"
    );
}

#[test]
fn a_piece_that_was_asked_for_twice_is_never_taken_for_the_next() {
    let mut cluster = Cluster::ready(35);
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
    let first = begin(&mut cluster, 0).next.expect("parts follow");
    let place = || Request::Backup(BackupRequest::Continue(first.clone()));
    // The answer is late, and the client repeats its request.
    let impatient = cluster.ask(0, place());
    let piece = piece(cluster.call(0, place()));
    assert_eq!(code(&cluster.wait(impatient)), Some(ErrorCode::Overloaded));
    let next = self::piece(go_on(&mut cluster, 0, &piece.next.expect("parts follow")));
    assert_ne!(next.bytes, piece.bytes);
}

#[test]
fn few_are_held_and_none_that_nobody_reads() {
    let mut cluster = Cluster::ready(33);
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
    let places: Vec<Bytes> = (0..2).filter_map(|_| begin(&mut cluster, 0).next).collect();
    let refused = cluster.call(0, Request::Backup(BackupRequest::Begin));
    assert_eq!(code(&refused), Some(ErrorCode::Overloaded));
    // The other node knows nothing of this backup.
    assert_eq!(
        code(&go_on(&mut cluster, 1, &places[0])),
        Some(ErrorCode::BadRequest)
    );
    assert_eq!(
        code(&go_on(&mut cluster, 0, &Bytes::from_static(b"x"))),
        Some(ErrorCode::BadRequest)
    );

    cluster.run_for(Duration::from_secs(8 * 60));
    piece(go_on(&mut cluster, 0, &places[1]));
    cluster.run_for(Duration::from_secs(8 * 60));
    assert_eq!(
        code(&go_on(&mut cluster, 0, &places[0])),
        Some(ErrorCode::BadRequest)
    );
    piece(go_on(&mut cluster, 0, &places[1]));
    // A completely read backup frees its slot at once.
    for _ in 0..5 {
        file(&mut cluster, 0);
    }
}

#[test]
fn operators_learn_whether_a_backup_was_read_to_its_end() {
    let mut cluster = Cluster::ready(36);
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
    file(&mut cluster, 0);
    let place = begin(&mut cluster, 0).next.expect("parts follow");
    cluster.run_for(Duration::from_secs(180));
    let after_a_pause = piece(go_on(&mut cluster, 0, &place));
    after_a_pause.next.expect("parts follow");
    cluster.run_for(Duration::from_secs(15 * 60 + 1));
    let reported = cluster
        .log_events
        .iter()
        .filter_map(|(at, log_event)| match log_event {
            LogEvent::BackupBegun { backup, .. } => Some((*at, backup.0, "begun")),
            LogEvent::BackupEnded { backup, is_complete } => Some((
                *at,
                backup.0,
                if *is_complete { "complete" } else { "incomplete" },
            )),
            _ => None,
        });
    let reported: Vec<_> = reported.collect();
    let [
        (0, whole, "begun"),
        (0, ended, "complete"),
        (0, part, "begun"),
        (0, left, "incomplete"),
    ] = reported[..]
    else {
        panic!("{reported:?}");
    };
    assert_eq!((whole, part), (ended, left));
}

#[test]
fn a_node_that_gets_a_new_state_gives_up_what_is_read_of_the_old_one() {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), 34);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write_many(&mut cluster, &[0], 30);
    let lagging = cluster.follower();
    let place = begin(&mut cluster, lagging).next.expect("parts follow");
    cluster.isolate(lagging);
    write_many(&mut cluster, &[(lagging + 1) % 3, (lagging + 2) % 3], 100);
    cluster.rejoin(lagging);
    cluster.run_until("a snapshot", |cluster| installs(cluster, lagging) > 0);
    assert_eq!(
        code(&go_on(&mut cluster, lagging, &place)),
        Some(ErrorCode::BadRequest)
    );
}

#[test]
fn a_new_backup_takes_the_place_of_one_whose_reader_has_gone() {
    let mut cluster = Cluster::ready(36);
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
    let places: Vec<Bytes> = (0..2).filter_map(|_| begin(&mut cluster, 0).next).collect();
    cluster.run_for(Duration::from_secs(6));
    piece(go_on(&mut cluster, 0, &places[0]));
    let third = begin(&mut cluster, 0).next.expect("parts follow");
    let refused = cluster.call(0, Request::Backup(BackupRequest::Begin));
    assert_eq!(code(&refused), Some(ErrorCode::Overloaded), "these are read");
    for place in [&places[0], &third] {
        piece(go_on(&mut cluster, 0, place));
    }
    assert_eq!(
        code(&go_on(&mut cluster, 0, &places[1])),
        Some(ErrorCode::BadRequest)
    );
}

#[test]
fn r104_a_low_node_serves_backups() {
    let config = |number| {
        let mut config = tiny(number);
        config.retention.reserve_bytes = 1000;
        config
    };
    let mut cluster = Cluster::new((1..=3).map(config).collect(), 37);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
    let place = begin(&mut cluster, 0).next.expect("parts follow");
    (0..3).for_each(|machine| cluster.measure(machine, 999));
    let mut last = place;
    while let Ok(Answer::Backup(BackupPiece { next: Some(next), .. })) = go_on(&mut cluster, 0, &last).outcome
    {
        last = next;
    }
    assert!(cluster.log_events.iter().any(|(_, event)| matches!(
        event,
        LogEvent::BackupEnded {
            is_complete: true,
            ..
        }
    )));
    let again = go_on(&mut cluster, 0, &last);
    assert_eq!(
        code(&again),
        Some(ErrorCode::BadRequest),
        "a complete backup keeps its files"
    );
    begin(&mut cluster, 0);
}

#[test]
fn r82_a_repair_continues_its_copy_after_the_sender_was_overloaded() {
    let mut cluster = filled(10, |config| config.max_pending_requests = 4);
    cluster.set_delays(|_, _| Duration::from_millis(5));
    let damaged = cluster.follower();
    let senders = |cluster: &Cluster| {
        let events = cluster.log_events.iter();
        let begun = events.filter(|(_, event)| matches!(event, LogEvent::BackupBegun { .. }));
        Vec::from_iter(begun.map(|(machine, _)| *machine))
    };
    // The files are intact, so the node would resume them.
    cluster.withholds = Some(|output| matches!(output, Output::Recheck));
    cluster.damage_state(damaged);
    cluster.run_until("the first part", |cluster| {
        cluster
            .node(damaged)
            .repairs()
            .iter()
            .any(|repair| repair.copied_bytes > 0)
    });
    let sender = senders(&cluster)[0];

    // For a second, writes that cannot be committed take all places of the sender.
    for machine in 0..3 {
        cluster.slow_down(
            machine,
            |input| matches!(input, Input::Persisted(_)),
            Duration::from_secs(1),
        );
    }
    for _ in 0..100 {
        cluster.ask(sender, put("k", "v"));
        cluster.run_for(Duration::from_millis(1));
    }
    assert!(cluster.node(damaged).is_state_damaged());
    cluster.run_until("the repair", |cluster| !cluster.node(damaged).is_state_damaged());
    assert_eq!(senders(&cluster), [sender]);
}
