//! Golden bytes of the messages of history, written by hand.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Author, Change, CheckedCommand, Command, Condition, DiffPage, Difference, HistoryPage,
    HistoryRequest, HistorySubject, KeySpan, Limits, Once, Request, RequestId, Revision, SessionId,
    decode_request, decode_response, encode_request, encode_response,
};

use crate::body;
use crate::messages::CONTEXT;

/// Checks the encoding of a request after its group, id and time-out.
#[track_caller]
pub(crate) fn assert_request(request: Request, golden: &[u8]) {
    let encoded = body(|out| encode_request(out, RequestId(1), 2, &request));
    assert_eq!(&encoded[3..], golden);
    let decoded = decode_request(encoded, &Limits::default()).expect("a request");
    assert_eq!(decoded.request, Ok(request));
}

/// Checks the encoding of an answer after its group, id, term and revision.
#[track_caller]
pub(crate) fn assert_answer(answer: Answer, golden: &[u8]) {
    let encoded = Bytes::from([b"\0\x01\x02\x03", golden].concat());
    let (id, response) = decode_response(encoded.clone(), &CONTEXT).expect("a response");
    assert_eq!(response.outcome, Ok(answer));
    assert_eq!(body(|out| encode_response(out, id, &response)), encoded);
}

#[test]
fn the_bytes_of_history_never_change() {
    let request = |subject| Request::History(Box::new(HistoryRequest::new(subject)));
    assert_request(
        request(HistorySubject::Key("k".into())),
        b"\x0c\0\x01k\0\xe8\x07\0\0",
    );
    let (span, from) = (KeySpan::prefix(b"k"), At::Revision(Revision(5)));
    assert_request(
        request(HistorySubject::Diff { span, from }),
        b"\x0c\x01\x01k\x01\x01l\x01\x05\0\xe8\x07\0\0",
    );

    let change = Change {
        revision: Revision(7),
        record: None,
        remaining_ms: None,
        time_us: Some(9),
        author: Some("x".into()),
    };
    let page = HistoryPage {
        changes: vec![change.clone()],
        oldest: Revision(5),
        cursor: None,
    };
    assert_answer(Answer::History(page), b"\x15\x01\x07\0\0\x01\x09\x01\x01x\x05\0");
    let differences = vec![Difference {
        key: "k".into(),
        before: None,
        before_remaining_ms: Some(4),
        change,
    }];
    let page = DiffPage {
        from: Revision(5),
        to: Revision(8),
        differences,
        cursor: None,
    };
    assert_answer(
        Answer::Diff(page),
        b"\x16\x05\x08\x01\x01k\0\x01\x04\x07\0\0\x01\x09\x01\x01x\0",
    );
}

#[test]
fn only_a_write_with_an_author_differs_from_those_of_57e2480() {
    let delete = Command::Delete {
        key: b"k",
        condition: Condition::Always,
    };
    let mut command = CheckedCommand::new(&delete, &Limits::default()).expect("a command");
    command.set_author(Author::new(""));
    assert_request(Request::Write(command.clone()), b"\x01\x01\x01k\0");
    command.set_author(Author::new("x"));
    assert_request(Request::Write(command.clone()), b"\x0d\0\x01x\x01\x01k\0");
    let once = Once {
        session: SessionId(7),
        sequence: 6,
        first_unacknowledged: 5,
    };
    assert_request(
        Request::Write(command.within(once)),
        b"\x0d\x01\x07\x06\x05\x01x\x01\x01k\0",
    );
}

#[test]
fn a_long_name_is_cut_between_characters() {
    let author = Author::new(&"\u{e9}".repeat(200)).expect("a name");
    assert_eq!(author.name().len(), Author::MAX_BYTES - 1);
}
