//! Formats, and the cases that the search lacks.

use super::*;

fn report(member: u64) -> Report {
    Report {
        cluster: 7,
        member,
        position: LogPosition { term: 2, index: 9 },
    }
}

/// One of three voters with equal logs.
fn meeting(member: u64, hash: u64, corrupt: &[u64]) -> Meeting {
    let peer = |id| Peer {
        id,
        name: format!("m{id}"),
        urls: vec![format!("http://host:{id}")],
        has_started: true,
    };
    let view = View {
        own: report(member),
        members: (1..=3).map(peer).collect(),
        leaving: Vec::new(),
        configurations: vec![vec![1, 2, 3]],
        corrupt: corrupt.to_vec(),
        lost: Vec::new(),
    };
    Meeting::new(view, Some(hash), Ballot::default())
}

/// Runs some rounds. Returns the last step of each member.
fn steps(meetings: &mut [Meeting]) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..3 {
        let statements = meetings.iter().map(Meeting::statement);
        let answers: Vec<_> = statements
            .map(|statement| ("host:1".into(), Answer::Waiting(statement)))
            .collect();
        steps = meetings
            .iter_mut()
            .map(|meeting| meeting.step(&answers))
            .collect();
    }
    steps
}

#[test]
fn the_bytes_of_statements_and_ballots_never_change() {
    // Release 0.3 sends only a report.
    assert_eq!(Statement::decode(&[7, 1, 2, 9]), None);

    let mut meeting = meeting(1, 5, &[3]);
    meeting.view.members.truncate(1);
    meeting.ballot = Ballot {
        candidacies: 4,
        vote: Some(Candidacy { member: 2, number: 6 }),
    };
    let ballot = [4, 1, 2, 6];
    assert_eq!(postcard::to_allocvec(&meeting.ballot).unwrap(), ballot);
    let bytes = [
        &b"\xf8\xff\xff\xff\xff\xff\xff\xff\xff\x01"[..],
        &[1, 2, 9, 7, 1, 2, 9, 1],
        &ballot,
        &[1, 5, 1, 1, 3],
        b"\x01\x01\x02m1\x01\x0dhttp://host:1\x01",
    ]
    .concat();
    assert_eq!(meeting.statement().encode(), bytes);
    assert_eq!(
        Statement::decode(&[&bytes[..], b"later"].concat()),
        Some(meeting.statement())
    );
    assert_eq!(Statement::decode(&bytes[..bytes.len() - 1]), None);
}

#[test]
fn different_data_needs_a_majority_or_the_operator() {
    let mut outvoted = [meeting(1, 6, &[]), meeting(2, 5, &[]), meeting(3, 5, &[])];
    assert_eq!(steps(&mut outvoted)[1], Step::Import);
    assert_eq!(outvoted[1].doubts(), [(1, Doubt::Differs(6))]);

    let mut tied = [meeting(1, 6, &[]), meeting(2, 5, &[]), meeting(3, 4, &[])];
    assert_eq!(steps(&mut tied), vec![Step::Wait(Obstacle::NoSource); 3]);
}

#[test]
fn after_an_alarm_without_a_name_the_source_needs_a_witness() {
    let mut meetings = [meeting(1, 6, &[0]), meeting(2, 5, &[0]), meeting(3, 5, &[0])];
    meetings[0].view.own.position.index += 1;
    assert_eq!(steps(&mut meetings)[1], Step::Import);
    assert_eq!(meetings[1].doubts(), [(1, Doubt::Unconfirmed)]);
}

#[test]
fn a_running_etcd_stops_even_an_elected_member() {
    let mut meetings = [meeting(1, 5, &[]), meeting(2, 5, &[]), meeting(3, 5, &[])];
    assert_eq!(steps(&mut meetings)[0], Step::Import);
    let mut answers: Vec<_> = meetings
        .iter()
        .map(|other| ("host:1".into(), Answer::Waiting(other.statement())))
        .collect();
    answers.push(("host:4".into(), Answer::Etcd));
    assert_eq!(
        meetings[0].step(&answers),
        Step::Wait(Obstacle::Etcd("host:4".into()))
    );
}

#[test]
fn nobody_imports_beside_a_source_that_is_given_up_and_answers() {
    let mut meetings = [meeting(1, 5, &[]), meeting(2, 5, &[]), meeting(3, 5, &[])];
    assert_eq!(steps(&mut meetings)[0], Step::Import);
    let [source, others @ ..] = &mut meetings;
    let mut round = |of_source: Answer, time: Duration| {
        let statements = others
            .iter()
            .map(|other| ("host:2".into(), Answer::Waiting(other.statement())));
        let answers: Vec<_> = statements.chain([("host:1".into(), of_source)]).collect();
        others.each_mut().map(|meeting| {
            meeting.view.lost = vec!["m1".to_owned()];
            meeting.waited(time);
            meeting.step(&answers)
        })
    };
    let answers = [
        Answer::Waiting(source.statement()),
        Answer::Unready,
        Answer::Cluster(Revision(5)),
    ];
    for answer in answers {
        let waits = Step::Wait(Obstacle::NotLost("host:1".into()));
        assert_eq!(round(answer, SILENCE), [waits.clone(), waits]);
    }
    let mut imports =
        |time| (0..4).any(|_| round(Answer::Nothing(String::new()), time).contains(&Step::Import));
    assert!(!imports(SILENCE / 5));
    assert!(imports(SILENCE / 5));
}

#[test]
fn a_member_is_called_by_its_name_id_or_url() {
    let peer = Peer {
        id: 0xab,
        name: "m1".into(),
        urls: vec!["http://host:1".into()],
        has_started: true,
    };
    let texts = ["m1", "ab", "00ab", "http://host:1", "m", "host:1"];
    assert_eq!(
        texts.map(|text| peer.is_called(text)),
        [true, true, true, true, false, false]
    );
    assert!(
        !Peer {
            name: String::new(),
            ..peer
        }
        .is_called("")
    );
}
