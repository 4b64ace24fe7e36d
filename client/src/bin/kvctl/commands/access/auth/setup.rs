//! `kvctl auth setup`

use clap::Args;
use raftkv_client::{AuthError, AuthFailure, Client, Error, ErrorCode, RuleSource};
use raftkv_protocol::{BACKUP_ROLE, ROOT};

use super::user::grant;
use crate::connection::Options;
use crate::connection::password::NewPassword;
use crate::outcome::CommandError;

/// Create the user root, set its password and enable authentication, as far as that is not done yet
///
/// The command is for scripts, and can be repeated. The logins of root stay valid if its password is the same.
///
/// Example: kvctl auth setup --new-password-file root.password
#[derive(Args, Debug)]
#[command(mut_arg("no_password", |flag| flag.hide(true)))]
pub(super) struct Setup {
    #[command(flatten)]
    password: NewPassword,
    /// Set up this user with the role raftkv:backup instead. Root and authentication stay as they are
    #[arg(long, value_name = "NAME")]
    backup_user: Option<String>,
}

impl Setup {
    /// Returns the auth revision afterwards.
    pub(super) async fn run(&self, options: &Options) -> Result<u64, CommandError> {
        let (name, role) = match self.backup_user.as_deref() {
            None => (ROOT, ROOT),
            Some(name) if name == ROOT || name.contains(':') => {
                return Err(CommandError::Usage(
                    "--backup-user needs a name other than root, and without ':'",
                ));
            }
            Some(name) => (name, BACKUP_ROLE),
        };
        let Some(new) = self.password.read_unconfirmed(name)? else {
            return Err(CommandError::Usage(
                "auth setup needs a password; without one, use kvctl user add and kvctl auth enable",
            ));
        };
        let auth = options.client()?.auth();
        let status = auth.status().await?;
        // A script that repeats this command keeps working with the password that the user has, however that looks.
        let is_excused = new.doubt.is_some()
            && status.rules == RuleSource::Users
            && logs_in(options, name, &new.password).await?;
        let password = if is_excused { new.password } else { new.confirm()? };
        if status.rules == RuleSource::Users && name == ROOT {
            return match logs_in(options, name, &password).await? {
                true => Ok(status.revision),
                false => Ok(auth.set_password(name, Some(&password)).await?),
            };
        }
        match auth.add_user(name, Some(&password)).await {
            Ok(_) => {}
            Err(AuthFailure::Refused(AuthError::UserExists)) => {
                if status.rules != RuleSource::Users || !logs_in(options, name, &password).await? {
                    auth.set_password(name, Some(&password)).await?;
                }
            }
            Err(failure) => return Err(failure.into()),
        }
        let revision = grant(&auth, name, role).await?;
        match name == ROOT {
            true => Ok(auth.enable().await?),
            false => Ok(revision),
        }
    }
}

/// Returns whether this is the password of a user.
async fn logs_in(options: &Options, name: &str, password: &str) -> Result<bool, CommandError> {
    let builder = Client::builder().password(name, password);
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
