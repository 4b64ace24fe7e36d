//! `DeleteRange`: one transaction.

use raftkv_etcd::messages::{DeleteRangeRequest, DeleteRangeResponse, RequestOp};

use super::session::Session;
use super::txn::{check, write_one};
use super::{Result, errors};

pub(super) async fn delete_range(
    session: &Session,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse> {
    check::key(&request.key)?;
    let op = RequestOp {
        request_delete_range: Some(request),
        ..RequestOp::default()
    };
    let (header, response) = write_one(session, op).await?;
    let deleted = response.response_delete_range.ok_or_else(errors::defect)?;
    Ok(DeleteRangeResponse { header, ..deleted })
}
