//! Flags for the expiry of the tokens that a login by password returns.

use clap::Args;

use super::time_unit;

/// Times after which the token of a login expires. Without them it lasts as long as its password.
#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "Logins")]
pub(crate) struct LoginFlags {
    /// Time after a login by password at which its token expires, such as 12h. All nodes need the same value.
    /// Default: never
    #[arg(long, value_name = "SECONDS", value_parser = period)]
    pub(crate) login_lifetime_seconds: Option<u64>,

    /// Time without a use at this node after which the token of a login expires, such as 5m. All nodes need the
    /// same value. Default: never
    #[arg(long, value_name = "SECONDS", value_parser = period)]
    pub(crate) login_idle_seconds: Option<u64>,
}

fn period(text: &str) -> Result<u64, String> {
    match time_unit::seconds(text)? {
        0 => Err("expected at least 1 second; without this setting, tokens do not expire".to_owned()),
        seconds => Ok(seconds),
    }
}
