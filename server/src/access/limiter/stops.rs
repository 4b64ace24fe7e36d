//! Limits with the rate 0. They also refuse requests that no rate counts, and end open streams.

use raftkv_node::rights::{Needs, Rights};
use raftkv_protocol::{KeySpan, LeaseId, LimitScope, Owner, Part, RateLimit, Request, decode_command};
use raftkv_store::client::Client;

use super::super::Users;

/// Returns whether a limit has room for no call.
pub(in crate::access) fn is_stop(limit: &RateLimit) -> bool {
    limit.calls_per_second == Some(0) || limit.bytes_per_second == Some(0)
}

/// Returns whether a limit is for the user or the address of the client.
pub(super) fn names(limit: &RateLimit, client: &Client) -> bool {
    match &limit.scope {
        LimitScope::User(name) => client.user.as_deref() == Some(name.as_str()),
        LimitScope::Address(network) => client.address.is_some_and(|address| network.contains(address)),
        _ => false,
    }
}

/// Returns whether a stream depends on something that the limit covers. Renewals need only a name, so none covers them.
pub(super) fn covers(limit: &RateLimit, client: &Client, needs: &Needs) -> bool {
    let suffice = |keys: Vec<KeySpan>| needs.are_met(&Rights::listed(false, keys.clone(), keys));
    match &limit.scope {
        LimitScope::Prefix(prefix) => suffice(vec![KeySpan::all()]) && !suffice(keys_without(prefix)),
        _ => names(limit, client) && !suffice(Vec::new()),
    }
}

fn keys_without(prefix: &[u8]) -> Vec<KeySpan> {
    let KeySpan { from, to } = KeySpan::prefix(prefix);
    let before = KeySpan {
        to: Some(from),
        ..KeySpan::all()
    };
    let after = to.map(|from| KeySpan { from, to: None });
    let spans = std::iter::once(before).chain(after);
    spans.filter(|span| !span.is_empty()).collect()
}

/// Returns whether a request that no rate counts reads or changes data, beyond the client's own leases.
pub(super) fn touches_data(request: &Request, client: &Client, users: &Users) -> bool {
    match request {
        Request::Backup(_) => true,
        Request::Write(command) => changes_data(command.encoded(), client, users),
        _ => false,
    }
}

fn changes_data(command: &[u8], client: &Client, users: &Users) -> bool {
    let Ok(command) = decode_command(command) else {
        return false;
    };
    let mut changes = false;
    command.walk(|part| {
        changes |= match part {
            Part::AnyData => true,
            Part::Leases(ids) => has_foreign_lease(ids, client, users),
            // The rates count these.
            Part::Key(_) | Part::Txn | Part::Compare(_) | Part::Op(_) | Part::NewLease(_) => false,
            Part::NewSession | Part::Session(_) | Part::Administration => false,
        };
    });
    changes
}

/// Returns whether one of the leases is charged to another client.
fn has_foreign_lease(ids: &[LeaseId], client: &Client, users: &Users) -> bool {
    let (callers, applied) = (users.lease_callers(), users.applied());
    let own = client.user.as_deref().map(Owner::of);
    // An id that a client has chosen can have the mark of nobody.
    let marked = |id| Owner::of_lease(id).filter(|owner| applied.state().name_of(*owner).is_some());
    let mut holders = ids
        .iter()
        .filter_map(|id| callers.of(*id).or_else(|| marked(*id)));
    holders.any(|holder| Some(holder) != own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_node::rights::Need;

    #[test]
    fn a_limit_covers_the_streams_of_its_client_or_of_its_keys() {
        let client = Client::new(Some("app".into()), None);
        let needs = [
            Need::Read(KeySpan::prefix(b"a/")),
            Need::Write(KeySpan::one(b"b/1")),
            Need::Read(KeySpan::prefix(b"c/")),
            Need::Read(KeySpan::all()),
            Need::Administrator,
            Need::Backup,
            Need::Listed,
        ];
        for (scope, covered) in [
            (LimitScope::User("app".into()), "xxxxxx-"),
            (LimitScope::User("other".into()), "-------"),
            (LimitScope::Prefix("b/".into()), "-x-x---"),
            (LimitScope::Prefix("a/1".into()), "x--x---"),
            (LimitScope::Prefix("".into()), "xxxx---"),
        ] {
            let limit = RateLimit::new(scope);
            let found = needs.clone().map(|need| covers(&limit, &client, &need.into()));
            let found = String::from_iter(found.map(|covers| if covers { 'x' } else { '-' }));
            assert_eq!(found, covered, "{}", limit.scope);
        }
    }
}
