//! A web service that sells seats. docs/applications/rust-services.md explains it.

#[cfg(test)]
mod tests;

use std::env;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use raftkv_client::{Applied, Client, Error, Mirror, Revision, TypedValue, to_json};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

#[derive(Debug, Deserialize, Serialize)]
struct Booking {
    name: String,
}

/// Clones share the connections of the client, and the keys of the mirror.
#[derive(Clone)]
struct App {
    client: Client,
    config: Mirror,
}

impl App {
    async fn new(client: Client) -> Result<App, Error> {
        let config = client.mirror("config/").await?;
        Ok(App { client, config })
    }
}

fn status_of(error: &Error) -> StatusCode {
    match (error, error.applied()) {
        (Error::ConditionFailed { .. }, _) => StatusCode::CONFLICT,
        (_, Applied::No) => StatusCode::SERVICE_UNAVAILABLE,
        (_, Applied::Unknown) => StatusCode::GATEWAY_TIMEOUT,
    }
}

async fn book(
    State(app): State<App>,
    Path(seat): Path<String>,
    Json(booking): Json<Booking>,
) -> Result<StatusCode, StatusCode> {
    let config = app.config.current().map_err(|error| status_of(&error))?;
    let sales = config
        .get("config/sales")
        .map_err(|error| status_of(&error.into()))?;
    if sales.is_some_and(|sales| sales.value == "closed") {
        return Err(StatusCode::FORBIDDEN);
    }
    let value = to_json(&booking).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    // Revision 0 means that the key must not exist, so only one of two buyers gets the seat.
    let set = app.client.set(format!("seats/{seat}"), value);
    let written = set.if_revision(Revision(0)).await;
    written.map_err(|error| status_of(&error))?;
    Ok(StatusCode::CREATED)
}

async fn show(State(app): State<App>, Path(seat): Path<String>) -> Result<Json<Booking>, StatusCode> {
    let record = app.client.get(format!("seats/{seat}")).await;
    let record = record.map_err(|error| status_of(&error))?;
    let booking = record.ok_or(StatusCode::NOT_FOUND)?.json();
    booking.map(Json).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

async fn ready(State(app): State<App>) -> StatusCode {
    match app.config.current() {
        Ok(_) if app.config.age() < Duration::from_secs(30) => StatusCode::OK,
        Ok(_) | Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = env::var("KVCTL_ENDPOINTS").unwrap_or_else(|_| "127.0.0.1:7001".to_owned());
    let builder = Client::builder().endpoints(endpoints.split(','));
    let router = Router::new()
        .route("/seats/{seat}", get(show).put(book))
        .route("/readyz", get(ready))
        .with_state(App::new(builder.token_from_environment().build()?).await?);
    Ok(axum::serve(TcpListener::bind("127.0.0.1:3000").await?, router).await?)
}
