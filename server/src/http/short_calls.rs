//! Passes `GET /get` and a small `POST /set` directly to their handlers. For these most frequent calls, the router
//! and its layers cost more than the handler. They also stay in the table of calls, for all other cases.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::Extension;
use axum::http::{Method, Request, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;

use super::api::Api;
use super::handlers;
use super::metered::{Meter, is_uncounted};
use crate::runtime::boxed;

/// A call that needs no router.
#[derive(Clone, Copy, Debug)]
pub(super) enum ShortCall {
    Get,
    Set,
}

impl ShortCall {
    pub(super) fn of(request: &Request<Incoming>) -> Option<ShortCall> {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/get") => Some(ShortCall::Get),
            (&Method::POST, "/set") if is_uncounted(&request.body().size_hint()) => Some(ShortCall::Set),
            _ => None,
        }
    }

    /// Runs the handler, and passes its response to `complete`.
    pub(super) fn answer(
        self,
        api: Arc<Api>,
        meter: Meter,
        request: Request<Incoming>,
        complete: impl FnOnce(Response) -> Response + Send + 'static,
    ) -> BoxFuture<'static, Response> {
        let mut held = meter.memory.response();
        match self {
            ShortCall::Get => {
                let uri: Uri = request.into_parts().0.uri;
                boxed(|| async move {
                    let read = || {
                        handlers::get_key(Extension(api.clone()), uri.clone())
                            .map(|outcome| Ok::<_, Infallible>(outcome.into_response()))
                    };
                    let Ok(response) = held.add(read, Meter::size).await;
                    complete(meter.until_sent(response, held))
                })
            }
            ShortCall::Set => boxed(|| {
                handlers::set_key(Extension(api), request.map(Body::new))
                    .map(|outcome| complete(meter.until_sent(outcome.into_response(), held)))
            }),
        }
    }
}
