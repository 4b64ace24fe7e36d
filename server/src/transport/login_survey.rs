//! Asks the other members whether they let the tokens of logins expire. Clients use one token at all nodes, so it
//! can expire only if all of them do.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_protocol::{EXPIRING_LOGINS, Hello, Member};
use tokio::time::{sleep, timeout};

use super::{NodeContext, survey};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(2);

/// Suspends the expiry while a member without it answers. A member that does not answer has no clients either.
pub(crate) async fn survey_login_expiry(context: Arc<NodeContext>) {
    let expiry = &context.users.login_expiry;
    while expiry.is_set() {
        let others = context.other_members();
        let ask = |member| {
            timeout(
                context.bounds.dial_timeout(),
                lets_logins_expire(&context, member),
            )
        };
        let answers = join_all(others.iter().map(ask)).await;
        let without = answers.iter().position(|answer| *answer == Ok(Some(false)));
        match (expiry.suspend(without.is_some()), without) {
            (true, Some(place)) => tracing::warn!(
                member = %others[place].name,
                "new logins do not expire, because this member has no setting for it: give all nodes the same version \
                 and the same settings"
            ),
            (true, None) => tracing::info!("logins expire: all members that answer have a setting for it"),
            (false, _) => {}
        }
        sleep(INTERVAL).await;
    }
}

/// `None`: the member does not answer.
async fn lets_logins_expire(context: &NodeContext, member: &Member) -> Option<bool> {
    let tls = context.tls.as_deref();
    let hello = Hello {
        features: EXPIRING_LOGINS,
        ..Hello::new(survey::visitor(tls), context.cluster(), None)
    };
    let call = survey::call(&member.address, Some(member.identity), tls, &hello);
    let welcome = call.await.ok()?.welcome;
    (welcome.node == member.identity).then_some(welcome.features & EXPIRING_LOGINS != 0)
}
