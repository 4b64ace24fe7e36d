//! Asks the known nodes for their certificates and members when an unknown certificate claims to be a node. It
//! can belong to a member that this node has not dialled yet, or that joined while this node was down.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_protocol::Address;
use raftkv_tls::{NodeUse, Subject};

use super::last_time::LastTime;
use super::{NodeContext, Tls, survey};
use crate::access::Standing;

/// Minimum interval between inquiries. With their time limit, it bounds the connections that they open.
const INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Times of the last inquiry and of the last warning.
#[derive(Debug, Default)]
pub(super) struct Inquiries {
    begun: LastTime,
    warned: LastTime,
}

/// Starts an inquiry, unless one has just begun. Logs a warning if `subject` stays unknown.
pub(crate) fn inquire(context: &Arc<NodeContext>, subject: &Subject) {
    let Some(tls) = context.tls.clone() else { return };
    if subject.node_use == NodeUse::Excluded || !context.inquiries.begun.is_due(INTERVAL) {
        return;
    }
    let (context, subject) = (context.clone(), subject.clone());
    tokio::spawn(async move {
        let first = tls.known().addresses();
        join_all(first.iter().map(|address| ask(&context, &tls, address))).await;
        let all = tls.known().addresses();
        join_all(all.difference(&first).map(|address| ask(&context, &tls, address))).await;
        if tls.standing(&subject) < Standing::Peer && context.inquiries.warned.is_due(WARNING_INTERVAL) {
            tracing::warn!(
                name = ?subject.name.unwrap_or_default(),
                "ignoring messages from a certificate of no known node; if its holder is a node, list the common \
                             names of all nodes in --tls-node-names"
            );
        }
    });
}

async fn ask(context: &NodeContext, tls: &Tls, address: &Address) {
    let mut members = context.other_members().into_iter();
    let member = members.find(|member| member.address == *address);
    let asking = survey::status_at(
        address,
        member.map(|member| member.identity),
        context.cluster(),
        Some(tls),
    );
    if let Ok(Ok((_, status))) = tokio::time::timeout(context.bounds.question_timeout(), asking).await {
        tls.known().note_reported(status.members);
    }
}
