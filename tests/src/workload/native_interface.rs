//! Interface through the client library.

use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{Applied, Client, ClientBuilder, Error};
use raftkv_protocol::Condition;
use tokio::runtime::Runtime;

use super::interface::{Ended, Interface};
use crate::linearizability::{Action, Outcome};

/// Client of the whole cluster. It finds the leader itself, and retries where this is safe.
#[derive(Debug)]
pub struct NativeInterface {
    client: Client,
    runtime: Runtime,
}

impl NativeInterface {
    /// Returns a client that knows these native ports of 127.0.0.1.
    ///
    /// # Panics
    /// Panics if the system refuses the resources for a runtime.
    #[must_use]
    pub fn new(native_ports: &[u16], timeout: Duration) -> NativeInterface {
        NativeInterface::with_token(native_ports, timeout, None)
    }

    pub(super) fn with_token(
        native_ports: &[u16],
        timeout: Duration,
        token: Option<&str>,
    ) -> NativeInterface {
        NativeInterface::of(client(native_ports, timeout, token))
    }

    /// Wraps a client with other settings.
    ///
    /// # Panics
    /// Like [`NativeInterface::new`].
    #[must_use]
    pub fn of(client: Client) -> NativeInterface {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        NativeInterface {
            client,
            runtime: runtime.expect("a runtime for a client"),
        }
    }
}

/// Returns a client of these native ports of 127.0.0.1.
///
/// # Panics
/// Panics if there is no port, or if the token has a wrong form.
#[must_use]
pub fn client(native_ports: &[u16], timeout: Duration, token: Option<&str>) -> Client {
    let endpoints = native_ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let builder = Client::builder().endpoints(endpoints).timeout(timeout);
    let builder = token.into_iter().fold(builder, ClientBuilder::token);
    builder.build().expect("addresses of this form are valid")
}

impl Interface for NativeInterface {
    fn execute(&mut self, key: &Bytes, action: &Action) -> Ended {
        match self.runtime.block_on(ask(&self.client, key.clone(), action)) {
            Ok(outcome) => Ended::Answered(outcome),
            Err(Error::ConditionFailed { current }) => Ended::Answered(Outcome::ConditionFailed { current }),
            Err(error) => match error.applied() {
                Applied::No => Ended::Failed,
                Applied::Unknown => Ended::Unknown,
            },
        }
    }
}

async fn ask(client: &Client, key: Bytes, action: &Action) -> Result<Outcome, Error> {
    Ok(match action {
        Action::Get => match client.get(key).await? {
            Some(record) => Outcome::Found {
                value: record.value,
                mod_revision: record.mod_revision,
            },
            None => Outcome::NotFound,
        },
        Action::Put { value, condition } => {
            let set = client.set(key, value.clone());
            let set = match condition {
                Condition::Always => set,
                Condition::Absent => set.if_absent(),
                Condition::ModRevision(revision) => set.if_revision(*revision),
            };
            Outcome::Put { revision: set.await? }
        }
        Action::Delete { .. } => {
            let deleted = client.delete(key).await?;
            Outcome::Deleted {
                existed: deleted.existed,
                revision: deleted.revision,
            }
        }
    })
}
