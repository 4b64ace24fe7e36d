//! etcd's pages beside gRPC, which clients and health checks read.

use std::error::Error;
use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use raftkv_protocol::RoleName;
use serde_json::json;

use super::{CLUSTER_VERSION, Service, VERSION, errors};

/// The result of a health check, with the reason of a failure.
type Health = Result<(), Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Page {
    Version,
    Health,
    Live,
    /// Checks of `/livez` or `/readyz`, with their names.
    Checks(&'static [(&'static str, Check)]),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Check {
    SerializableRead,
    LinearizableRead,
    DataCorruption,
    NonLearner,
}

const LIVE: &[(&str, Check)] = &[("serializable_read", Check::SerializableRead)];
const READY: &[(&str, Check)] = &[
    ("data_corruption", Check::DataCorruption),
    ("serializable_read", Check::SerializableRead),
    ("linearizable_read", Check::LinearizableRead),
    ("non_learner", Check::NonLearner),
];

/// The text of `/version`. Scripts rely on the order of the fields.
pub(super) fn versions() -> String {
    format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"{CLUSTER_VERSION}","storage":"{CLUSTER_VERSION}"}}"#)
}

impl Page {
    pub(super) fn of(uri: &Uri) -> Option<Page> {
        // Without these parameters `/readyz` is the probe of raftkv.
        let selects = || {
            values(uri, "verbose")
                .chain(values(uri, "exclude"))
                .next()
                .is_some()
        };
        Some(match uri.path() {
            "/version" => Page::Version,
            "/health" => Page::Health,
            "/livez" if selects() => Page::Checks(LIVE),
            "/livez" => Page::Live,
            "/readyz" if selects() => Page::Checks(READY),
            path => {
                let (all, name) = match path.rsplit_once('/')? {
                    ("/livez", name) => (LIVE, name),
                    ("/readyz", name) => (READY, name),
                    _ => return None,
                };
                Page::Checks(std::slice::from_ref(
                    all.iter().find(|(known, _)| *known == name)?,
                ))
            }
        })
    }

    pub(super) async fn answer(self, service: Arc<Service>, uri: Uri) -> Response {
        match self {
            Page::Version => ([(header::CONTENT_TYPE, "application/json")], versions()).into_response(),
            Page::Live if service.node.is_open() => "ok\n".into_response(),
            Page::Live => (StatusCode::SERVICE_UNAVAILABLE, errors::STOPPED.message).into_response(),
            Page::Health => {
                let (status, health, reason) = match health(&service, &uri).await {
                    Ok(()) => (
                        StatusCode::OK,
                        "true",
                        backlog(&service).await.unwrap_or_default(),
                    ),
                    Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason.to_string()),
                };
                service.calls.checked_health(status == StatusCode::OK);
                (status, Json(json!({"health": health, "reason": reason}))).into_response()
            }
            Page::Checks(checks) => report(&service, checks, &uri).await,
        }
    }
}

/// The answer to any request of the API v2, as an error of that API. Its code is that of an internal error: with "key not
/// found", a client would take the store for empty.
pub(super) fn no_version_2() -> Response {
    let error = json!({
        "errorCode": 300,
        "message": "raftkv does not serve the API v2 of etcd",
        "cause": "use a client of the API v3",
        "index": 0,
    });
    (StatusCode::NOT_FOUND, Json(error)).into_response()
}

/// Runs the checks that are not excluded. Their lines are shown on request, and if one has failed.
async fn report(service: &Service, checks: &[(&str, Check)], uri: &Uri) -> Response {
    let (mut lines, mut has_failed) = (String::new(), false);
    for (name, check) in checks {
        if values(uri, "exclude").any(|excluded| excluded == *name) {
            continue;
        }
        let outcome = explained(service, check.run(service).await).await;
        has_failed |= outcome.is_err();
        lines += &match outcome {
            Ok(()) => format!("[+]{name} ok\n"),
            Err(reason) => format!("[-]{name} failed: {reason}\n"),
        };
    }
    if has_failed {
        (StatusCode::SERVICE_UNAVAILABLE, lines).into_response()
    } else if values(uri, "verbose").next().is_some() {
        (lines + "ok\n").into_response()
    } else {
        "ok\n".into_response()
    }
}

impl Check {
    async fn run(self, service: &Service) -> Health {
        match self {
            Check::SerializableRead => Ok(service.probe().await.map(drop)?),
            Check::LinearizableRead => Ok(service.catch_up().await.map(drop)?),
            Check::DataCorruption => check_alarms(service, |name| name == "CORRUPT").await,
            Check::NonLearner => match service.probe().await?.role {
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
    explained(service, read.run(service).await).await
}

/// Describes the backlog or overload of the node, if it has one.
async fn backlog(service: &Service) -> Option<String> {
    service.statistics().await.ok()?.backlog.explanation()
}

/// Adds the node's own reason to etcd's fixed texts for a node that does not serve, or not in time.
async fn explained(service: &Service, health: Health) -> Health {
    match health {
        Err(error) if error.downcast_ref() == Some(&errors::STOPPED) => {
            let status = service.statistics().await?.node.status;
            match status.not_ready_because.filter(|_| !status.ready) {
                Some(reason) => Err(format!("{error}: {reason}").into()),
                None => Err(error),
            }
        }
        Err(error) if error.downcast_ref() == Some(&errors::TIMED_OUT) => match backlog(service).await {
            Some(reason) => Err(format!("{error}: {reason}").into()),
            None => Err(error),
        },
        other => other,
    }
}

/// Checks the alarms that affect this node. In etcd each alarm stops the writes of all members. Here the others serve
/// on, and a load balancer has to keep them.
async fn check_alarms(service: &Service, counts: impl Fn(&str) -> bool) -> Health {
    let statistics = service.statistics().await?;
    let (alarms, own) = (&statistics.alarms, &statistics.member_id);
    let mut raised = [
        ("NOSPACE", alarms.refuses_puts || alarms.no_space.contains(own)),
        ("CORRUPT", alarms.corrupt.contains(own)),
    ]
    .into_iter();
    let raised = raised.find(|(name, is_raised)| *is_raised && counts(name));
    raised.map_or(Ok(()), |(name, _)| Err(format!("ALARM {name}").into()))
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
