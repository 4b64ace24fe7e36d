//! Counts the bodies of the HTTP API's requests and answers against the memory budget of the node.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Method, Request, Version};
use axum::response::{IntoResponse, Response};
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::Service;
use raftkv_protocol::ErrorCode;
use tokio::sync::Mutex;

use super::error::HttpError;
use super::services::Routes;
use crate::runtime::{Crowded, MemoryBudget, Reservation, Transfer, UNCOUNTED_BYTES};

/// The budget as one request uses it.
pub(super) struct Meter {
    pub(super) memory: MemoryBudget,
    pub(super) client: Transfer,
    /// Size limit of a request. Handlers discard a larger body.
    pub(super) request_bytes: usize,
}

impl Meter {
    pub(super) async fn call(self, routes: Routes, request: Request<Incoming>) -> Response {
        let mut held = self.memory.response();
        let size = request.body().size_hint();
        let Ok(response) = if request.method() == Method::GET {
            let request = request.map(drop);
            let read = || routes.call(request.clone().map(|()| Body::empty()));
            held.add(read, Meter::size).await
        } else if is_uncounted(&size) || size.lower() > self.request_bytes as u64 {
            routes.call(request.map(Body::new)).await
        } else {
            Ok(Box::pin(self.call_with_body(&routes, request)).await)
        };
        self.until_sent(response, held)
    }

    /// The memory of an answer before it is sent.
    pub(super) fn size(response: &Response) -> usize {
        response.body().size_hint().lower() as usize
    }

    /// Counts an answer until the client has received it.
    pub(super) fn until_sent(self, response: Response, mut held: Reservation) -> Response {
        if is_uncounted(&response.body().size_hint()) {
            return response;
        }
        held.depend_on(Some(&self.client));
        held.set(held.bytes().max(Meter::size(&response)));
        response.map(|body| {
            Body::new(MeteredAnswer {
                body,
                held,
                meter: self,
            })
        })
    }

    async fn call_with_body(&self, routes: &Routes, request: Request<Incoming>) -> Response {
        let arrival = Arc::new(Mutex::new(Arrival {
            held: self.memory.request(&self.client),
            max_bytes: self.request_bytes,
            length: (request.version() == Version::HTTP_2)
                .then(|| request.body().size_hint().upper().unwrap_or(u64::MAX)),
            outcome: Ok(()),
        }));
        let request = request.map(|body| {
            let state = (body.into_data_stream(), arrival.clone());
            Body::from_stream(futures_util::stream::try_unfold(
                state,
                |(mut body, arrival)| async move {
                    let data = body.try_next().await?;
                    arrival.lock().await.count(data.as_ref()).await?;
                    Ok::<_, axum::BoxError>(data.map(|data| (data, (body, arrival))))
                },
            ))
        });
        let Ok(response) = routes.call(request).await;
        match arrival.lock().await.outcome {
            Ok(()) => response,
            Err(crowded) => HttpError::from_code(ErrorCode::Overloaded, crowded.to_string()).into_response(),
        }
    }
}

pub(super) fn is_uncounted(size: &SizeHint) -> bool {
    size.upper().is_some_and(|bytes| bytes <= UNCOUNTED_BYTES as u64)
}

/// The body of a request, from its first byte until the answer.
struct Arrival {
    held: Reservation,
    max_bytes: usize,
    /// The largest possible size of a body that arrives over HTTP/2. The crate `h2` enforces `Content-Length`.
    length: Option<u64>,
    outcome: Result<(), Crowded>,
}

impl Arrival {
    /// Counts the next piece; `None`: the body is complete.
    async fn count(&mut self, data: Option<&Bytes>) -> Result<(), Crowded> {
        match data {
            Some(data) => {
                let bytes = self.max_bytes.min(self.held.bytes() + data.len());
                let arriving = self.length.map(|length| length.saturating_sub(bytes as u64));
                self.outcome = self.held.resize_body(bytes, arriving).await;
            }
            None => self.held.depend_on(None),
        }
        self.outcome
    }
}

/// An answer whose pieces are counted until they are sent.
struct MeteredAnswer {
    body: Body,
    /// The reservation for the next piece.
    held: Reservation,
    meter: Meter,
}

impl HttpBody for MeteredAnswer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let MeteredAnswer { body, held, meter } = self.get_mut();
        let count = |data| std::mem::replace(held, meter.memory.response()).until_sent(data, &meter.client);
        Pin::new(body)
            .poll_frame(context)
            .map_ok(|frame| frame.map_data(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
