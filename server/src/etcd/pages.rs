//! etcd's pages beside gRPC, which clients and health checks read.

use std::error::Error;
use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use raftkv_protocol::RoleName;
use serde_json::json;

use super::cluster::alarms;
use super::{CLUSTER_VERSION, Service, VERSION, errors};

/// The result of a health check, with the reason of a failure.
type Health = Result<(), Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Page {
    Version,
    Health,
    Live,
    /// One check below `/livez` or `/readyz`.
    Check(Check),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Check {
    SerializableRead,
    LinearizableRead,
    DataCorruption,
    NonLearner,
}

impl Page {
    pub(super) fn of(path: &str) -> Option<Page> {
        Some(match path {
            "/version" => Page::Version,
            "/health" => Page::Health,
            "/livez" => Page::Live,
            "/livez/serializable_read" | "/readyz/serializable_read" => Page::Check(Check::SerializableRead),
            "/readyz/linearizable_read" => Page::Check(Check::LinearizableRead),
            "/readyz/data_corruption" => Page::Check(Check::DataCorruption),
            "/readyz/non_learner" => Page::Check(Check::NonLearner),
            _ => return None,
        })
    }

    pub(super) async fn answer(self, service: Arc<Service>, uri: Uri) -> Response {
        match self {
            Page::Version => Json(
                json!({"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION, "storage": CLUSTER_VERSION}),
            )
            .into_response(),
            Page::Live if service.node.is_open() => "ok\n".into_response(),
            Page::Live => (StatusCode::SERVICE_UNAVAILABLE, errors::STOPPED.message).into_response(),
            Page::Health => {
                let (status, health, reason) = match health(&service, &uri).await {
                    Ok(()) => (StatusCode::OK, "true", String::new()),
                    Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason.to_string()),
                };
                (status, Json(json!({"health": health, "reason": reason}))).into_response()
            }
            Page::Check(check) => {
                let name = uri.path().rsplit('/').next().unwrap_or_default();
                match check.run(&service).await {
                    Ok(()) if values(&uri, "verbose").next().is_some() => {
                        format!("[+]{name} ok\nok\n").into_response()
                    }
                    Ok(()) => "ok\n".into_response(),
                    Err(reason) => (
                        StatusCode::SERVICE_UNAVAILABLE,
                        format!("[-]{name} failed: {reason}\n"),
                    )
                        .into_response(),
                }
            }
        }
    }
}

impl Check {
    async fn run(self, service: &Service) -> Health {
        match self {
            Check::SerializableRead => Ok(service.status().await.map(drop)?),
            Check::LinearizableRead => Ok(service.catch_up().await.map(drop)?),
            Check::DataCorruption => check_alarms(service, |name| name == "CORRUPT").await,
            Check::NonLearner => match service.status().await?.1.role {
                RoleName::Learner => Err("this node is a learner".into()),
                _ => Ok(()),
            },
        }
    }
}

async fn health(service: &Service, uri: &Uri) -> Health {
    check_alarms(service, |name| {
        values(uri, "exclude").all(|excluded| excluded != name)
    })
    .await?;
    let read = match values(uri, "serializable").next() {
        Some("true") => Check::SerializableRead,
        _ => Check::LinearizableRead,
    };
    read.run(service).await
}

async fn check_alarms(service: &Service, counts: impl Fn(&str) -> bool) -> Health {
    let statistics = service.statistics().await?;
    let raised = alarms(&statistics).find(|(_, name)| counts(name));
    raised.map_or(Ok(()), |(_, name)| Err(format!("ALARM {name}").into()))
}

/// The values of a query parameter.
fn values<'a>(uri: &'a Uri, name: &'a str) -> impl Iterator<Item = &'a str> {
    uri.query()
        .unwrap_or_default()
        .split('&')
        .filter_map(move |parameter| {
            let (found, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            (found == name).then_some(value)
        })
}
