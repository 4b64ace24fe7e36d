//! The messages by which released nodes and clients recognise a reason. A test that fails here shows a break of the
//! wire format.

use raftkv_protocol::{BACKLOG, ClusterVersion, ErrorCode, Failure, LimitScope, RateLimit, Reason, Revision};

const DAMAGED: &str =
    "the data of this node is damaged, so it serves no requests until it is repaired; use another node";

#[test]
fn released_nodes_compare_these_whole_messages() {
    let outdated =
        "the rights of this client changed while the request was under way; it had no effect, retry";
    let twice = "a transaction can write each key at most once; this one writes a key twice, or puts a key of a \
                 range that it deletes: nothing was changed";
    assert_eq!(Reason::Damaged.text(), DAMAGED);
    assert_eq!(
        Reason::outdated_rights(),
        Failure::new(ErrorCode::NotServing, outdated)
    );
    assert_eq!(
        Reason::written_twice(),
        Failure::new(ErrorCode::BadRequest, twice)
    );
}

#[test]
fn released_clients_look_for_these_beginnings() {
    let too_low = Reason::version_too_low(ClusterVersion::V3, ClusterVersion::V2);
    assert!(
        too_low.starts_with("this call needs cluster version 3, "),
        "{too_low}"
    );
    let backlog = Reason::backlog(3);
    assert!(backlog.starts_with("it has a backlog: "), "{backlog}");
    assert_eq!(BACKLOG, "it has a backlog");
    assert_eq!(Reason::Fenced.text(), "this node is fenced");
    assert!(Reason::Backlog.is_stated_by(&backlog) && !Reason::Backlog.is_stated_by(DAMAGED));
}

#[test]
fn each_failure_is_recognised_as_its_reason() {
    let mut limit = RateLimit::new(LimitScope::User("many watches".to_owned()));
    limit.calls_per_second = Some(1);
    let too_low = Reason::version_too_low(ClusterVersion::V2, ClusterVersion::V1);
    for (failure, reason) in [
        (Failure::new(ErrorCode::NotServing, DAMAGED), Reason::Damaged),
        (Failure::new(ErrorCode::NoLeader, DAMAGED), Reason::Damaged),
        (
            Failure::new(
                ErrorCode::NoLeader,
                "leadership changed and another entry replaced this write in the log: it was not applied and never will be",
            ),
            Reason::LostByLeader,
        ),
        (Reason::outdated_rights(), Reason::OutdatedRights),
        (Reason::written_twice(), Reason::WrittenTwice),
        (Reason::rate_limit(&limit), Reason::RateLimit),
        (Reason::watch_limit(2), Reason::WatchLimit),
        (
            Failure::new(ErrorCode::NoSpace, "the size limit of prefix \"a/\" is 5 bytes"),
            Reason::SizeLimit,
        ),
        (Reason::result_not_kept(Revision(7)), Reason::ResultNotKept),
        (
            Failure::new(
                ErrorCode::OutcomeUnknown,
                "the request was applied, with the store at revision 7 afterwards; its result was too large to keep",
            ),
            Reason::ResultNotKept,
        ),
        (
            Failure::new(ErrorCode::BadRequest, too_low),
            Reason::VersionTooLow,
        ),
    ] {
        assert_eq!(Reason::of(&failure), Some(reason), "{failure}");
    }
}

#[test]
fn a_similar_failure_has_no_reason() {
    for (code, message) in [
        (ErrorCode::BadRequest, "the rate limit of user \"a\" has no rate"),
        (ErrorCode::BadRequest, "no user is named \"cluster version\""),
        (ErrorCode::Overloaded, "too many watches begin at once"),
        (ErrorCode::NotServing, ""),
    ] {
        assert_eq!(Reason::of(&Failure::new(code, message)), None, "{message}");
    }
}

#[test]
fn some_causes_stand_within_a_message() {
    let copy =
        "the server at a:1 has this node's identity, so one data directory is a copy of the other: stop it";
    let read_error = "reading 7.values: Input/output error (os error 5)";
    assert!(Reason::CopiedDirectory.is_stated_by(copy) && !Reason::CopiedDirectory.is_stated_by(DAMAGED));
    assert!(Reason::ReadError.is_stated_by(read_error) && !Reason::ReadError.is_stated_by("(os error 50)"));
    assert!(
        Reason::names_file("7.values is damaged", "7.values")
            && !Reason::names_file("7.values is damaged", "7")
    );
    let refusal = |message: String| Reason::of(&Failure::new(ErrorCode::PermissionDenied, message));
    assert_eq!(
        refusal(format!("no{}", Reason::TokenFromFile.text())),
        Some(Reason::TokenFromFile)
    );
    assert_eq!(refusal("no".to_owned()), None);
}
