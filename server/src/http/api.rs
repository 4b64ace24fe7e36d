//! The context of the handlers: access to the node, and the limits of a request.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, Request as HttpRequest};
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use raftkv_protocol::{
    Answer, CheckedCommand, Command, ErrorCode, Failure, Header, Limits, OpResult, Request, Status,
};

use super::answer;
use super::cluster::LatestSurvey;
use super::content;
use super::counts::Counts;
use super::error::HttpError;
use super::history::UndoPlans;
use super::idempotency::IdempotencyKey;
use super::json::{self, Node};
use super::key_total::KeyTotal;
use super::query::Query;
use crate::access::{AccessFile, Admitted, Grants, audit};
use crate::config::{EtcdMetrics, LimitFlags};
use crate::metrics::{self, HttpStatistics, RequestKind};
use crate::permits::Permits;
use crate::runtime::{Announced, AnswerLost, MemoryBudget, NodeHandle, Reservation, discard, within};
use crate::transport::PortTls;

/// The context of the handlers.
#[derive(Clone, Debug)]
pub(super) struct Api {
    pub(super) node_handle: NodeHandle,
    pub(super) memory: MemoryBudget,
    pub(super) limits: Limits,
    pub(super) flags: LimitFlags,
    pub(super) request_timeout: Duration,
    /// The same for the etcd API.
    pub(super) etcd_timeout: Duration,
    pub(super) body_timeout: Duration,
    pub(super) counts: Counts,
    /// Both are set under `server etcd`.
    pub(super) etcd_metrics: Option<EtcdMetrics>,
    pub(super) key_total: Option<Arc<KeyTotal>>,
    pub(super) survey: Arc<LatestSurvey>,
    pub(super) undo_plans: Arc<UndoPlans>,
    pub(super) tls: PortTls,
    pub(super) access: Option<Arc<AccessFile>>,
    /// Permits for watches, fewer than connections: a watch keeps its connection for ever.
    pub(super) watches: Permits,
    /// The rights of the client. `None`: no restrictions.
    pub(super) grants: Option<Arc<Grants>>,
}

pub(super) type Shared = Extension<Arc<Api>>;
pub(super) type Outcome = Result<Response, HttpError>;

/// Limit for the part of a refused body that is read and discarded, as a multiple of the size limit. A client
/// that is still sending would otherwise see a reset connection instead of the refusal.
const DISCARDED_LIMITS: usize = 4;

/// The error for an answer of the wrong type: a defect of the server, which is reported instead of hidden.
pub(super) fn unexpected(answer: &Answer) -> HttpError {
    tracing::error!(?answer, "the node returned an answer of the wrong type");
    HttpError::from_code(
        ErrorCode::OutcomeUnknown,
        "the node's answer has the wrong type; this is a defect of the server, please report it",
    )
}

impl Api {
    pub(super) fn ask(&self, request: Request) -> impl Future<Output = Result<(Header, Answer), HttpError>> {
        self.ask_within(request, self.request_timeout)
    }

    /// Sends a request at once, if the client is permitted to.
    pub(super) fn ask_within(
        &self,
        request: Request,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Header, Answer), HttpError>> {
        let kind = RequestKind::of(&request);
        let admitted = Admitted::new(self.grants.as_ref(), request, &self.limits);
        let admitted = admitted.inspect_err(|failure| audit::note_denial(self.node_handle.client(), failure));
        let asked = admitted.map(|request| self.node_handle.call(request, timeout));
        async move {
            let refusing = |failure| HttpError::refusing(kind, failure);
            let response = asked.map_err(refusing)?.await.map_err(refusing)?;
            match response.outcome {
                Ok(answer) => Ok((response.header, answer)),
                Err(failure) => Err(HttpError::from(failure).given_by(response.header)),
            }
        }
    }

    /// Checks the rights of the client, and returns the request.
    pub(super) fn admitted(&self, request: Request) -> Result<Request, HttpError> {
        let kind = RequestKind::of(&request);
        match &self.grants {
            Some(grants) => grants
                .admit(request, &self.limits)
                .inspect_err(|failure| audit::note_denial(self.node_handle.client(), failure))
                .map_err(|failure| HttpError::refusing(kind, failure)),
            None => Ok(request),
        }
    }

    /// Executes a command; with an idempotency key at most once, however often the request is sent.
    pub(super) async fn write(
        &self,
        command: &Command<'_>,
        key: Option<&IdempotencyKey>,
    ) -> Result<(Header, Answer), HttpError> {
        self.write_checked(CheckedCommand::new(command, &self.limits)?, key)
            .await
    }

    /// Like [`Api::write`]. The caller can free the parts of a large command meanwhile.
    pub(super) async fn write_checked(
        &self,
        mut checked: CheckedCommand,
        key: Option<&IdempotencyKey>,
    ) -> Result<(Header, Answer), HttpError> {
        if let Some(key) = key {
            let once = Command::Once {
                idempotency_key: key.bytes(),
                command: checked.encoded(),
            };
            checked = CheckedCommand::new(&once, &self.limits)?;
            checked.set_key_terms(key.terms);
        }
        self.ask(Request::Write(checked)).await
    }

    /// Waits for room for the text of these results of a write.
    pub(super) async fn room_for_results(&self, results: &[OpResult]) -> Result<Reservation, HttpError> {
        let mut room = self.reservation();
        let resized = room
            .resize_answer(
                answer::results_bytes(results, answer::text_bytes),
                answer::results_bytes(results, <[u8]>::len),
            )
            .await;
        resized
            .map_err(|lost: AnswerLost| HttpError::from_code(ErrorCode::OutcomeUnknown, lost.to_string()))?;
        Ok(room)
    }

    /// An empty part of the client's budget for responses.
    pub(super) fn reservation(&self) -> Reservation {
        self.memory
            .for_client(self.node_handle.client().share())
            .response()
    }

    pub(super) async fn status(&self) -> Result<(Header, Box<Status>), HttpError> {
        match self.ask(Request::Status).await? {
            (header, Answer::Status(status)) => Ok((header, status)),
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// Like [`Api::status`], also during the replay of the log.
    pub(super) async fn probe(&self) -> Result<(Header, Box<Status>), HttpError> {
        let response = self.node_handle.probe().await?;
        match response.outcome? {
            Answer::Status(status) => Ok((response.header, status)),
            other => Err(unexpected(&other)),
        }
    }

    /// The metrics of this node in the Prometheus text format.
    pub(super) async fn metrics(&self) -> Result<String, Failure> {
        let mut statistics = self.node_handle.statistics(self.request_timeout).await?;
        self.counts.refusals().add_to(&mut statistics.requests);
        let keys = match self.key_total.clone() {
            Some(total) => total.latest(statistics.node.status.revision).await,
            None => None,
        };
        let users = &self.node_handle.state().users;
        let mut http = HttpStatistics {
            tls: self.tls.statistics(),
            access: self.access.as_ref().map(|file| file.problems()),
            rate_limits: users.applied().state().limits().len(),
            token_expires: users
                .expiring(self.access.as_deref())
                .map(|tokens| tokens.first.time()),
            keys,
            ..self.counts.statistics()
        };
        if self.etcd_metrics == Some(EtcdMetrics::Basic) {
            http.etcd_calls.omit_durations();
        }
        Ok(metrics::text(*statistics, http))
    }

    /// Reads a write with a JSON body. `example` is a correct body, for error messages.
    pub(super) async fn read_json(
        &self,
        request: HttpRequest,
        example: &str,
    ) -> Result<(Node, Option<IdempotencyKey>), HttpError> {
        let (parts, body) = request.into_parts();
        Query::parse(parts.uri.query(), &[])?;
        let once = IdempotencyKey::of(&parts.headers)?;
        let body = self.read_body(&parts.headers, body).await?;
        Ok((json::parse(&body, example)?, once))
    }

    /// Reads the whole body, up to the size limit of requests.
    ///
    /// # Errors
    /// If the body is too large or incomplete, and if it is compressed or only a part of the value.
    pub(super) async fn read_body(&self, headers: &HeaderMap, mut body: Body) -> Result<Bytes, HttpError> {
        let limit = self.limits.request_bytes;
        let announced = Announced::by(headers);
        let fits = match announced.exceeds(limit) {
            true => Err(too_large(limit)),
            false => content::check(headers),
        };
        if let Err(refusal) = fits {
            if !announced.awaits_continue {
                Box::pin(discard(&mut body, limit * DISCARDED_LIMITS)).await;
            }
            return Err(refusal);
        }
        let collected = within(self.body_timeout, pin!(Limited::new(&mut body, limit).collect())).await;
        match collected {
            Some(Ok(collected)) => Ok(collected.to_bytes()),
            Some(Err(error)) if error.is::<LengthLimitError>() => {
                Box::pin(discard(&mut body, limit * DISCARDED_LIMITS)).await;
                Err(too_large(limit))
            }
            Some(Err(error)) => Err(HttpError::bad_request(format!("the body is incomplete: {error}"))),
            None => Err(HttpError::bad_request(format!(
                "the body was not complete within {:?}; the request was not processed",
                self.body_timeout
            ))),
        }
    }
}

fn too_large(limit: usize) -> HttpError {
    HttpError::from_code(
        ErrorCode::TooLarge,
        format!("the request is larger than {limit} bytes, the limit of this server"),
    )
}
