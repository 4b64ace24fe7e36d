//! `Compact`.

use raftkv_etcd::messages::{CompactionRequest, Done};
use raftkv_node::rights::Need;
use raftkv_protocol::{CheckedCommand, Command, Request, Revision};

use super::session::Session;
use super::{Result, errors, records};
use crate::metrics::RequestKind;

pub(super) async fn compact(session: &Session, request: CompactionRequest) -> Result<Done> {
    let service = &session.service;
    let oldest = Revision(u64::try_from(request.revision).map_err(|_| errors::COMPACTED)?);
    session.admit(Request::Write(CheckedCommand::keep_history_from(oldest)))?;
    session.check_stops(RequestKind::Write, Need::Administrator)?;
    if oldest > service.catch_up().await?.revision {
        return Err(errors::FUTURE_REVISION);
    }
    session.write(&Command::Compact { oldest }).await?;
    // Reads of the past are local, so a follower must apply the entry before the client continues.
    Ok(Done {
        header: records::header(&service.catch_up().await?),
    })
}
