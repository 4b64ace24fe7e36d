//! Encoding of requests and responses.
//!
//! ```text
//! request    RequestHeader, then raw bytes    Get                            the key
//!                                             Write, WriteOnce               the encoded command
//!                                             WriteBy, WriteFrom             the author, the encoded command
//!                                             Member, Range, Watch, Backup   the encoded arguments
//!                                             History, Auth, MemberTable     the encoded arguments
//! response   ResponseHeader, then raw bytes   Found, Read                    the value
//!                                             Members                        the list
//!                                             Range                          remaining times to live, if requested
//!                                             Backup                         the chunk
//!                                             NodeInfo                       repairs, sites and details
//! ```
//! Other requests and responses have no raw bytes. Cluster, node and history epoch are the same for all
//! responses on a connection. They are sent once, in the [`Welcome`](crate::Welcome).

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{append, expect_end, take};
use crate::frame::begin_frame;
use crate::{
    Answer, AuthAnswer, Author, BackupPiece, BackupRequest, CheckedCommand, ClusterId, Consistency, DiffPage,
    ErrorCode, Failure, GroupId, Header, HistoryEpoch, HistoryPage, HistoryRequest, LeaseId, LeaseQuery,
    LeaseState, Limits, Member, MemberTableAnswer, NodeId, NodeInfo, Once, ProtocolError, RangePage,
    RangeRequest, ReadBasis, Record, Request, RequestId, Response, Revision, SESSION_WINDOW, ScrubCommand,
    ScrubState, Sender, SessionId, Status, TxnResult, WatchControl, WatchPart, WatchRequest, Welcome,
    write_frame,
};

/// Group of every client frame today.
const GROUP: GroupId = GroupId(0);

const EXPECTED_REQUEST: &str = "a request";
const EXPECTED_RESPONSE: &str = "a response";

#[derive(Serialize, Deserialize)]
struct RequestHeader {
    group: GroupId,
    id: RequestId,
    timeout_ms: u32,
    kind: RequestKind,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum RequestKind {
    Get {
        consistency: Consistency,
    },
    Write,
    Status,
    Member,
    WriteOnce(Once),
    Range,
    Lease(LeaseQuery),
    Watch,
    WatchControl(WatchControl),
    Scrub(ScrubCommand),
    Backup,
    /// A range with the remaining time to live of each key.
    RangeWithLifetimes,
    History,
    /// A write with the name of its client.
    WriteBy(Option<Once>),
    NodeInfo,
    RaiseClusterVersion,
    Auth,
    MemberTable,
    /// The lower bound of the keys follows.
    LeaseKeys {
        id: LeaseId,
        limit: u32,
    },
    /// A range as sums below a prefix of this length.
    Usage(u32),
    /// A forwarded write with its sender. The name of its client can be empty.
    WriteFrom(Option<Once>, [u8; 4]),
}

/// Header of a response. `O` borrows for encoding and owns for decoding.
#[derive(Serialize, Deserialize)]
struct ResponseHeader<O> {
    group: GroupId,
    id: RequestId,
    term: u64,
    revision: Revision,
    outcome: O,
}

/// Outcome of a request. The type parameters are references for encoding and owned for decoding.
#[derive(Serialize, Deserialize)]
enum Outcome<S, F, T, R, W> {
    Failed(F),
    Found(RecordHeader),
    NotFound,
    Put {
        revision: Revision,
    },
    Deleted {
        existed: bool,
        revision: Revision,
    },
    ConditionFailed {
        current: Option<Revision>,
    },
    Status(S),
    Members,
    Read {
        basis: ReadBasis,
        record: Option<RecordHeader>,
    },
    Txn(T),
    Range(R),
    LeaseGranted {
        id: LeaseId,
        ttl_ms: u64,
    },
    LeasesRenewed(Vec<Option<u64>>),
    LeaseRevoked {
        deleted: u64,
        revision: Revision,
    },
    Lease(Option<LeaseState>),
    Leases(Vec<LeaseState>),
    SessionOpened {
        session: SessionId,
        ttl_ms: u64,
    },
    SessionDone,
    Watch(W),
    Scrub(Box<ScrubState>),
    /// The chunk follows the header as raw bytes.
    Backup {
        next: Option<Bytes>,
    },
    History(Box<HistoryPage>),
    Diff(Box<DiffPage>),
    NodeInfo(NodeInfo),
    Auth(Box<AuthAnswer>),
    MemberTable(Box<MemberTableAnswer>),
    /// The sums follow the page.
    Usage(R),
}

/// A record without its value.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct RecordHeader {
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
    lease: Option<LeaseId>,
}

type OwnedOutcome = Outcome<Box<Status>, Failure, TxnResult, RangePage, WatchPart>;
type BorrowedOutcome<'a> = Outcome<&'a Status, &'a Failure, &'a TxnResult, &'a RangePage, &'a WatchPart>;

impl RecordHeader {
    fn of(record: &Record) -> RecordHeader {
        RecordHeader {
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
            lease: record.lease,
        }
    }

    fn with(self, value: Bytes) -> Record {
        Record {
            value,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// A request as received by a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRequest {
    /// Request id, repeated in the response.
    pub id: RequestId,
    /// Time that the client waits for the response, in milliseconds from sending the request.
    pub timeout_ms: u32,
    /// The request, or the failure to return if it exceeds a limit.
    pub request: Result<Request, Failure>,
}

/// Context shared by all responses on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionContext {
    /// Cluster of the node; `None` if it belonged to none.
    pub cluster: Option<ClusterId>,
    /// Node that answers.
    pub node: NodeId,
    /// History epoch of the node.
    pub epoch: HistoryEpoch,
}

impl From<&Welcome> for ConnectionContext {
    fn from(welcome: &Welcome) -> ConnectionContext {
        ConnectionContext {
            cluster: welcome.cluster,
            node: welcome.node,
            epoch: welcome.epoch,
        }
    }
}

/// Appends a request as one frame. `timeout_ms` is the time that the client waits for the response.
pub fn encode_request(out: &mut BytesMut, id: RequestId, timeout_ms: u32, request: &Request) {
    let encoded: Vec<u8>;
    let mut author = None;
    let (kind, raw): (RequestKind, &[u8]) = match request {
        Request::Get { key, consistency } => (
            RequestKind::Get {
                consistency: *consistency,
            },
            key,
        ),
        Request::Write(command) => {
            author = command.author().map(Author::name);
            let kind = match author {
                _ if command.sender() != Sender::default() => {
                    author.get_or_insert("");
                    RequestKind::WriteFrom(command.once(), command.sender().0.to_le_bytes())
                }
                None => command.once().map_or(RequestKind::Write, RequestKind::WriteOnce),
                Some(_) => RequestKind::WriteBy(command.once()),
            };
            (kind, command.encoded())
        }
        Request::Status => (RequestKind::Status, &[]),
        Request::NodeInfo => (RequestKind::NodeInfo, &[]),
        Request::RaiseClusterVersion => (RequestKind::RaiseClusterVersion, &[]),
        Request::Auth(auth) => {
            encoded = postcard::to_allocvec(auth).expect("plain data always encodes");
            (RequestKind::Auth, &encoded)
        }
        Request::MemberTable(member_table) => {
            encoded = postcard::to_allocvec(member_table).expect("plain data always encodes");
            (RequestKind::MemberTable, &encoded)
        }
        Request::Member(command) => {
            encoded = postcard::to_allocvec(command).expect("plain data always encodes");
            (RequestKind::Member, &encoded)
        }
        Request::Range(range) => {
            encoded = postcard::to_allocvec(range).expect("plain data always encodes");
            let kind = match range.usage_below {
                Some(prefix_bytes) => RequestKind::Usage(prefix_bytes),
                None if range.with_lifetimes => RequestKind::RangeWithLifetimes,
                None => RequestKind::Range,
            };
            (kind, &encoded)
        }
        Request::History(history) => {
            encoded = postcard::to_allocvec(history).expect("plain data always encodes");
            (RequestKind::History, &encoded)
        }
        Request::LeaseKeys { id, from, limit } => (
            RequestKind::LeaseKeys {
                id: *id,
                limit: *limit,
            },
            from,
        ),
        Request::Lease(query) => (RequestKind::Lease(*query), &[]),
        Request::Watch(watch) => {
            encoded = postcard::to_allocvec(watch).expect("plain data always encodes");
            (RequestKind::Watch, &encoded)
        }
        Request::WatchControl(control) => (RequestKind::WatchControl(*control), &[]),
        Request::Scrub(command) => (RequestKind::Scrub(*command), &[]),
        Request::Backup(backup) => {
            encoded = postcard::to_allocvec(backup).expect("plain data always encodes");
            (RequestKind::Backup, &encoded)
        }
    };
    let header = RequestHeader {
        group: GROUP,
        id,
        timeout_ms,
        kind,
    };
    write_frame(out, |out| {
        append(out, &header);
        if let Some(author) = author {
            append(out, &author);
        }
        out.extend_from_slice(raw);
    });
}

/// Decodes the body of a client's frame. Key and command are slices of it.
///
/// A request that decodes but is not allowed (over a limit, an empty key, an invalid command, an unknown
/// group) is returned as a failure to send back; the connection stays open.
///
/// # Errors
/// If the body is not a request of this version. Without a request id, no response is possible.
#[expect(
    clippy::needless_pass_by_value,
    reason = "a frame is not needed after its message is decoded"
)]
pub fn decode_request(body: Bytes, limits: &Limits) -> Result<ClientRequest, ProtocolError> {
    let (header, rest) = take::<RequestHeader>(EXPECTED_REQUEST, &body)?;
    if let RequestKind::Status
    | RequestKind::NodeInfo
    | RequestKind::RaiseClusterVersion
    | RequestKind::Lease(_)
    | RequestKind::WatchControl(_)
    | RequestKind::Scrub(_) = header.kind
    {
        expect_end(EXPECTED_REQUEST, rest)?;
    }
    let raw = body.slice_ref(rest);
    Ok(ClientRequest {
        id: header.id,
        timeout_ms: header.timeout_ms,
        request: check_group(header.group).and_then(|()| request(header.kind, raw, limits)),
    })
}

/// The id and the time-out in milliseconds of the request whose body begins with these bytes.
#[must_use]
pub fn peek_request(start: &[u8]) -> Option<(RequestId, u32)> {
    let (header, _) = take::<RequestHeader>(EXPECTED_REQUEST, start).ok()?;
    Some((header.id, header.timeout_ms))
}

fn check_group(group: GroupId) -> Result<(), Failure> {
    if group == GROUP {
        return Ok(());
    }
    let message = format!("there is no group {group} here, only group {GROUP}");
    Err(Failure::new(ErrorCode::BadRequest, message))
}

fn request(kind: RequestKind, raw: Bytes, limits: &Limits) -> Result<Request, Failure> {
    match kind {
        RequestKind::Get { consistency } => {
            limits.check_key(&raw)?;
            Ok(Request::Get {
                key: raw,
                consistency,
            })
        }
        RequestKind::Write => command(None, raw, limits).map(Request::Write),
        RequestKind::Status => Ok(Request::Status),
        RequestKind::NodeInfo => Ok(Request::NodeInfo),
        RequestKind::RaiseClusterVersion => Ok(Request::RaiseClusterVersion),
        RequestKind::Auth => {
            limits.check_request(&raw)?;
            plain(&raw, "request about users").map(Request::Auth)
        }
        RequestKind::MemberTable => {
            limits.check_request(&raw)?;
            plain(&raw, "request about members").map(Request::MemberTable)
        }
        RequestKind::Member => plain(&raw, "membership change").map(Request::Member),
        RequestKind::WriteOnce(once) => command(Some(once), raw, limits).map(Request::Write),
        RequestKind::WriteBy(once) | RequestKind::WriteFrom(once, _) => {
            let (name, rest) = postcard::take_from_bytes(&raw)
                .map_err(|_| Failure::new(ErrorCode::BadRequest, "the author cannot be decoded"))?;
            let mut command = command(once, raw.slice_ref(rest), limits)?;
            command.set_author(Author::new(name));
            if let RequestKind::WriteFrom(_, sender) = kind {
                command.set_sender(Sender(u32::from_le_bytes(sender)));
            }
            Ok(Request::Write(command))
        }
        RequestKind::Range | RequestKind::RangeWithLifetimes | RequestKind::Usage(_) => {
            limits.check_request(&raw)?;
            let mut range: RangeRequest = plain(&raw, "range request")?;
            range.check(limits)?;
            range.with_lifetimes = matches!(kind, RequestKind::RangeWithLifetimes);
            if let RequestKind::Usage(prefix_bytes) = kind {
                range.usage_below = Some(prefix_bytes);
            }
            Ok(Request::Range(range))
        }
        RequestKind::History => {
            limits.check_request(&raw)?;
            let history: HistoryRequest = plain(&raw, "history request")?;
            history.check(limits)?;
            Ok(Request::History(Box::new(history)))
        }
        RequestKind::LeaseKeys { id, limit } => {
            limits.check_request(&raw)?;
            Ok(Request::LeaseKeys { id, from: raw, limit })
        }
        RequestKind::Lease(query) => Ok(Request::Lease(query)),
        RequestKind::Watch => {
            limits.check_request(&raw)?;
            let watch: WatchRequest = plain(&raw, "watch request")?;
            watch.check(limits)?;
            Ok(Request::Watch(watch))
        }
        RequestKind::WatchControl(control) => Ok(Request::WatchControl(control)),
        RequestKind::Scrub(command) => Ok(Request::Scrub(command)),
        RequestKind::Backup => {
            limits.check_request(&raw)?;
            plain::<BackupRequest>(&raw, "backup request").map(Request::Backup)
        }
    }
}

fn command(once: Option<Once>, raw: Bytes, limits: &Limits) -> Result<CheckedCommand, Failure> {
    match once.map(checked_once).transpose()? {
        None => CheckedCommand::outside_session(raw, limits),
        Some(once) => Ok(CheckedCommand::from_client(raw, limits)?.within(once)),
    }
}

fn checked_once(once: Once) -> Result<Once, Failure> {
    let is_within = once.session.0 != 0
        && (1..=once.sequence).contains(&once.first_unacknowledged)
        && once.sequence - once.first_unacknowledged < SESSION_WINDOW;
    if is_within {
        return Ok(once);
    }
    let message = format!(
        "{once:?} is invalid: sequence numbers start at 1 and are less than {SESSION_WINDOW} above the first \
         unacknowledged one"
    );
    Err(Failure::new(ErrorCode::BadRequest, message))
}

fn plain<T: serde::de::DeserializeOwned>(raw: &[u8], what: &str) -> Result<T, Failure> {
    match postcard::take_from_bytes(raw) {
        Ok((value, [])) => Ok(value),
        Ok(_) | Err(_) => Err(Failure::new(
            ErrorCode::BadRequest,
            format!("the {what} cannot be decoded: use a client of the same version as the server"),
        )),
    }
}

/// Appends a response as one frame.
pub fn encode_response(out: &mut BytesMut, id: RequestId, response: &Response) {
    let outcome = outcome(response);
    let encoded: Vec<u8>;
    let raw: &[u8] = match &response.outcome {
        Ok(
            Answer::Found(record)
            | Answer::Read {
                record: Some(record), ..
            },
        ) => &record.value,
        Ok(Answer::Backup(piece)) => &piece.bytes,
        Ok(Answer::Members(list)) => {
            encoded = postcard::to_allocvec(list).expect("plain data always encodes");
            &encoded
        }
        Ok(Answer::Range(RangePage {
            usage: Some(usage), ..
        })) => {
            encoded = postcard::to_allocvec(usage).expect("plain data always encodes");
            &encoded
        }
        Ok(Answer::Range(RangePage {
            remaining_ms: Some(remaining_ms),
            ..
        })) => {
            encoded = postcard::to_allocvec(remaining_ms).expect("plain data always encodes");
            &encoded
        }
        Ok(Answer::NodeInfo(info)) => {
            encoded = info.encode_tail();
            &encoded
        }
        Ok(_) | Err(_) => &[],
    };
    let header = ResponseHeader {
        group: GROUP,
        id,
        term: response.header.term,
        revision: response.header.revision,
        outcome,
    };
    write_frame(out, |out| {
        append(out, &header);
        out.extend_from_slice(raw);
    });
}

/// The bytes of a part, for [`begin_watch_response`].
#[must_use]
pub fn encode_watch_part(part: &WatchPart) -> Vec<u8> {
    postcard::to_allocvec(part).expect("plain data always encodes")
}

/// Appends a frame without its end, which is the encoded `part`. So all connections can send one copy of that.
pub fn begin_watch_response(out: &mut BytesMut, id: RequestId, header: &Header, part: &[u8]) {
    // The content of an outcome follows its variant number and ends the header, so the encoded part can be
    // appended.
    let outcome: Outcome<(), (), (), (), ()> = Outcome::Watch(());
    let header = ResponseHeader {
        group: GROUP,
        id,
        term: header.term,
        revision: header.revision,
        outcome,
    };
    begin_frame(out, |out| append(out, &header), part);
}

fn outcome(response: &Response) -> BorrowedOutcome<'_> {
    match &response.outcome {
        Err(failure) => Outcome::Failed(failure),
        Ok(Answer::Found(record)) => Outcome::Found(RecordHeader::of(record)),
        Ok(Answer::NotFound) => Outcome::NotFound,
        Ok(Answer::Put { revision }) => Outcome::Put { revision: *revision },
        Ok(Answer::Deleted { existed, revision }) => Outcome::Deleted {
            existed: *existed,
            revision: *revision,
        },
        Ok(Answer::ConditionFailed { current }) => Outcome::ConditionFailed { current: *current },
        Ok(Answer::Status(status)) => Outcome::Status(status),
        Ok(Answer::NodeInfo(info)) => Outcome::NodeInfo(info.clone()),
        Ok(Answer::Auth(answer)) => Outcome::Auth(answer.clone()),
        Ok(Answer::MemberTable(answer)) => Outcome::MemberTable(answer.clone()),
        Ok(Answer::Members(_)) => Outcome::Members,
        Ok(Answer::Read { record, basis }) => Outcome::Read {
            basis: *basis,
            record: record.as_ref().map(RecordHeader::of),
        },
        Ok(Answer::Txn(result)) => Outcome::Txn(result),
        Ok(Answer::Range(page)) if page.usage.is_some() => Outcome::Usage(page),
        Ok(Answer::Range(page)) => Outcome::Range(page),
        Ok(Answer::LeaseGranted { id, ttl_ms }) => Outcome::LeaseGranted {
            id: *id,
            ttl_ms: *ttl_ms,
        },
        Ok(Answer::LeasesRenewed(remaining)) => Outcome::LeasesRenewed(remaining.clone()),
        Ok(Answer::LeaseRevoked { deleted, revision }) => Outcome::LeaseRevoked {
            deleted: *deleted,
            revision: *revision,
        },
        Ok(Answer::Lease(lease)) => Outcome::Lease(lease.clone()),
        Ok(Answer::Leases(leases)) => Outcome::Leases(leases.clone()),
        Ok(Answer::SessionOpened { session, ttl_ms }) => Outcome::SessionOpened {
            session: *session,
            ttl_ms: *ttl_ms,
        },
        Ok(Answer::History(page)) => Outcome::History(Box::new(page.clone())),
        Ok(Answer::Diff(page)) => Outcome::Diff(Box::new(page.clone())),
        Ok(Answer::SessionDone) => Outcome::SessionDone,
        Ok(Answer::Watch(part)) => Outcome::Watch(part),
        Ok(Answer::Scrub(state)) => Outcome::Scrub(state.clone()),
        Ok(Answer::Backup(piece)) => Outcome::Backup {
            next: piece.next.clone(),
        },
    }
}

/// Decodes the body of a response. Values are slices of it.
///
/// # Errors
/// If the body is not a response of this version.
#[expect(
    clippy::needless_pass_by_value,
    reason = "a frame is not needed after its message is decoded"
)]
pub fn decode_response(
    body: Bytes,
    context: &ConnectionContext,
) -> Result<(RequestId, Response), ProtocolError> {
    let (header, rest) = take::<ResponseHeader<OwnedOutcome>>(EXPECTED_RESPONSE, &body)?;
    if header.group != GROUP {
        return Err(ProtocolError::UnknownGroup(header.group));
    }
    let response = Response {
        header: Header {
            cluster: context.cluster,
            node: context.node,
            term: header.term,
            revision: header.revision,
            epoch: context.epoch,
        },
        outcome: answer(header.outcome, &body, rest)?,
    };
    Ok((header.id, response))
}

/// Combines an outcome's header with the raw bytes that follow it in the frame.
fn answer(
    outcome: OwnedOutcome,
    frame: &Bytes,
    rest: &[u8],
) -> Result<Result<Answer, Failure>, ProtocolError> {
    let answer = match outcome {
        Outcome::Found(record) => return Ok(Ok(Answer::Found(record.with(frame.slice_ref(rest))))),
        Outcome::Failed(failure) => Err(failure),
        Outcome::NotFound => Ok(Answer::NotFound),
        Outcome::Put { revision } => Ok(Answer::Put { revision }),
        Outcome::Deleted { existed, revision } => Ok(Answer::Deleted { existed, revision }),
        Outcome::ConditionFailed { current } => Ok(Answer::ConditionFailed { current }),
        Outcome::Status(status) => Ok(Answer::Status(status)),
        Outcome::NodeInfo(info) => return Ok(Ok(Answer::NodeInfo(info.with_tail(rest)))),
        Outcome::Members => {
            let (members, rest) = take::<Vec<Member>>(EXPECTED_RESPONSE, rest)?;
            expect_end(EXPECTED_RESPONSE, rest)?;
            return Ok(Ok(Answer::Members(members)));
        }
        Outcome::Read { basis, record: None } => Ok(Answer::Read { record: None, basis }),
        Outcome::Read {
            basis,
            record: Some(record),
        } => {
            let record = Some(record.with(frame.slice_ref(rest)));
            return Ok(Ok(Answer::Read { record, basis }));
        }
        Outcome::Backup { next } => {
            let bytes = frame.slice_ref(rest);
            return Ok(Ok(Answer::Backup(BackupPiece { bytes, next })));
        }
        Outcome::Txn(result) => Ok(Answer::Txn(result)),
        Outcome::Usage(mut page) => {
            let (usage, rest) = take(EXPECTED_RESPONSE, rest)?;
            expect_end(EXPECTED_RESPONSE, rest)?;
            page.usage = Some(usage);
            return Ok(Ok(Answer::Range(page)));
        }
        Outcome::Range(mut page) if !rest.is_empty() => {
            let (remaining_ms, rest) = take(EXPECTED_RESPONSE, rest)?;
            expect_end(EXPECTED_RESPONSE, rest)?;
            page.remaining_ms = Some(remaining_ms);
            return Ok(Ok(Answer::Range(page)));
        }
        Outcome::Range(page) => Ok(Answer::Range(page)),
        Outcome::LeaseGranted { id, ttl_ms } => Ok(Answer::LeaseGranted { id, ttl_ms }),
        Outcome::LeasesRenewed(remaining) => Ok(Answer::LeasesRenewed(remaining)),
        Outcome::LeaseRevoked { deleted, revision } => Ok(Answer::LeaseRevoked { deleted, revision }),
        Outcome::Lease(lease) => Ok(Answer::Lease(lease)),
        Outcome::Leases(leases) => Ok(Answer::Leases(leases)),
        Outcome::SessionOpened { session, ttl_ms } => Ok(Answer::SessionOpened { session, ttl_ms }),
        Outcome::History(page) => Ok(Answer::History(*page)),
        Outcome::Diff(page) => Ok(Answer::Diff(*page)),
        Outcome::Auth(answer) => Ok(Answer::Auth(answer)),
        Outcome::MemberTable(answer) => Ok(Answer::MemberTable(answer)),
        Outcome::SessionDone => Ok(Answer::SessionDone),
        Outcome::Watch(part) => Ok(Answer::Watch(part)),
        Outcome::Scrub(state) => Ok(Answer::Scrub(state)),
    };
    expect_end(EXPECTED_RESPONSE, rest)?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyValue, PartKind, WatchEvent};

    #[test]
    fn a_part_that_was_encoded_once_makes_the_same_frame_as_its_answer() {
        let record = Record {
            value: Bytes::from_static(b"value"),
            create_revision: Revision(2),
            mod_revision: Revision(9),
            version: 3,
            lease: None,
        };
        let kv = KeyValue {
            key: Bytes::from_static(b"key"),
            record,
        };
        let part = WatchPart {
            kind: PartKind::Changes,
            through: Revision(9),
            events: vec![WatchEvent::Put { kv, previous: None }],
        };
        let header = Header {
            cluster: None,
            node: NodeId(1),
            term: 4,
            revision: Revision(300),
            epoch: HistoryEpoch(1),
        };
        let (mut plain, mut shared) = (BytesMut::new(), BytesMut::new());
        let encoded = encode_watch_part(&part);
        begin_watch_response(&mut shared, RequestId(70_000), &header, &encoded);
        shared.extend_from_slice(&encoded);
        let outcome = Ok(Answer::Watch(part));
        encode_response(&mut plain, RequestId(70_000), &Response { header, outcome });
        assert_eq!(plain, shared);
    }
}
