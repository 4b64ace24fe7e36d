//! The table of all methods, and the choice among them.

use std::sync::Arc;

use axum::http::{self, Request, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::{BoxFuture, FutureExt};
use hyper::body::Incoming;
use raftkv_etcd::{CONTENT_TYPE, Code, Status};
use raftkv_protocol::ErrorCode;
use raftkv_replica::{Gate, Outage};

use super::call::{Call, log_in, memory_of, without_valid_token};
use super::pages::{Page, no_version_2};
use super::reply::Encoding;
use super::requests::{RequestBody, discard_refused};
use super::{
    Service, auth, cluster, compaction, concurrency, delete, errors, gzip, idempotency, kv, lease, members,
    range, snapshot, txn, watch, websocket,
};
use crate::access::{Caller, Login, audit};
use crate::metrics::{MethodName, RequestKind};
use crate::runtime::{Transfer, boxed};

/// A method that is served.
#[derive(Debug)]
struct Method {
    name: MethodName,
    /// Paths in the JSON gateway, after the version.
    gateway: &'static [&'static str],
    handler: fn(Call) -> BoxFuture<'static, Response>,
}

macro_rules! methods {
    ($($service:literal { $($method:ident $gateway:tt $kind:ident $handler:path;)* })*) => {
        static METHODS: &[Method] = &[$($(Method {
            name: MethodName { service: $service, method: stringify!($method), kind: stringify!($kind) },
            gateway: &$gateway,
            handler: |call| boxed(|| call.$kind($handler)),
        },)*)*];
    };
}

methods! {
    "etcdserverpb.KV" {
        Range ["kv/range"] unary range::range;
        Put ["kv/put"] unary kv::put;
        Txn ["kv/txn"] unary txn::txn;
        DeleteRange ["kv/deleterange"] unary delete::delete_range;
        Compact ["kv/compaction"] unary compaction::compact;
        RangeStream [] server_stream range::stream;
    }
    "etcdserverpb.Watch" {
        Watch ["watch"] bidi_stream watch::stream;
    }
    "etcdserverpb.Lease" {
        LeaseGrant ["lease/grant"] unary lease::grant;
        LeaseRevoke ["lease/revoke", "kv/lease/revoke"] unary lease::revoke;
        LeaseKeepAlive ["lease/keepalive"] bidi_stream lease::keep_alive;
        LeaseTimeToLive ["lease/timetolive", "kv/lease/timetolive"] unary lease::time_to_live;
        LeaseLeases ["lease/leases", "kv/lease/leases"] unary lease::list;
    }
    "etcdserverpb.Cluster" {
        MemberList ["cluster/member/list"] unary members::list;
        MemberAdd ["cluster/member/add"] unary members::add;
        MemberPromote ["cluster/member/promote"] unary members::promote;
        MemberRemove ["cluster/member/remove"] unary members::remove;
        MemberUpdate ["cluster/member/update"] unary members::update;
    }
    "etcdserverpb.Maintenance" {
        Status ["maintenance/status"] unary cluster::status;
        Alarm ["maintenance/alarm"] unary cluster::alarm;
        Defragment ["maintenance/defragment"] unary cluster::defragment;
        Hash ["maintenance/hash"] unary cluster::hash_latest;
        HashKV ["maintenance/hashkv"] unary cluster::hash;
        Snapshot ["maintenance/snapshot"] server_stream snapshot::stream;
        MoveLeader ["maintenance/transfer-leadership"] unary cluster::move_leader;
    }
    "etcdserverpb.Auth" {
        Authenticate ["auth/authenticate"] unary auth::authenticate;
        AuthStatus ["auth/status"] unary auth::status;
        AuthEnable ["auth/enable"] unary auth::enable;
        AuthDisable ["auth/disable"] unary auth::disable;
        UserAdd ["auth/user/add"] unary auth::add_user;
        UserGet ["auth/user/get"] unary auth::get_user;
        UserList ["auth/user/list"] unary auth::list_users;
        UserDelete ["auth/user/delete"] unary auth::delete_user;
        UserChangePassword ["auth/user/changepw"] unary auth::change_password;
        UserGrantRole ["auth/user/grant"] unary auth::grant_role;
        UserRevokeRole ["auth/user/revoke"] unary auth::revoke_role;
        RoleAdd ["auth/role/add"] unary auth::add_role;
        RoleGet ["auth/role/get"] unary auth::get_role;
        RoleList ["auth/role/list"] unary auth::list_roles;
        RoleDelete ["auth/role/delete"] unary auth::delete_role;
        RoleGrantPermission ["auth/role/grant"] unary auth::grant_permission;
        RoleRevokePermission ["auth/role/revoke"] unary auth::revoke_permission;
    }
    "v3lockpb.Lock" {
        Lock ["lock/lock"] unary concurrency::lock;
        Unlock ["lock/unlock"] unary concurrency::unlock;
    }
    "v3electionpb.Election" {
        Campaign ["election/campaign"] unary concurrency::campaign;
        Proclaim ["election/proclaim"] unary concurrency::proclaim;
        Leader ["election/leader"] unary concurrency::leader;
        Observe ["election/observe"] server_stream concurrency::observe;
        Resign ["election/resign"] unary concurrency::resign;
    }
    "raftkv.Idempotency" {
        Check ["idempotency/check"] unary idempotency::check;
    }
    "grpc.health.v1.Health" {
        Check [] unary cluster::health;
        Watch [] server_stream cluster::watch_health;
    }
}

/// The names of all methods that are served.
pub(crate) fn method_names() -> impl Iterator<Item = &'static MethodName> {
    METHODS.iter().map(|method| &method.name)
}

/// Advice for methods that are not served, by a word in their path.
const REPLACEMENTS: [(&str, &str); 1] = [(
    "downgrade",
    "restart the nodes one by one with the former version, and check `kvctl status`",
)];

fn not_served(encoding: Encoding, path: &str) -> Status {
    let lower_case = path.to_ascii_lowercase();
    let advice = REPLACEMENTS.iter().find(|(word, _)| lower_case.contains(word));
    // Clients of the gateway find its version by the status 404.
    let code = match (encoding, advice) {
        (Encoding::Json, None) => Code::NotFound,
        _ => Code::Unimplemented,
    };
    let advice = advice.map_or("docs/etcd/api.md lists the methods", |(_, advice)| advice);
    errors::own(code, &format!("{path} is not served; {advice}"))
}

/// The first segments of the gateway's paths.
const GATEWAYS: [&str; 3] = ["v3", "v3beta", "v3alpha"];

/// The target to which etcd redirects a path of the gateway, as after an endpoint that ends with a slash.
fn without_empty_segments(uri: &http::Uri) -> Option<String> {
    let path = Some(uri.path()).filter(|path| path.contains("//"))?;
    let segments = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    GATEWAYS
        .contains(segments.first()?)
        .then(|| format!("/{}{query}", segments.join("/")))
}

/// The part of the etcd API that a request is for.
#[derive(Debug)]
pub(crate) struct Route(Target);

#[derive(Debug)]
enum Target {
    Method(Encoding, &'static Method),
    /// A method of the gateway, over a WebSocket.
    Socket(&'static Method),
    Refused(Encoding, Status),
    Page(Page),
    /// The API v2.
    Version2,
    /// A path of the gateway with repeated slashes, and the one without them.
    Moved(String),
    /// `OPTIONS` at the gateway. The answer gives web pages no permission.
    Options,
}

impl Route {
    /// Finds the route of a request; `None`: it is not for the etcd API.
    pub(crate) fn of(request: &Request<Incoming>) -> Option<Route> {
        let path = request.uri().path();
        if let Some(location) = without_empty_segments(request.uri()) {
            return Some(Route(Target::Moved(location)));
        }
        let (first, rest) = path.strip_prefix('/')?.split_once('/').unwrap_or_default();
        let content = request.headers().get(header::CONTENT_TYPE);
        let is_grpc = content.is_some_and(|content| content.as_bytes().starts_with(CONTENT_TYPE.as_bytes()));
        let mut methods = METHODS.iter();
        let (encoding, method) = match first {
            "v2" => return Some(Route(Target::Version2)),
            _ if GATEWAYS.contains(&first) && request.method() == http::Method::OPTIONS => {
                return Some(Route(Target::Options));
            }
            _ if GATEWAYS.contains(&first) => (
                Encoding::Json,
                methods.find(|method| method.gateway.contains(&rest)),
            ),
            // Values of `/v1/kv/` can have any media type.
            _ if is_grpc && first.contains('.') => (
                Encoding::Grpc,
                methods.find(|method| (method.name.service, method.name.method) == (first, rest)),
            ),
            _ => return Page::of(request.uri()).map(|page| Route(Target::Page(page))),
        };
        Some(Route(match method {
            Some(method) if request.method() == http::Method::POST => Target::Method(encoding, method),
            Some(method) if encoding == Encoding::Json && websocket::is_upgrade(request) => {
                Target::Socket(method)
            }
            Some(_) => Target::Refused(encoding, errors::own(Code::Unimplemented, "this call needs POST")),
            None => Target::Refused(encoding, not_served(encoding, path)),
        }))
    }

    /// Returns whether this is a health check, which reveals nothing of the stored data.
    pub(crate) fn is_probe(&self) -> bool {
        matches!(self.0, Target::Page(_))
    }

    /// Executes the request.
    pub(crate) fn answer(
        self,
        service: &Arc<Service>,
        (credentials, client): (&Caller, &Transfer),
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response> {
        let from = (credentials, client);
        let response = match self.0 {
            Target::Method(Encoding::Json, _)
            | Target::Refused(Encoding::Json, _)
            | Target::Socket(_)
            | Target::Options
                if !service.settings.has_gateway =>
            {
                let status = errors::own(Code::NotFound, "the JSON gateway is off (--enable-grpc-gateway)");
                return refuse(service, request, Encoding::Json.refusal(&status));
            }
            Target::Page(page) => return Box::pin(page.answer(service.clone(), request.uri().clone())),
            Target::Method(Encoding::Grpc, method) if gzip::is_used(request.headers()) => {
                let client = client.clone();
                let memory = memory_of(service, credentials, &method.name, request.headers());
                let answer = method.call(service, from, Encoding::Grpc, RequestBody::of(request));
                return Box::pin(answer.map(|response| gzip::compress(response, memory, client)));
            }
            Target::Method(encoding, method) => {
                return method.call(service, from, encoding, RequestBody::of(request));
            }
            Target::Socket(method) => {
                websocket::accept(service, (&method.name, credentials, client), request, |request| {
                    method.call(service, from, Encoding::Json, request)
                })
            }
            Target::Refused(encoding, status) => return refuse(service, request, encoding.refusal(&status)),
            Target::Version2 => return refuse(service, request, no_version_2()),
            Target::Moved(location) => {
                let moved = (
                    http::StatusCode::MOVED_PERMANENTLY,
                    [(header::LOCATION, location)],
                );
                return refuse(service, request, moved.into_response());
            }
            Target::Options => return refuse(service, request, Response::default()),
        };
        Box::pin(std::future::ready(response))
    }
}

fn refuse(
    service: &Arc<Service>,
    request: Request<Incoming>,
    refusal: Response,
) -> BoxFuture<'static, Response> {
    let (service, mut request) = (service.clone(), RequestBody::of(request));
    Box::pin(async move {
        discard_refused(&mut request, &service.settings).await;
        refusal
    })
}

impl Method {
    /// Until the node knows its cluster, it knows neither its state nor who may see it. Only its health is served.
    fn call(
        &'static self,
        service: &Arc<Service>,
        (credentials, client): (&Caller, &Transfer),
        encoding: Encoding,
        mut request: Request<RequestBody>,
    ) -> BoxFuture<'static, Response> {
        let gate = service.node.state().gate.get();
        let knows_cluster = !matches!(gate, Gate::Opening | Gate::Closed(Outage::Uninitialized));
        if knows_cluster || self.name.service == "grpc.health.v1.Health" {
            return self.call_at_member(service, (credentials, client), encoding, request);
        }
        let (service, client) = (service.clone(), client.clone());
        Box::pin(async move {
            service.note_refused(RequestKind::Unread, ErrorCode::NoLeader);
            discard_refused(&mut request, &service.settings).await;
            let refused = (Err(errors::NO_LEADER), client);
            self.call_as(&service, refused, encoding, request).await
        })
    }

    fn call_at_member(
        &'static self,
        service: &Arc<Service>,
        (credentials, client): (&Caller, &Transfer),
        encoding: Encoding,
        mut request: Request<RequestBody>,
    ) -> BoxFuture<'static, Response> {
        let login = log_in(credentials, &self.name, request.headers());
        let client = client.clone();
        if login.is_ok() {
            return self.call_as(service, (login, client), encoding, request);
        }
        // The token may be newer than the users of this node.
        let (service, credentials) = (service.clone(), credentials.clone());
        Box::pin(async move {
            let caught_up = service.catch_up_with_users().await;
            let login = caught_up.and_then(|()| {
                let login = log_in(&credentials, &self.name, request.headers());
                login.inspect_err(|status| audit::failed_login(&credentials, None, &status.message))
            });
            let login = login.or_else(|status| without_valid_token(&credentials, &self.name, status));
            if login.is_err() {
                credentials.note_refused();
                service
                    .settings
                    .refusals
                    .count(RequestKind::Unread, ErrorCode::PermissionDenied);
                discard_refused(&mut request, &service.settings).await;
            }
            self.call_as(&service, (login, client), encoding, request).await
        })
    }

    fn call_as(
        &'static self,
        service: &Arc<Service>,
        from: (super::Result<Login>, Transfer),
        encoding: Encoding,
        request: Request<RequestBody>,
    ) -> BoxFuture<'static, Response> {
        match Call::new(service, from, (encoding, &self.name), request) {
            Ok(call) => (self.handler)(call),
            Err(status) => Box::pin(std::future::ready(encoding.refusal_of(&self.name, &status))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each call in flight has such a future. Its size costs copies and cache misses.
    #[test]
    fn the_futures_of_frequent_calls_are_small() {
        fn size<F>(_: impl Fn(Call) -> F) -> usize {
            size_of::<F>()
        }
        let sizes = [
            size(|call| call.unary(range::range)),
            size(|call| call.unary(kv::put)),
            size(|call| call.unary(txn::txn)),
        ];
        assert!(
            sizes[0] <= 2048 && sizes[1] <= 2048 && sizes[2] <= 3072,
            "{sizes:?}"
        );
    }
}
