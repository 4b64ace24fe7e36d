//! Causes that code must tell apart although they have no [`ErrorCode`] of their own.
//!
//! A released [`Failure`] or status has no field for such a cause, so its message carries it, mostly at the beginning.
//! Only this file looks into messages; a new cause is a new variant here. Nodes and clients of other releases read them too, so
//! `tests/wire/reasons.rs` pins them.

use crate::{ClusterVersion, ErrorCode, Failure, RateLimit, Revision, SizeLimit};

/// The cause of a failure, or of a remark in a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The state of the node is damaged. The message names no file, because clients without a login receive it too.
    Damaged,
    /// A right that the guard of a request stands for was taken away. Every node would refuse that guard.
    OutdatedRights,
    /// A transaction writes a key twice.
    WrittenTwice,
    /// A rate limit has refused the call.
    RateLimit,
    /// The node has its maximum number of watches. Unlike other overloads, this one does not pass by itself.
    WatchLimit,
    /// The call needs a higher cluster version.
    VersionTooLow,
    /// A remark in a status: committed entries wait long to be applied.
    Backlog,
    /// A valid snapshot does not fit on the disk of its receiver.
    NoFreeSpace,
    /// The node is fenced: it keeps its files, and neither votes nor serves until an operator acts.
    Fenced,
    /// The node is suspended, because another one runs on the same data. It has the name and the role of that member.
    CopiedDirectory,
    /// A token from a file was refused. The client library adds this remark, because a new token may arrive there.
    TokenFromFile,
    /// The stored cause of a damage is `EIO`.
    ReadError,
    /// An earlier attempt of the request has run, but the store has not kept its result. No retry changes that.
    /// The request need not have written anything: it can be a transaction whose conditions did not hold.
    ResultNotKept,
    /// A leader had taken this write, and has lost it together with its leadership.
    LostByLeader,
    /// The write would make a prefix larger than its size limit. The disks have space.
    SizeLimit,
}

impl Reason {
    /// The message. If it has variable parts, this is the fixed part by which it is recognised.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Reason::Damaged => {
                "the data of this node is damaged, so it serves no requests until it is repaired; use another node"
            }
            Reason::OutdatedRights => {
                "the rights of this client changed while the request was under way; it had no effect, retry"
            }
            Reason::WrittenTwice => {
                "a transaction can write each key at most once; this one writes a key twice, or puts a key of a range \
                 that it deletes: nothing was changed"
            }
            Reason::RateLimit => "the rate limit of",
            Reason::WatchLimit => "this node has reached its limit of",
            Reason::VersionTooLow => "this call needs cluster version",
            Reason::Backlog => "it has a backlog",
            Reason::NoFreeSpace => "it does not fit on the disk",
            Reason::Fenced => "this node is fenced",
            Reason::CopiedDirectory => "one data directory is a copy of the other",
            Reason::TokenFromFile => "; the token file is read again for each new connection",
            Reason::ReadError => "(os error 5)",
            Reason::ResultNotKept => "its result was too large to keep",
            Reason::LostByLeader => "leadership changed and",
            Reason::SizeLimit => "the size limit of prefix",
        }
    }

    /// Returns whether a text outside of a [`Failure`] states this reason.
    #[must_use]
    pub fn is_stated_by(self, text: &str) -> bool {
        match self {
            Reason::CopiedDirectory | Reason::ReadError => text.contains(self.text()),
            Reason::TokenFromFile | Reason::ResultNotKept => text.ends_with(self.text()),
            _ => text.starts_with(self.text()),
        }
    }

    /// Returns whether the stored cause of a damage names this file.
    #[must_use]
    pub fn names_file(cause: &str, file: &str) -> bool {
        cause.contains(&format!("{file} "))
    }

    /// The reason of a failure, which can come from any release; `None`: only its code matters.
    #[must_use]
    pub fn of(failure: &Failure) -> Option<Reason> {
        let possible: &[Reason] = match failure.code {
            ErrorCode::NotServing => &[Reason::OutdatedRights],
            ErrorCode::BadRequest => &[Reason::WrittenTwice],
            ErrorCode::Overloaded => &[Reason::RateLimit, Reason::WatchLimit],
            ErrorCode::PermissionDenied => &[Reason::TokenFromFile],
            ErrorCode::OutcomeUnknown => &[Reason::ResultNotKept],
            ErrorCode::NoLeader => &[Reason::LostByLeader],
            ErrorCode::NoSpace => &[Reason::SizeLimit],
            _ => &[],
        };
        // The code of these depends on the request.
        let mut reasons = possible.iter().chain(&[Reason::Damaged, Reason::VersionTooLow]);
        reasons
            .find(|reason| reason.is_stated_by(&failure.message))
            .copied()
    }

    /// The failure for [`Reason::OutdatedRights`].
    #[must_use]
    pub fn outdated_rights() -> Failure {
        Failure::new(ErrorCode::NotServing, Reason::OutdatedRights.text())
    }

    /// The failure for [`Reason::WrittenTwice`].
    #[must_use]
    pub fn written_twice() -> Failure {
        Failure::new(ErrorCode::BadRequest, Reason::WrittenTwice.text())
    }

    /// The failure for [`Reason::RateLimit`].
    #[must_use]
    pub fn rate_limit(limit: &RateLimit) -> Failure {
        let (start, scope, rates) = (Reason::RateLimit.text(), &limit.scope, limit.rates());
        let message =
            format!("{start} {scope} is reached: {rates} at each node; the request was not processed");
        Failure::new(ErrorCode::Overloaded, message)
    }

    /// The failure for [`Reason::SizeLimit`]. It names no size, because the writer may have no right to read the prefix.
    #[must_use]
    pub fn size_limit(limit: &SizeLimit) -> Failure {
        let (start, prefix, max) = (
            Reason::SizeLimit.text(),
            limit.prefix.escape_ascii(),
            limit.max_bytes,
        );
        let message = format!(
            "{start} \"{prefix}\" is {max} bytes, and this write does not fit, so nothing was changed. \
             Delete keys there, or have an administrator raise the limit"
        );
        Failure::new(ErrorCode::NoSpace, message)
    }

    /// The failure for [`Reason::WatchLimit`].
    #[must_use]
    pub fn watch_limit(max: usize) -> Failure {
        let message = format!(
            "{} {max} watches, and no client has more of them than this one; cancel some, or use another node",
            Reason::WatchLimit.text()
        );
        Failure::new(ErrorCode::Overloaded, message)
    }

    /// The failure for [`Reason::ResultNotKept`].
    #[must_use]
    pub fn result_not_kept(revision: Revision) -> Failure {
        let end = Reason::ResultNotKept.text();
        let message = format!(
            "the request has run once, with the store at revision {revision} afterwards; read the keys to learn what \
             it did and, for a transaction, which branch ran; {end}"
        );
        Failure::new(ErrorCode::OutcomeUnknown, message)
    }

    /// The message for [`Reason::LostByLeader`].
    #[must_use]
    pub fn lost_by_leader(how: &str) -> String {
        format!(
            "{} {how}: it was not applied and never will be",
            Reason::LostByLeader.text()
        )
    }

    /// The message for [`Reason::VersionTooLow`].
    #[must_use]
    pub fn version_too_low(needed: ClusterVersion, present: ClusterVersion) -> String {
        format!(
            "{} {needed}, and the cluster has version {present}; nothing was changed. Upgrade all nodes, then run: \
             kvctl cluster-version raise",
            Reason::VersionTooLow.text()
        )
    }

    /// The remark for [`Reason::Backlog`].
    #[must_use]
    pub fn backlog(seconds: u64) -> String {
        let start = Reason::Backlog.text();
        format!("{start}: committed entries have waited {seconds} s to be applied")
    }
}
