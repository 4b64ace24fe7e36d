//! Asks the other members for the load of their clients.

use std::io;

use futures_util::future::join_all;
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, Grouping, Hello, Member, Request, Speaker, TOP_SAMPLE, Top,
};

use super::{NodeContext, survey};

/// Returns a sample for each other member. That of a member without an answer only has the reason.
pub(crate) async fn top_of_others(context: &NodeContext, grouping: Grouping) -> Vec<Top> {
    let limit = TOP_SAMPLE + context.bounds.node_silence;
    let sample = async |member: Member| {
        let reason = match tokio::time::timeout(limit, ask(context, &member, grouping)).await {
            Ok(Ok(top)) => return top,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {limit:?}"),
        };
        let mut top = Top::default();
        top.missing.push((member.name, reason));
        top
    };
    join_all(context.other_members().into_iter().map(sample)).await
}

async fn ask(context: &NodeContext, member: &Member, grouping: Grouping) -> io::Result<Top> {
    let hello = Hello::new(Speaker::Forwarder, context.cluster(), Some(context.identity));
    let call = survey::call(
        &member.address,
        Some(member.identity),
        context.tls.as_deref(),
        &hello,
    )
    .await?;
    if call.welcome.node != member.identity {
        return Err(io::Error::other(
            "a node with another data directory has its address",
        ));
    }
    let request = Request::Auth(Box::new(AuthRequest::Top(grouping)));
    if let Answer::Auth(answer) = call.ask(&request).await?
        && let AuthAnswer::Top(top) = *answer
    {
        return Ok(*top);
    }
    Err(io::Error::other("the answer is not a sample"))
}
