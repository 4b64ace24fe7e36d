//! `kvctl token`

use std::io::{self, IsTerminal};
use std::time::SystemTime;

use clap::{Args, Subcommand};
use raftkv_client::TokenInfo;
use raftkv_client::command_line::parse_duration;
use raftkv_tls::token::{Expiry, Token, TokenHash};
use serde_json::json;

use crate::commands::access::auth;
use crate::commands::access::auth::{Change, Lockout};
use crate::connection::Options;
use crate::input::times::parse_time;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};

/// Issue, list and revoke tokens, with which users log in
///
/// A token has the rights of its user, until it expires or is revoked.
///
/// Example: kvctl token issue alice --expires 90d
#[derive(Args, Debug)]
pub(crate) struct TokenArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print a random token for a user of the cluster, and store its hash. All nodes accept it
    Issue {
        /// Name of the user
        #[arg(value_name = "USER")]
        holder: String,
        /// Name of the token, by which it is listed and revoked. Default: USER and a random suffix
        #[arg(long)]
        name: Option<String>,
        /// Validity such as 12h or 90d, or its end such as 2030-01-31T12:00:00Z. Default: unlimited
        #[arg(long, value_name = "WHEN", value_parser = parse_expiry)]
        expires: Option<Expiry>,
    },
    /// Print the tokens of the cluster's users, without their secrets
    List,
    /// Delete a token of the cluster. Its connections end on all nodes
    Revoke {
        /// Name of the token, as shown by list
        name: String,
        #[command(flatten)]
        lockout: Lockout,
    },
    /// Print a random token and its line, only for nodes with a file of --access. No server is contacted
    ForAccessFile(FileToken),
}

#[derive(Args, Debug)]
struct FileToken {
    /// Name of the client in the file
    #[arg(value_parser = parse_name)]
    name: String,
    /// Validity such as 12h or 90d, or its end such as 2030-01-31T12:00:00Z. Default: unlimited
    #[arg(long, value_name = "WHEN", value_parser = parse_expiry)]
    expires: Option<Expiry>,
}

impl TokenArguments {
    /// Reports whether the command contacts no server.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.action, Action::ForAccessFile(_))
    }

    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = || options.client().map(|client| client.auth());
        match &self.action {
            Action::ForAccessFile(FileToken { name, expires }) => create(options, name, *expires),
            Action::Issue {
                holder,
                name,
                expires,
            } => {
                let random = || default_name(holder, fastrand::u32(..).to_be_bytes());
                let name = name.clone().unwrap_or_else(random);
                let token = auth()?
                    .issue_token(&name, holder, expires.map(Expiry::time))
                    .await?;
                print_issued(options.output, &name, holder, &token, *expires)
            }
            Action::List => list(options.output, &auth()?.tokens().await?),
            Action::Revoke { name, lockout } => {
                let auth = auth()?;
                lockout.check(&auth, Change::RevokeToken(name)).await?;
                auth::changed(options.output, auth.revoke_token(name).await?)
            }
        }
    }
}

/// Returns a name for a token of this user.
pub(crate) fn default_name(user: &str, suffix: [u8; 4]) -> String {
    format!("{user}-{:08x}", u32::from_be_bytes(suffix))
}

fn print_issued(
    format: Format,
    name: &str,
    user: &str,
    token: &Token,
    expires: Option<Expiry>,
) -> Result<Outcome, CommandError> {
    let (token, expires) = (token.secret(), expires.map(|expiry| expiry.to_string()));
    output::write_change(&match format {
        Format::Json => {
            output::document(&json!({"name": name, "user": user, "token": token, "expires": expires}))
        }
        _ if io::stdout().is_terminal() => {
            let (name, user) = (auth::name(name), auth::name(user));
            format!(
                "Token {name} of {user}, for KVCTL_TOKEN or --token-file. It is shown only once:\n{token}\n"
            )
            .into_bytes()
        }
        _ => format!("{token}\n").into_bytes(),
    })?;
    Ok(Outcome::Done)
}

fn list(format: Format, tokens: &[TokenInfo]) -> Result<Outcome, CommandError> {
    let row = |token: &TokenInfo| {
        let expires = token.expires.map_or("-".to_owned(), auth::time);
        vec![
            auth::name(&token.name),
            auth::name(&token.user),
            auth::time(token.created),
            expires,
        ]
    };
    let object = |token: &TokenInfo| {
        let (created, expires) = (auth::time(token.created), token.expires.map(auth::time));
        json!({"name": token.name, "user": token.user, "created": created, "expires": expires})
    };
    let document = json!({ "tokens": tokens.iter().map(object).collect::<Vec<_>>() });
    auth::listing(
        format,
        &["NAME", "USER", "CREATED", "EXPIRES"],
        tokens.iter().map(row).collect(),
        &document,
    )
}

fn create(options: &Options, name: &str, expires: Option<Expiry>) -> Result<Outcome, CommandError> {
    let token = Token::generate()?;
    let token = token.secret();
    let expires = expires.map(|expiry| expiry.to_string());
    let mut line = format!("{name} token {}", TokenHash::of(token.as_bytes()));
    line.extend(expires.iter().map(|time| format!(" expires={time}")));
    if options.output == Format::Json {
        let created = json!({"name": name, "token": token, "line": line, "expires": expires});
        output::write(&output::document(&created))?;
        return Ok(Outcome::Done);
    }
    let text = match io::stdout().is_terminal() {
        true => format!(
            "Token of {name}, for KVCTL_TOKEN or --token-file. It is shown only once:\n{token}\n\n\
                 Line for the file of --access on every node:\n{line}\n\n\
                 The file also needs permissions, such as: {name} read,write app/\n"
        ),
        false => format!("{token}\n{line}\n"),
    };
    output::write(text.as_bytes())?;
    Ok(Outcome::Done)
}

/// Accepts names that need no encoding in the file.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_plain = |character: char| character.is_alphanumeric() || "-_.@".contains(character);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("use letters, digits, '-', '_', '.' and '@'"),
    }
}

fn parse_expiry(text: &str) -> Result<Expiry, String> {
    let now = SystemTime::now();
    let expiry = match text.contains(['-', ':', '@']) {
        true => Expiry::at(parse_time(text)?),
        false => Expiry::at(now + parse_duration(text)?),
    };
    match expiry.map_err(|error| error.to_string())? {
        expiry if expiry.time() > now => Ok(expiry),
        _ => Err("the token would be expired already: choose a later time".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_name_can_not_change_the_meaning_of_its_line() {
        assert!(parse_name("alice@example.com").is_ok());
        for name in ["", "*", "#a", "a admin\nb", "%61"] {
            assert!(parse_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn an_expiry_is_a_duration_or_a_future_time() {
        let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
        assert!(parse_expiry("23h").unwrap().time() < tomorrow);
        assert!(parse_expiry("25h").unwrap().time() > tomorrow);
        assert!(parse_expiry("2999-01-31T12:00:00Z").is_ok());
        assert_eq!(
            parse_expiry("2999-01-31 13:00 +0100"),
            parse_expiry("2999-01-31T12:00:00Z")
        );
        for text in ["0s", "90", "2001-01-31T12:00:00Z"] {
            assert!(parse_expiry(text).is_err(), "{text}");
        }
    }
}
