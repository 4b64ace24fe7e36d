//! `kvctl user passwd`

use clap::Args;
use raftkv_client::{Auth, RuleSource};

use super::Change;
use crate::connection::Options;
use crate::connection::password::NewPassword;
use crate::connection::password::current::CurrentPassword;
use crate::outcome::CommandError;

const FORCE: &str = "Confirm a password that seems to contain a comment, quotes or stray white space, or that is followed \
                     by more lines. With --no-password: confirm that no administrator can log in afterwards";

/// Change your own password, or set that of a user
///
/// The logins with the old password end; named tokens stay. Your own change needs your current password.
/// Administrators can name any user, and need no current password then.
///
/// Example: kvctl --user alice user passwd
#[derive(Args, Debug)]
#[command(mut_arg("force", |flag| flag.help(FORCE)))]
pub(crate) struct Passwd {
    /// Name of the user. Default: the one that is logged in
    #[arg(required_if_eq("no_password", "true"))]
    name: Option<String>,
    #[command(flatten)]
    current: CurrentPassword,
    #[command(flatten)]
    password: NewPassword,
}

impl Passwd {
    /// Returns the auth revision after the change.
    pub(crate) async fn run(&self, options: &Options, auth: &Auth) -> Result<u64, CommandError> {
        // This call waits for a lagging node, so it comes first.
        auth.status().await?;
        let identity = auth.whoami().await?;
        let own = identity.name.filter(|_| identity.rules == RuleSource::Users);
        let can_set = identity.is_administrator && !self.current.is_given();
        match (&self.name, &own) {
            (None, Some(own)) => self.change_own(options, auth, own).await,
            (Some(name), Some(own)) if name == own && !can_set => self.change_own(options, auth, own).await,
            (Some(_), _) if self.current.is_given() => Err(CommandError::Usage(
                "--current-password-file is only for the user that is logged in",
            )),
            (Some(name), _) => self.set(auth, name).await,
            (None, None) => Err(CommandError::Usage(
                "no user of the cluster is logged in: add --user NAME, or name the user whose password is set",
            )),
        }
    }

    async fn change_own(&self, options: &Options, auth: &Auth, name: &str) -> Result<u64, CommandError> {
        let current = self.current.read(&options.login)?;
        let new = self.password.read(name)?;
        let new = new.ok_or(CommandError::Usage("only an administrator can remove a password"))?;
        Ok(auth.change_password(&current, &new).await?)
    }

    async fn set(&self, auth: &Auth, name: &str) -> Result<u64, CommandError> {
        let password = self.password.read(name)?;
        if password.is_none() && !self.password.force {
            Change::RemovePassword(name).confirm(auth).await?;
        }
        Ok(auth.set_password(name, password.as_deref()).await?)
    }
}
