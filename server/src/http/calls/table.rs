//! The calls. Those of the same path must be next to each other.

use axum::routing::{delete, get, post, put};

use super::super::documents::{self as doc, Kind};
use super::super::{
    authentication, backup, cluster, handlers, history, idempotency, kv, leases, limits, list, login,
    members, parameter, scrub, size_limits, top, txn, users, watch,
};
use super::{Call, Content, Method, RequestHeader};

static IDEMPOTENCY_KEY: RequestHeader = RequestHeader {
    name: idempotency::IDEMPOTENCY_KEY,
    about: "A unique name for this write, 1 to 255 bytes. For 24 hours, a repeated request with the same name is not applied again and gets the first answer. The cluster keeps 10 million names.",
};
static IDEMPOTENCY_TTL: RequestHeader = RequestHeader {
    name: idempotency::IDEMPOTENCY_TTL,
    about: "Seconds for which the Idempotency-Key is kept, 1 to 86400. Default: 86400.",
};
static IF_MATCH: RequestHeader = RequestHeader {
    name: "if-match",
    about: "Condition: the key has this ETag. *: it exists.",
};
pub(super) static IF_NONE_MATCH: RequestHeader = RequestHeader {
    name: "if-none-match",
    about: "Reads: the answer is 304 if the key has one of these ETags. Writes: only *, the condition that the key does not exist.",
};
static ACCEPT: RequestHeader = RequestHeader {
    name: "accept",
    about: "application/x-ndjson: one record per line.",
};
static LAST_EVENT_ID: RequestHeader = RequestHeader {
    name: "last-event-id",
    about: "Continue after the event with this id (history epoch and revision, like 4716528137460213.42). The answer is compacted if the history has changed.",
};

/// A call with default values for the other fields.
const fn call(
    (group, name): (&'static str, &'static str),
    method: Method,
    path: &'static str,
    about: &'static str,
) -> Call {
    Call {
        group,
        name,
        method,
        path,
        about,
        parameters: &[],
        headers: &[],
        takes: Content::Nothing,
        answers: Content::Nothing,
        handler: || get(handlers::healthy),
    }
}

pub(super) static CALLS: &[Call] = &[
    Call {
        parameters: &handlers::GET,
        answers: Content::Json(doc::Found::schema),
        handler: || get(handlers::get_key),
        ..call(("keys", "get_key"), Method::Get, "/get", "Reads a key.")
    },
    Call {
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        takes: Content::Json(doc::Set::schema),
        answers: Content::Json(doc::Written::schema),
        handler: || post(handlers::set_key),
        ..call(("keys", "set_key"), Method::Post, "/set", "Sets a key.")
    },
    Call {
        parameters: &handlers::DELETE,
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        answers: Content::Json(doc::Deleted::schema),
        handler: || delete(handlers::delete_key),
        ..call(
            ("keys", "delete_key"),
            Method::Delete,
            "/delete",
            "Deletes a key.",
        )
    },
    Call {
        answers: Content::Json(doc::Status::schema),
        handler: || get(handlers::status),
        ..call(
            ("node", "get_status"),
            Method::Get,
            "/status",
            "The state of this node, and the members.",
        )
    },
    Call {
        answers: Content::Json(doc::Identity::schema),
        handler: || get(authentication::whoami),
        ..call(
            ("users", "get_identity"),
            Method::Get,
            authentication::WHOAMI,
            "The name and the permissions of the client.",
        )
    },
    Call {
        parameters: &list::LIST,
        headers: &[&ACCEPT],
        answers: Content::JsonOrLines(doc::Listing::schema),
        handler: || get(list::list),
        ..call(
            ("keys", "list_keys"),
            Method::Get,
            "/v1/kv",
            "Lists keys at one revision: a page if limit or cursor is given, otherwise all keys as a stream, which breaks off if it fails.",
        )
    },
    Call {
        parameters: &list::DELETE,
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        answers: Content::Json(doc::DeletedRange::schema),
        handler: || delete(list::delete),
        ..call(
            ("keys", "delete_range"),
            Method::Delete,
            "/v1/kv",
            "Deletes all keys of a range in one transaction.",
        )
    },
    Call {
        parameters: &list::usage::PARAMETERS,
        answers: Content::Json(doc::Usage::schema),
        handler: || get(list::usage::read),
        ..call(
            ("keys", "get_usage"),
            Method::Get,
            "/v1/usage",
            "Counts keys and bytes of each folder below a prefix. If a long count fails, the transfer breaks off.",
        )
    },
    Call {
        parameters: &kv::READ,
        headers: &[&IF_MATCH, &IF_NONE_MATCH],
        answers: Content::OctetsOrListing(doc::Listing::schema),
        handler: || get(kv::read),
        ..call(
            ("keys", "get_value"),
            Method::Get,
            "/v1/kv/{*key}",
            "Reads a key. The body is the value. The header fields are ETag, Raftkv-Create-Revision, Raftkv-Mod-Revision, Raftkv-Version and, with a lease, Raftkv-Lease.",
        )
    },
    Call {
        parameters: &kv::PUT,
        headers: &[&IF_MATCH, &IF_NONE_MATCH, &IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        takes: Content::Octets,
        answers: Content::Json(doc::Written::schema),
        handler: || put(kv::put),
        ..call(
            ("keys", "put_value"),
            Method::Put,
            "/v1/kv/{*key}",
            "Sets a key. The body is the value.",
        )
    },
    Call {
        parameters: &kv::DELETE,
        headers: &[&IF_MATCH, &IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        answers: Content::Json(doc::Deleted::schema),
        handler: || delete(kv::delete),
        ..call(
            ("keys", "delete_value"),
            Method::Delete,
            "/v1/kv/{*key}",
            "Deletes a key.",
        )
    },
    Call {
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        takes: Content::Json(doc::Txn::schema),
        answers: Content::Json(doc::TxnResult::schema),
        handler: || post(txn::txn),
        ..call(
            ("keys", "run_transaction"),
            Method::Post,
            "/v1/txn",
            "Checks conditions, then executes one of two lists of operations atomically.",
        )
    },
    Call {
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        takes: Content::Json(doc::Increment::schema),
        answers: Content::Json(doc::Incremented::schema),
        handler: || post(txn::increment),
        ..call(
            ("keys", "increment"),
            Method::Post,
            "/v1/increment",
            "Adds to a number. A key that does not exist counts as 0.",
        )
    },
    Call {
        parameters: &history::HISTORY,
        answers: Content::Json(doc::history::History::schema),
        handler: || get(history::history),
        ..call(
            ("history", "get_history"),
            Method::Get,
            "/v1/history",
            "Lists the changes of a key or a range in pages, newest first.",
        )
    },
    Call {
        parameters: &history::DIFF,
        answers: Content::Json(doc::history::Diff::schema),
        handler: || get(history::diff),
        ..call(
            ("history", "get_diff"),
            Method::Get,
            "/v1/diff",
            "Lists the keys that differ between two revisions, in pages.",
        )
    },
    Call {
        takes: Content::Json(doc::history::Undo::schema),
        answers: Content::Json(doc::history::Undone::schema),
        handler: || post(history::undo),
        ..call(
            ("history", "undo"),
            Method::Post,
            "/v1/undo",
            "Takes back changes, one transaction in each call. A dry run without apply.",
        )
    },
    Call {
        parameters: &leases::LIST,
        answers: Content::Json(doc::Leases::schema),
        handler: || get(leases::list),
        ..call(
            ("leases", "list_leases"),
            Method::Get,
            "/v1/leases",
            "Lists leases in pages.",
        )
    },
    Call {
        headers: &[&IDEMPOTENCY_KEY, &IDEMPOTENCY_TTL],
        takes: Content::Json(doc::Grant::schema),
        answers: Content::Json(doc::LeaseTtl::schema),
        handler: || post(leases::grant),
        ..call(
            ("leases", "grant_lease"),
            Method::Post,
            "/v1/leases",
            "Grants a lease.",
        )
    },
    Call {
        answers: Content::Json(doc::Lease::schema),
        handler: || get(leases::one),
        ..call(
            ("leases", "get_lease"),
            Method::Get,
            "/v1/leases/{id}",
            "A lease and the keys attached to it.",
        )
    },
    Call {
        answers: Content::Json(doc::Revoked::schema),
        handler: || delete(leases::revoke),
        ..call(
            ("leases", "revoke_lease"),
            Method::Delete,
            "/v1/leases/{id}",
            "Revokes a lease and deletes its keys.",
        )
    },
    Call {
        answers: Content::Json(doc::LeaseTtl::schema),
        handler: || post(leases::renew),
        ..call(
            ("leases", "renew_lease"),
            Method::Post,
            "/v1/leases/{id}/renew",
            "Renews a lease for its full time to live.",
        )
    },
    Call {
        answers: Content::Json(doc::Cluster::schema),
        handler: || get(cluster::read),
        ..call(
            ("cluster", "get_cluster"),
            Method::Get,
            "/v1/cluster",
            "Status and metrics of all members, collected by this node.",
        )
    },
    Call {
        answers: Content::Json(doc::Members::schema),
        handler: || get(members::list),
        ..call(
            ("cluster", "list_members"),
            Method::Get,
            "/v1/members",
            "Lists the members.",
        )
    },
    Call {
        takes: Content::Json(doc::AddMember::schema),
        answers: Content::Json(doc::Members::schema),
        handler: || post(members::add),
        ..call(
            ("cluster", "add_member"),
            Method::Post,
            "/v1/members",
            "Adds a node that asks to join.",
        )
    },
    Call {
        takes: Content::Json(doc::TransferLeader::schema),
        answers: Content::Json(doc::Members::schema),
        handler: || post(members::transfer_leader),
        ..call(
            ("cluster", "transfer_leader"),
            Method::Post,
            "/v1/members/transfer-leader",
            "Transfers leadership.",
        )
    },
    Call {
        parameters: &[&parameter::FORCE],
        answers: Content::Json(doc::Members::schema),
        handler: || delete(members::remove),
        ..call(
            ("cluster", "remove_member"),
            Method::Delete,
            "/v1/members/{name}",
            "Removes a member.",
        )
    },
    Call {
        parameters: &[&parameter::FORCE],
        answers: Content::Json(doc::Members::schema),
        handler: || post(members::promote),
        ..call(
            ("cluster", "promote_member"),
            Method::Post,
            "/v1/members/{name}/promote",
            "Promotes a learner to voter.",
        )
    },
    Call {
        parameters: &[&parameter::FORCE],
        answers: Content::Json(doc::Members::schema),
        handler: || post(members::replace),
        ..call(
            ("cluster", "replace_member"),
            Method::Post,
            "/v1/members/{name}/replace",
            "Replaces a member that lost its data by the node of the same name that asks to join.",
        )
    },
    Call {
        parameters: &top::PARAMETERS,
        answers: Content::Json(doc::top::Top::schema),
        handler: || get(top::read),
        ..call(
            ("limits", "get_top"),
            Method::Get,
            "/v1/top",
            "The heaviest users, addresses or prefixes of the whole cluster during the next second. For administrators.",
        )
    },
    Call {
        takes: Content::Json(doc::users::LogIn::schema),
        answers: Content::Json(doc::users::LoginTokens::schema),
        handler: || post(login::log_in),
        ..call(
            ("users", "log_in"),
            Method::Post,
            login::LOGIN,
            "Exchanges a password for a token that expires after five minutes, and one with which to renew it.",
        )
    },
    Call {
        takes: Content::Json(doc::users::RenewLogin::schema),
        answers: Content::Json(doc::users::LoginTokens::schema),
        handler: || post(login::renew),
        ..call(
            ("users", "renew_login"),
            Method::Post,
            login::RENEWAL,
            "Returns new tokens for a login that has not ended. A new password or the deletion of the user ends it.",
        )
    },
    Call {
        takes: Content::Json(doc::users::ChangePassword::schema),
        answers: Content::Json(doc::users::AuthChanged::schema),
        handler: || post(users::change_password),
        ..call(
            ("users", "change_own_password"),
            Method::Post,
            users::OWN_PASSWORD,
            "Changes the password of the client's own user, and ends the user's logins by password.",
        )
    },
    Call {
        answers: Content::Json(doc::users::UserList::schema),
        handler: || get(users::list_users),
        ..call(
            ("users", "list_users"),
            Method::Get,
            users::USERS,
            "Lists the users with their roles. For administrators.",
        )
    },
    Call {
        takes: Content::Json(doc::users::SetPassword::schema),
        answers: Content::Json(doc::users::AuthChanged::schema),
        handler: || post(users::set_password),
        ..call(
            ("users", "set_password"),
            Method::Post,
            users::ANY_PASSWORD,
            "Sets or removes the password of a user, and ends the user's logins by password. For administrators.",
        )
    },
    Call {
        answers: Content::Json(doc::users::RoleList::schema),
        handler: || get(users::list_roles),
        ..call(
            ("users", "list_roles"),
            Method::Get,
            users::ROLES,
            "Lists the roles with their permissions. For administrators.",
        )
    },
    Call {
        answers: Content::Json(doc::users::TokenList::schema),
        handler: || get(users::list_tokens),
        ..call(
            ("users", "list_tokens"),
            Method::Get,
            users::TOKENS,
            "Lists the named tokens without their secrets. For administrators.",
        )
    },
    Call {
        takes: Content::Json(doc::users::IssueToken::schema),
        answers: Content::Json(doc::users::IssuedToken::schema),
        handler: || post(users::issue_token),
        ..call(
            ("users", "issue_token"),
            Method::Post,
            users::TOKENS,
            "Issues a token for a user. For administrators.",
        )
    },
    Call {
        parameters: &users::REVOKE,
        answers: Content::Json(doc::users::AuthChanged::schema),
        handler: || delete(users::revoke_token),
        ..call(
            ("users", "revoke_token"),
            Method::Delete,
            users::TOKENS,
            "Revokes a named token. For administrators.",
        )
    },
    Call {
        answers: Content::Json(doc::limits::LimitList::schema),
        handler: || get(limits::list),
        ..call(
            ("limits", "list_limits"),
            Method::Get,
            limits::PATH,
            "Lists the rate limits.",
        )
    },
    Call {
        takes: Content::Json(doc::limits::SetLimit::schema),
        answers: Content::Json(doc::limits::LimitList::schema),
        handler: || post(limits::set),
        ..call(
            ("limits", "set_limit"),
            Method::Post,
            limits::PATH,
            "Adds or replaces the rate limit of a user, an address or a prefix.",
        )
    },
    Call {
        parameters: &limits::REMOVE,
        answers: Content::Json(doc::limits::LimitList::schema),
        handler: || delete(limits::remove),
        ..call(
            ("limits", "remove_limit"),
            Method::Delete,
            limits::PATH,
            "Removes a rate limit.",
        )
    },
    Call {
        answers: Content::Json(doc::limits::SizeLimitList::schema),
        handler: || get(size_limits::list),
        ..call(
            ("limits", "list_size_limits"),
            Method::Get,
            size_limits::PATH,
            "Lists the size limits, with the sizes of their prefixes.",
        )
    },
    Call {
        takes: Content::Json(doc::limits::SetSizeLimit::schema),
        answers: Content::Json(doc::limits::SizeLimitList::schema),
        handler: || post(size_limits::set),
        ..call(
            ("limits", "set_size_limit"),
            Method::Post,
            size_limits::PATH,
            "Adds or replaces the size limit of a prefix.",
        )
    },
    Call {
        parameters: &size_limits::REMOVE,
        answers: Content::Json(doc::limits::SizeLimitList::schema),
        handler: || delete(size_limits::remove),
        ..call(
            ("limits", "remove_size_limit"),
            Method::Delete,
            size_limits::PATH,
            "Removes a size limit.",
        )
    },
    Call {
        answers: Content::Json(doc::Scrub::schema),
        handler: || get(scrub::status),
        ..call(
            ("cluster", "get_scrub"),
            Method::Get,
            "/v1/scrub",
            "State of the consistency check at this node.",
        )
    },
    Call {
        answers: Content::Json(doc::Scrub::schema),
        handler: || post(scrub::start),
        ..call(
            ("cluster", "start_scrub"),
            Method::Post,
            "/v1/scrub",
            "Starts a consistency check: the members compare all their data. Returns its state at the leader.",
        )
    },
    Call {
        answers: Content::Octets,
        handler: || get(backup::read).head(backup::head),
        ..call(
            ("cluster", "get_backup"),
            Method::Get,
            "/v1/backup",
            "A backup of all data, with revisions, leases and history, for `raftkv restore`.",
        )
    },
    Call {
        parameters: &watch::WATCH,
        headers: &[&LAST_EVENT_ID],
        answers: Content::Events,
        handler: || get(watch::watch),
        ..call(
            ("keys", "watch"),
            Method::Get,
            watch::PATH,
            "Streams changes of keys as server-sent events.",
        )
    },
    Call {
        answers: Content::Json(doc::Ready::schema),
        handler: || get(handlers::ready),
        ..call(
            ("node", "get_readiness"),
            Method::Get,
            "/readyz",
            "Readiness: 200 if this node can serve, otherwise 503 with the reason.",
        )
    },
    Call {
        answers: Content::Json(doc::Healthy::schema),
        handler: || get(handlers::healthy),
        ..call(
            ("node", "get_liveness"),
            Method::Get,
            "/healthz",
            "Liveness: 200 while the process works, with or without a quorum.",
        )
    },
    Call {
        answers: Content::Text,
        handler: || get(handlers::metrics),
        ..call(
            ("node", "get_metrics"),
            Method::Get,
            "/metrics",
            "Metrics of this node in the Prometheus text format.",
        )
    },
    Call {
        answers: Content::Json(doc::Description::schema),
        handler: || get(handlers::openapi),
        ..call(
            ("node", "get_description"),
            Method::Get,
            "/openapi.json",
            "This description, in OpenAPI 3.1.",
        )
    },
];
