//! Passes each request to the etcd API, or to the router together with the context of its client.

mod seat;
mod tunnel;

use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, Request, Version, header};
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::service::TowerToHyperService;
use raftkv_replica::Gate;

use self::seat::Seat;
use super::api::Api;
use super::authentication::{self, Challenge, Refusal};
use super::calls::{Served, router};
use super::gate::waits_for_opening;
use super::metered::Meter;
use super::short_calls::ShortCall;
use crate::access::{Caller, Login, Users};
use crate::config::Proxies;
use crate::etcd;
use crate::runtime::{MemoryBudget, NodeHandle, SharedGate, Stop, Transfer, boxed, discard};
use crate::transport::{Place, is_tunnel};

pub(super) type Routes = TowerToHyperService<Router>;

/// Answers the requests of connections.
#[derive(Clone, Debug)]
pub(super) struct Services {
    routes: Routes,
    /// The routes for a client above the connection limit.
    routes_when_full: Routes,
    /// `None`: the connection limit has decided already.
    seat: Option<Arc<Seat>>,
    /// The context of the connection's last request. The next one usually has the same client.
    last: Arc<Mutex<Option<Arc<Api>>>>,
    api: Arc<Api>,
    etcd: Arc<etcd::Service>,
    served: Served,
    memory: MemoryBudget,
}

impl Services {
    pub(super) fn new(api: &Arc<Api>, served: Served, stop: &Stop, memory: &MemoryBudget) -> Services {
        let settings = etcd::Settings {
            limits: api.limits,
            flags: api.flags,
            request_timeout: api.etcd_timeout,
            body_timeout: api.body_timeout,
            has_tls: api.tls.clients.is_some(),
            has_gateway: !api.tls.etcd.has_no_gateway,
            endless_answers: api.watches.clone(),
            stop: stop.clone(),
            memory: memory.clone(),
            refusals: api.counts.refusals().clone(),
            scratch: api.undo_plans.scratch.clone(),
        };
        Services {
            etcd: Arc::new(etcd::Service::new(
                api.node_handle.clone(),
                settings,
                api.counts.etcd_calls(),
            )),
            routes: TowerToHyperService::new(router(served)),
            routes_when_full: TowerToHyperService::new(router(Served::ProbesWhenFull)),
            seat: None,
            last: Arc::default(),
            api: Arc::clone(api),
            served,
            memory: memory.clone(),
        }
    }

    /// A copy for a new connection. `proxies` is set if it comes from one of them.
    pub(super) fn for_connection(&self, place: Place, proxies: Option<Arc<Proxies>>) -> Services {
        Services {
            seat: Some(Arc::new(Seat::new(place, proxies))),
            last: Arc::default(),
            ..self.clone()
        }
    }

    /// Counts a client above the connection limit, and returns a copy that answers only its health checks.
    pub(super) fn refusing(&self) -> Services {
        self.api.counts.refused();
        Services {
            routes: self.routes_when_full.clone(),
            served: Served::ProbesWhenFull,
            seat: None,
            last: Arc::default(),
            ..self.clone()
        }
    }

    /// Answers a request. A node that is about to serve lets it wait before its login, which needs the users.
    pub(super) fn call(
        &self,
        credentials: &Caller,
        client: &Transfer,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response> {
        let is_opening = |gate: &&Arc<SharedGate>| gate.get() == Gate::Opening;
        match self.gate().filter(is_opening) {
            Some(gate) if waits_for_opening(request.uri().path()) => {
                let (gate, services) = (gate.clone(), self.clone());
                let (credentials, client) = (credentials.clone(), client.clone());
                Box::pin(async move {
                    gate.settled().await;
                    services.call_now(&credentials, &client, request).await
                })
            }
            _ => self.call_now(credentials, client, request),
        }
    }

    /// Each request has its own login, because a proxy uses one connection for many clients.
    fn call_now(
        &self,
        credentials: &Caller,
        client: &Transfer,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response> {
        let forwarded = self
            .seat
            .as_ref()
            .and_then(|seat| seat.forwarded(credentials, request.headers()));
        let credentials = forwarded.as_ref().unwrap_or(credentials);
        let route = etcd::Route::of(&request).filter(|route| self.served == Served::All || route.is_probe());
        if let Some(seat) = &self.seat {
            let (path, fields) = (request.uri().path(), request.headers());
            if !seat.is_settled(|| etcd::token(fields).is_some()) {
                let login = match route {
                    Some(_) => credentials.log_in(etcd::token(fields)).ok(),
                    None => authentication::log_in_at_once(credentials, path, fields),
                };
                if !seat.admits(credentials, login.as_ref()) {
                    return last_answer(
                        request.version(),
                        self.refusing().call(credentials, client, request),
                    );
                }
            }
            if self.served == Served::All && is_tunnel(&request) {
                let response = tunnel::open(&self.api, credentials, seat.place.clone(), request);
                return Box::pin(std::future::ready(response));
            }
        }
        match route {
            Some(route) => route.answer(&self.etcd, (credentials, client), request),
            None => {
                match authentication::log_in_at_once(credentials, request.uri().path(), request.headers()) {
                    Some(login) => self.call_as(login, client, request),
                    None => {
                        let (services, credentials, client) =
                            (self.clone(), credentials.clone(), client.clone());
                        Box::pin(async move {
                            let node = services
                                .api
                                .node_handle
                                .with_timeout(services.api.request_timeout);
                            let (path, fields) = (request.uri().path(), request.headers());
                            let login = authentication::log_in(&credentials, &node, path, fields).await;
                            if let (Some(seat), Ok(known)) = (&services.seat, &login)
                                && !seat.is_settled(|| true)
                                && !seat.admits(&credentials, Some(known))
                            {
                                let version = request.version();
                                let refusal = services.refusing().call_router(login, &client, request);
                                return last_answer(version, refusal).await;
                            }
                            services.call_router(login, &client, request).await
                        })
                    }
                }
            }
        }
    }

    pub(super) fn users(&self) -> &Arc<Users> {
        &self.api.node_handle.state().users
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.api.node_handle
    }

    /// The gate of the node; `None`: the connection serves only probes, in any state.
    pub(super) fn gate(&self) -> Option<&Arc<SharedGate>> {
        (self.served == Served::All).then(|| &self.api.node_handle.state().gate)
    }

    fn call_as(
        &self,
        login: Login,
        client: &Transfer,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response> {
        let Some(short) = ShortCall::of(&request).filter(|_| self.served == Served::All) else {
            return boxed(|| self.call_router(Ok(login), client, request));
        };
        let challenge = Challenge::new(request.headers());
        let api = self.api_of(&login);
        let meter = self.meter(&api, client);
        short.answer(api, meter, request, move |response| {
            authentication::complete(response, &login, challenge)
        })
    }

    fn meter(&self, api: &Api, client: &Transfer) -> Meter {
        Meter {
            memory: self.memory.for_client(api.node_handle.client().share()),
            client: client.clone(),
            request_bytes: self.api.limits.request_bytes,
        }
    }

    fn call_router(
        &self,
        login: Result<Login, Refusal>,
        client: &Transfer,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Response> + use<> {
        let challenge = Challenge::new(request.headers());
        let called = match login {
            Ok(login) => {
                let path = request.uri().path();
                if [
                    authentication::WHOAMI,
                    super::limits::PATH,
                    super::size_limits::PATH,
                ]
                .contains(&path)
                    || super::users::PATHS.contains(&path)
                {
                    request.extensions_mut().insert(login.clone());
                }
                let api = self.api_of(&login);
                let meter = self.meter(&api, client);
                request.extensions_mut().insert(api);
                Ok((meter, self.routes.clone(), request, login))
            }
            Err(reason) => Err((reason, self.api.limits.request_bytes, Box::new(request))),
        };
        async move {
            match called {
                Ok((meter, routes, request, login)) => {
                    let response = meter.call(routes, request).await;
                    authentication::complete(response, &login, challenge)
                }
                Err((reason, limit, request)) => {
                    // A client that still sends would see a reset connection instead of the refusal.
                    if !request.headers().contains_key(header::EXPECT) {
                        discard(&mut Body::new(request.into_body()), limit).await;
                    }
                    challenge.refuse(reason)
                }
            }
        }
    }

    /// The context with the rights and the identity of a client.
    fn api_of(&self, login: &Login) -> Arc<Api> {
        let client = login.client();
        // With rate limits, each call has a context of its own.
        if let meter @ Some(_) = login.meter() {
            return Arc::new(Api {
                grants: login.grants().cloned(),
                node_handle: self.api.node_handle.for_client(client).metered(meter),
                ..Api::clone(&self.api)
            });
        }
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match &*last {
            Some(api) if api.grants.as_ref() == login.grants() && *api.node_handle.client() == client => {
                api.clone()
            }
            _ => {
                let api = Api {
                    grants: login.grants().cloned(),
                    node_handle: self.api.node_handle.for_client(client),
                    ..Api::clone(&self.api)
                };
                last.insert(Arc::new(api)).clone()
            }
        }
    }
}

/// Ends an HTTP/1 connection after this answer. One of HTTP/2 stays until another connection needs its slot.
fn last_answer(
    version: Version,
    answer: impl Future<Output = Response> + Send + 'static,
) -> BoxFuture<'static, Response> {
    Box::pin(async move {
        let mut response = answer.await;
        if version != Version::HTTP_2 {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    })
}
