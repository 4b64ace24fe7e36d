//! The wire protocol of raftkv: frames, message types, versions and limits. Performs no I/O.
//!
//! # A connection
//! Clients and nodes connect to the same port and use the same frames. The first frame identifies the
//! speaker.
//! ```text
//!   dialler                                             listener
//!     | -- [Hello: versions, features, speaker, cluster] --> |   negotiate()
//!     | <-- [Welcome: version, features, node, epoch, ...] - |   or [Rejection], then closed
//!     |                                                      |
//!     |   Client, Forwarder: many requests in flight,        |
//!     |   responses in any order, matched by request id      |
//!     | -- [request 1] [request 2] [request 3] ------------> |
//!     | <-- [response 2] [response 1] ---------------------- |
//!     |                                                      |
//!     |   Peer: messages in one direction only; the other    |
//!     |   node sends its own on a connection that it dialled |
//!     | -- [message] [message] ----------------------------> |
//! ```
//!
//! # A frame
//! ```text
//! +--------+--------+--------------------------------------------------+
//! | length | crc32c |                      body                        |
//! | u32 LE | u32 LE | header in postcard          | raw bytes          |
//! +--------+--------+-----------------------------+--------------------+
//!                     group, request id, kind,      key, value, command,
//!                     lengths ...                   payloads of entries
//! ```
//! Decoders return raw bytes as slices of the frame, without copying. A slice keeps the whole read buffer
//! alive, so copy data that must outlive the current batch.
//!
//! # Out of scope
//! Timeouts, reconnects and retries are implemented by the client and the server. Frames are neither
//! encrypted nor authenticated: the checksum detects damage, not manipulation. For TLS see the crate
//! `raftkv-tls`.

#![forbid(unsafe_code)]

pub mod archive;
mod auth;
mod author;
mod backup;
pub mod backup_file;
pub mod block;
mod cluster_version;
mod command;
mod convention;
mod effort;
mod error;
mod error_code;
mod foreign;
mod frame;
mod handshake;
mod history;
mod history_cut;
mod holdings;
mod kv;
mod lease_pages;
mod limits;
mod member_table;
mod membership;
mod negotiate;
mod node_message;
mod node_report;
mod owner;
mod peer;
mod pieces;
mod placement;
mod query;
mod range;
mod reason;
mod rejoin;
mod repair;
mod replay;
mod request;
mod scrub;
mod shell;
mod spans;
mod time_text;
mod top;
mod txn;
mod types;
mod undo;
mod usage;
mod used_leases;
mod watch;
mod wire;

pub use auth::guard::with_guard;
pub use auth::{
    AdminCommand, AuthAnswer, AuthError, AuthImport, AuthRequest, AuthStatus, Guard, Identity, ImportedUser,
    LOGIN_TOKEN_PREFIX, LimitScope, LoginMethod, MAX_AUTH_NAME_BYTES, MAX_LIMITED_PREFIX_BYTES,
    MAX_PASSWORD_BYTES, MAX_RATE_LIMITS, MAX_SIZE_LIMITS, Network, NetworkError, Password, PasswordHash,
    Permission, PermissionKind, PrefixSize, ROOT, RateLimit, Role, RuleSource, Secret, SigningKey, SizeLimit,
    StoredToken, TokenInfo, UserInfo, split_guard,
};
pub use author::Author;
pub use backup::{BackupPiece, BackupRequest};
pub use cluster_version::{AdmittedSizes, ClusterVersion, NodeDetails, NodeInfo, VersionMessage};
pub use command::key_terms::{KeyTerms, MAX_KEY_SECONDS};
pub use command::walk::{Part, decode_inner};
pub use command::{
    CheckedCommand, Command, CommandError, Condition, MAX_IDEMPOTENCY_KEY_BYTES, MAX_TTL_MS, decode_command,
};
pub use convention::{DEFAULT_PORT, complete_address, port_of_name};
pub use effort::{BACKLOG, Effort, Lane, Sender};
pub use error::{EntriesError, ProtocolError};
pub use error_code::{ErrorCode, Retry};
pub use foreign::Foreign;
pub use frame::SkippedBody;
pub use frame::{
    FRAME_HEADER_BYTES, FrameDecoder, FrameError, HANDSHAKE_BYTES, RESERVE_STEP_BYTES, write_frame,
};
pub use handshake::{
    BASE_FEATURES, EXPIRING_LOGINS, HISTORY_CUTS, HandshakeReply, Hello, KNOWN_FEATURES, MAGIC, NEEDS_USERS,
    PROTOCOL_VERSIONS, REQUIRED_FEATURES, Rejection, RejectionCode, SIZE_LIMITS, Speaker, Welcome,
};
pub use history::{
    Change, DiffPage, Difference, HistoryCursor, HistoryPage, HistoryRequest, HistorySubject,
    MAX_PAGE_CHANGES,
};
pub use history_cut::{HistoryCut, HistoryLimit};
pub use holdings::{Forgetting, Holding, Holdings, HoldingsQuestion, Occupied};
pub use kv::{KeySpan, KeyValue, LeaseId, Once, SESSION_WINDOW, SessionId, key_after, prefix_end};
pub use lease_pages::{ArchivedLease, LEASES_PER_PAGE, LeasePage, OwnedPage};
pub use limits::{Limits, MAX_ANSWER_BYTES, MAX_VALUE_BYTES};
pub use member_table::{
    ListedMember, MAX_RESERVATIONS, MAX_URL_BYTES, MAX_URLS, MemberId, MemberList, MemberTableAnswer,
    MemberTableChange, MemberTableError, MemberTableRequest, Reservation, UrlReport, Urls, address_in_url,
    are_peer_urls, urls_contain,
};
pub use membership::{
    Admission, Announcement, Force, FreeSpaceReport, JoinRequest, JoinRequestPath, MemberCommand,
    MembershipMessage, MembershipStatus, MembershipStatusReply, Promotion,
};
pub use negotiate::{Availability, Listener, Proof, negotiate};
pub use node_message::{NodeMessage, Promises, Restore};
pub use node_report::{Account, Decisions, FenceCause, NodeReport, Occasion, Residence, VotingState};
pub use owner::Owner;
pub use peer::{
    Bootstrap, Introduction, KnownCluster, PeerMessage, RaftBody, RaftMessage, SnapshotProgress, WireEntry,
    WireEntryId,
};
pub use pieces::{Flush, FoundRows, Pieces, WantedRows};
pub use placement::{Placement, Sites};
pub use query::{Query, SortBy};
pub use range::{At, Cursor, MAX_PAGE_BYTES, MAX_PAGE_KEYS, Order, RangePage, RangeRequest};
pub use reason::Reason;
pub use rejoin::{RejoinMessage, RejoinVerdict};
pub use repair::{Repair, RepairKind, RepairStep};
pub use replay::{Hold, MAX_REPLAYED_REVISION, Replay, ReplayedChange, ReplayedRecord};
pub use request::{
    Answer, Consistency, Failure, Header, LeaderHint, LeaseQuery, LeaseState, MAX_PAGE_LEASES, Member,
    ReadBasis, Record, Request, Response, RoleName, Status, WatchControl,
};
pub use scrub::{CheckedFiles, DifferingMember, ScrubCommand, ScrubPass, ScrubState};
pub use shell::{is_control, shell_operand, shell_word};
pub use spans::Spans;
pub use spans::{common_spans, whole_prefixes};
pub use time_text::{DurationError, format_duration, format_utc, parse_duration};
pub use top::{Consumer, Grouping, Load, MAX_TOP_DEPTH, MAX_TOP_ROWS, TOP_SAMPLE, Top};
pub use txn::{
    Branch, Compare, Dialect, Keys, Lifetime, MAX_TXN_ANSWER_BYTES, MAX_TXN_DEPTH, MAX_TXN_KEYS,
    MAX_TXN_KEYS_PASSED, MAX_TXN_OPS, MAX_TXN_RANGE_BYTES, Op, OpResult, Previous, Relation, Shape, Test,
    Txn, TxnResult, unwrap_omitted, without_records,
};
pub use types::{Address, ClusterId, GroupId, HistoryEpoch, NodeId, NodeName, RequestId, Revision};
pub use undo::{
    Exchange, LastChange, UndoBatch, UndoCapacity, UndoEffect, UndoOptions, UndoPlan, UndoReader, UndoStep,
    UndoSubject, undo_permission_check, written_revision,
};
pub use undo::{Revisions, UndoAction};
pub use usage::{Usage, UsageEntry, UsageRanking};
pub use watch::{EventFilter, PartKind, WatchEvent, WatchPart, WatchRequest, WatchStart, WhenSlow};
pub use wire::{
    ClientRequest, ConnectionContext, decode_handshake_reply, decode_hello, decode_peer, decode_request,
    decode_response, encode_handshake_reply, encode_hello, encode_hello_line, encode_peer, encode_request,
    encode_response,
};
pub use wire::{begin_watch_response, encode_watch_part, peek_request};

/// Name of the role that permits backups and archiving. It is stored like any other role.
pub const BACKUP_ROLE: &str = "raftkv:backup";
