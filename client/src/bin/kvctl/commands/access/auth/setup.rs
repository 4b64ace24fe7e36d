//! `kvctl auth setup`

use clap::Args;
use raftkv_client::{AuthError, AuthFailure, Client, Error, ErrorCode, RuleSource};
use raftkv_protocol::ROOT;

use crate::connection::Options;
use crate::connection::password::NewPassword;
use crate::outcome::Trouble;

/// Create the user root, set its password and enable authentication, as far as that is not done yet
///
/// The command is for scripts, and can be repeated. The logins of root stay valid if its password is the same.
///
/// Example: kvctl auth setup --new-password-file root.password
#[derive(Args, Debug)]
pub(super) struct Setup {
    #[command(flatten)]
    password: NewPassword,
}

impl Setup {
    /// Returns the auth revision afterwards.
    pub(super) async fn run(&self, options: &Options) -> Result<u64, Trouble> {
        let Some(password) = self.password.read(ROOT)? else {
            return Err(Trouble::Usage(
                "auth setup needs a password; without one, use kvctl user add and kvctl auth enable",
            ));
        };
        let auth = options.client()?.auth();
        let status = auth.status().await?;
        if status.rules == RuleSource::Users {
            return match logs_in(options, &password).await? {
                true => Ok(status.revision),
                false => Ok(auth.set_password(ROOT, Some(&password)).await?),
            };
        }
        match auth.add_user(ROOT, Some(&password)).await {
            Err(AuthFailure::Refused(AuthError::UserExists)) => {
                auth.set_password(ROOT, Some(&password)).await?
            }
            added => added?,
        };
        auth.grant_role(ROOT, ROOT).await?;
        Ok(auth.enable().await?)
    }
}

/// Returns whether this is the password of root.
async fn logs_in(options: &Options, password: &str) -> Result<bool, Trouble> {
    let builder = Client::builder().password(ROOT, password);
    let builder = builder.endpoints(options.endpoints()).timeout(options.timeout);
    let client = options.tls.apply_certificates(builder).build()?;
    match client.auth().whoami().await {
        Ok(_) => Ok(true),
        Err(AuthFailure::Request(Error::Rejected(failure)))
            if failure.code == ErrorCode::PermissionDenied =>
        {
            Ok(false)
        }
        Err(other) => Err(other.into()),
    }
}
