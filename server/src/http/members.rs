//! `/v1/members`: lists and changes the members of the cluster.

use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, Request as HttpRequest};
use axum::http::Uri;
use bytes::Bytes;
use raftkv_protocol::{
    Address, Answer, Consistency, Force, Header, Member, MemberCommand, NodeName, Promotion, Request,
};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::{AddMember, TransferLeader};
use super::error::HttpError;
use super::json::{self, Parse};
use super::parameter;
use super::query::{Query, refused};

/// Correct bodies, for error messages.
const ADD_EXAMPLE: &str = r#"{"name":"node4"}"#;
const TRANSFER_EXAMPLE: &str = r#"{"to":"node2"}"#;

type Named = Result<Path<String>, PathRejection>;

/// Returns the current members. A node that was removed or is partitioned only knows earlier ones, and
/// refuses.
pub(super) async fn list(Extension(api): Shared) -> Outcome {
    api.catch_up_with_leader().await?;
    let (header, status) = api.status().await?;
    Ok(answer::members(&header, &status.members))
}

pub(super) async fn add(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (parts, body) = request.into_parts();
    let node = json::parse(&api.read_body(&parts.headers, body).await?, ADD_EXAMPLE)?;
    let body = AddMember::parse(&node, &api.limits)?;
    api.change(MemberCommand::Add {
        name: name(body.name)?,
        address: body.address.map(Address::from),
        promotion: match body.learner {
            Some(true) => Promotion::Asked,
            Some(false) | None => Promotion::CaughtUp,
        },
    })
    .await
}

pub(super) async fn promote(Extension(api): Shared, named: Named, uri: Uri) -> Outcome {
    let (name, force) = (path_name(named)?, force(&uri)?);
    api.change(MemberCommand::Promote { name, force }).await
}

pub(super) async fn remove(Extension(api): Shared, named: Named, uri: Uri) -> Outcome {
    let (name, force) = (path_name(named)?, force(&uri)?);
    api.change(MemberCommand::Remove { name, force }).await
}

pub(super) async fn replace(Extension(api): Shared, named: Named, uri: Uri) -> Outcome {
    let (name, force) = (path_name(named)?, force(&uri)?);
    api.change(MemberCommand::Replace { name, force }).await
}

pub(super) async fn transfer_leader(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (parts, body) = request.into_parts();
    let body = api.read_body(&parts.headers, body).await?;
    let to = match &body[..] {
        [] => None,
        body => {
            let node = json::parse(body, TRANSFER_EXAMPLE)?;
            let body = TransferLeader::parse(&node, &api.limits)?;
            body.to.map(name).transpose()?
        }
    };
    api.change(MemberCommand::TransferLeader { to }).await
}

impl Api {
    /// Waits until this node has applied everything committed before the request, including changes of the
    /// membership.
    async fn catch_up_with_leader(&self) -> Result<(), HttpError> {
        let read = Request::Get {
            key: Bytes::from_static(b"members"),
            consistency: Consistency::Linearizable,
        };
        // This read needs no permission, because nothing of the key is returned.
        let response = self.node_handle.call(read, self.request_timeout).await?;
        match response.outcome {
            Ok(_) => Ok(()),
            Err(failure) => Err(HttpError::from(failure).given_by(response.header)),
        }
    }

    async fn change(&self, command: MemberCommand) -> Outcome {
        let (header, members) = self.members_after(command).await?;
        Ok(answer::members(&header, &members))
    }

    async fn members_after(&self, command: MemberCommand) -> Result<(Header, Vec<Member>), HttpError> {
        match self.ask(Request::Member(command)).await? {
            (header, Answer::Members(members)) => Ok((header, members)),
            (_, other) => Err(unexpected(&other)),
        }
    }
}

fn name(text: &str) -> Result<NodeName, HttpError> {
    match text.is_empty() {
        true => Err(HttpError::bad_request("the name of the node is empty")),
        false => Ok(NodeName::from(text)),
    }
}

fn path_name(named: Named) -> Result<NodeName, HttpError> {
    match named {
        Ok(Path(text)) => name(&text),
        Err(error) => Err(HttpError::bad_request(format!(
            "invalid name in the path: {error}"
        ))),
    }
}

/// Reads `?force=true`, the only parameter of the query.
fn force(uri: &Uri) -> Result<Force, HttpError> {
    let query = Query::parse(uri.query(), &[&parameter::FORCE])?;
    match query.get(&parameter::FORCE) {
        None | Some(b"false") => Ok(Force::No),
        Some(b"true") => Ok(Force::Yes),
        Some(_) => Err(refused(&parameter::FORCE, "must be true or false")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn force_is_said_in_full() {
        let force = |uri: &str| force(&uri.parse().expect(uri)).ok();
        assert_eq!(force("/v1/members/n4"), Some(Force::No));
        assert_eq!(force("/v1/members/n4?force=true"), Some(Force::Yes));
        assert_eq!(force("/v1/members/n4?force"), None);
        assert_eq!(force("/v1/members/n4?forced=true"), None);
    }
}
