//! etcd's pages beside gRPC, which clients and health checks read.

use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use super::{CLUSTER_VERSION, Service, VERSION, errors};

#[derive(Clone, Copy, Debug)]
pub(super) enum Page {
    Version,
    Health,
    Live,
}

impl Page {
    pub(super) fn of(path: &str) -> Option<Page> {
        match path {
            "/version" => Some(Page::Version),
            "/health" => Some(Page::Health),
            "/livez" => Some(Page::Live),
            _ => None,
        }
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
                let mut parameters = uri.query().unwrap_or_default().split('&');
                let checked = match parameters.any(|parameter| parameter == "serializable=true") {
                    true => service.status().await.map(drop),
                    false => service.catch_up().await.map(drop),
                };
                let (status, health, reason) = match checked {
                    Ok(()) => (StatusCode::OK, "true", "".into()),
                    Err(status) => (StatusCode::SERVICE_UNAVAILABLE, "false", status.message),
                };
                (status, Json(json!({"health": health, "reason": reason}))).into_response()
            }
        }
    }
}
