//! Asks the other members for their settings about logins, which they state as feature bits of the handshake.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_protocol::{EXPIRING_LOGINS, Hello, KNOWN_FEATURES, Member, NEEDS_USERS, NodeName};
use tokio::time::{sleep, timeout};

use super::{NodeContext, survey};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(2);

/// Suspends the expiry of logins while a member without it answers, because clients use one token at all nodes. A
/// member that does not answer has no clients either.
pub(crate) async fn survey_login_expiry(context: Arc<NodeContext>) {
    let expiry = &context.users.login_expiry;
    while expiry.is_set() {
        let others = context.other_members();
        let ask = |member| {
            timeout(
                context.bounds.dial_timeout(),
                has_feature(&context, member, EXPIRING_LOGINS),
            )
        };
        let answers = join_all(others.iter().map(ask)).await;
        let without = answers.iter().position(|answer| *answer == Ok(Some(false)));
        match (expiry.suspend(without.is_some()), without) {
            (true, Some(place)) => tracing::warn!(
                member = %others[place].name,
                "new logins do not expire, because this member has no setting for it: give all nodes the same settings"
            ),
            (true, None) => tracing::info!("logins expire: all members that answer have a setting for it"),
            (false, _) => {}
        }
        sleep(INTERVAL).await;
    }
}

/// Returns the members that would be open to strangers without users, among this node and those that answer.
pub(crate) async fn members_that_need_users(context: &NodeContext) -> Vec<NodeName> {
    let needs_users = async |member: Member| {
        let is_needed = if member.identity == context.identity {
            context.users.are_required()
        } else {
            let asked = has_feature(context, &member, NEEDS_USERS);
            timeout(context.bounds.survey_timeout(), asked).await == Ok(Some(true))
        };
        is_needed.then_some(member.name)
    };
    let answers = join_all(context.members().into_iter().map(needs_users)).await;
    answers.into_iter().flatten().collect()
}

/// `None`: the member does not answer.
async fn has_feature(context: &NodeContext, member: &Member, feature: u64) -> Option<bool> {
    let tls = context.tls.as_deref();
    let hello = Hello {
        features: KNOWN_FEATURES | feature,
        ..Hello::new(survey::visitor(tls), context.cluster(), None)
    };
    let call = survey::call(&member.address, Some(member.identity), tls, &hello);
    let welcome = call.await.ok()?.welcome;
    (welcome.node == member.identity).then_some(welcome.features & feature != 0)
}
