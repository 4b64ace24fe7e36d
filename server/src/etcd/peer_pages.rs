//! The pages of etcd's peer port that people and scripts read. They need no leader.

use axum::http::StatusCode;
use raftkv_etcd::messages::Member;
use raftkv_protocol::{Answer, ClusterId, MemberTableRequest, Request};
use raftkv_replica::Patience;
use serde::Serialize;

use super::{members, pages};
use crate::runtime::NodeHandle;
use crate::transport::NodeContext;

/// An answer of the peer port.
pub(crate) struct PeerPage {
    pub(crate) status: StatusCode,
    /// The value of `X-Etcd-Cluster-Id`.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) json: String,
}

/// A member in `/members`, whose JSON differs from that of the gateway.
#[derive(Serialize)]
struct Listed<'a> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[_]>::is_empty")]
    client_urls: &'a [String],
}

impl<'a> From<&'a Member> for Listed<'a> {
    fn from(member: &'a Member) -> Listed<'a> {
        Listed {
            id: member.id,
            peer_urls: &member.peer_urls,
            is_learner: member.is_learner,
            name: &member.name,
            client_urls: &member.client_urls,
        }
    }
}

/// Answers a `GET` of this path; `None`: there is no such page.
pub(crate) async fn peer_page(path: &str, node: &NodeHandle, context: &NodeContext) -> Option<PeerPage> {
    match path {
        "/version" => Some(PeerPage {
            status: StatusCode::OK,
            cluster: None,
            json: pages::versions(),
        }),
        "/members" => Some(member_list(node, context).await.unwrap_or_else(no_members)),
        _ => None,
    }
}

async fn member_list(node: &NodeHandle, context: &NodeContext) -> Option<PeerPage> {
    let (node, request) = (
        node.clone().with_patience(Patience::Deadline),
        Request::MemberTable(MemberTableRequest::List.into()),
    );
    let response = node.call(request, context.bounds.request_timeout).await.ok()?;
    let Ok(Answer::MemberTable(list)) = response.outcome else {
        return None;
    };
    let scheme = if context.tls.is_some() { "https" } else { "http" };
    let mut members = members::all(&(*list).ok()?, scheme);
    members.sort_by_key(|member| member.id);
    Some(PeerPage {
        status: StatusCode::OK,
        cluster: response.header.cluster,
        json: serde_json::to_string(&Vec::from_iter(members.iter().map(Listed::from)))
            .expect("plain data always encodes"),
    })
}

fn no_members() -> PeerPage {
    PeerPage {
        status: StatusCode::SERVICE_UNAVAILABLE,
        cluster: None,
        json: r#"{"error":"this node does not know its members now; see its log"}"#.to_owned(),
    }
}
