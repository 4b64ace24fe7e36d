//! `Compact`.

use raftkv_etcd::Code;
use raftkv_etcd::messages::{CompactionRequest, Done};
use raftkv_protocol::{CheckedCommand, ClusterVersion, Command, Request, Revision};

use super::session::Session;
use super::{Result, errors, records};
use crate::metrics::RequestKind;
use crate::rights::Need;

pub(super) async fn compact(session: &Session, request: CompactionRequest) -> Result<Done> {
    let service = &session.service;
    let oldest = Revision(u64::try_from(request.revision).map_err(|_| errors::COMPACTED)?);
    let trim = session.admit(Request::Write(CheckedCommand::keep_history_from(oldest)))?;
    session.check_stops(RequestKind::Write, Need::Administrator)?;
    if oldest > service.catch_up().await?.revision {
        return Err(errors::FUTURE_REVISION);
    }
    if service.node.state().cluster_version() >= ClusterVersion::V2 {
        session.write(&Command::Compact { oldest }).await?;
    } else {
        trim_at_version_1(session, oldest, trim).await?;
    }
    // Reads of the past are local, so a follower must apply the entry before the client continues.
    Ok(Done {
        header: records::header(&service.catch_up().await?),
    })
}

/// At cluster version 1 the store cannot tell a client's compaction from a trim of the leader.
async fn trim_at_version_1(session: &Session, oldest: Revision, trim: Request) -> Result<()> {
    let service = &session.service;
    if Some(oldest) <= service.compacted_at() {
        return Err(errors::COMPACTED);
    }
    service.ask(trim).await.map_err(|status| match status.code {
        // Commit 57e2480 accepts this command only from the leader itself.
        Code::InvalidArgument => errors::own(
            Code::FailedPrecondition,
            "the leader is too old for Compact; upgrade all nodes",
        ),
        _ => status,
    })?;
    Ok(())
}
