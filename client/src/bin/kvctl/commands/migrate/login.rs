//! The login of a migration in this cluster.

use std::time::Duration;

use raftkv_client::{Client, ClientBuilder, Error, ErrorCode, Failure, RuleSource};

use super::source::SourceFlags;
use crate::connection::Options;
use crate::outcome::CommandError;

/// Minimum time-out of a request during a hold. It outlasts elections and restarts.
const PATIENCE: Duration = Duration::from_secs(90);

pub(super) struct Login {
    builder: ClientBuilder,
    timeout: Duration,
}

impl Login {
    /// Takes the user of etcd, unless `kvctl` has an identity of its own here. An open cluster ignores that login, and
    /// accepts it once it has etcd's users.
    pub(super) async fn choose(options: &Options, source: &SourceFlags) -> Result<Login, CommandError> {
        let (mut builder, timeout) = (options.secured_builder(), options.timeout);
        if let Some((user, password)) = source.user().filter(|_| options.login.builder().is_none()) {
            let identity = options.lasting_client()?.auth().whoami().await?;
            if identity.rules == RuleSource::None || identity.name.is_none() {
                builder = builder.password(user, password);
            }
        }
        let builder = builder.endpoints(options.endpoints()).timeout(timeout);
        Ok(Login { builder, timeout })
    }

    /// Logs in anew, and refuses a client that is no administrator.
    pub(super) async fn client(&self) -> Result<Client, CommandError> {
        let client = self.builder.clone().build()?;
        if client.auth().whoami().await?.is_administrator {
            return Ok(client);
        }
        let message = "a migration needs the right `admin` in this cluster: log in as a user with the role root, with \
                       --user, --token-file or --tls-cert";
        Err(Error::Rejected(Failure::new(ErrorCode::PermissionDenied, message)).into())
    }

    /// Like [`Login::client`], for a hold.
    pub(super) async fn patient_client(&self) -> Result<Client, CommandError> {
        Ok(self.client().await?.with_timeout(self.timeout.max(PATIENCE)))
    }
}
