//! `kvctl token`

use std::io::{self, IsTerminal};
use std::time::SystemTime;

use clap::{Args, Subcommand};
use raftkv_client::command_line::parse_duration;
use raftkv_tls::token::{Expiry, Token, TokenHash};
use serde_json::json;

use crate::arguments::{Format, Options};
use crate::outcome::{Outcome, Trouble};
use crate::output;

/// Create tokens, with which clients log in
///
/// A token is valid while its line is in the file of --access on the nodes. To revoke it, delete the line.
/// Nodes notice changes of the file within a second.
///
/// Example: kvctl token create alice --expires 90d
#[derive(Args, Debug)]
pub(crate) struct TokenArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print a random token, then its line for the file of --access. No server is contacted
    Create {
        /// Name of the client in the file of --access
        #[arg(value_parser = parse_name)]
        name: String,
        /// Validity such as 12h or 90d, or its end such as 2030-01-31T12:00:00Z. Default: unlimited
        #[arg(long, value_name = "WHEN", value_parser = parse_expiry)]
        expires: Option<Expiry>,
    },
}

impl TokenArguments {
    pub(crate) fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let Action::Create { name, expires } = &self.action;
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
    let expiry = match text.contains('-') {
        true => text.parse(),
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
        for text in ["0s", "90", "2001-01-31T12:00:00Z"] {
            assert!(parse_expiry(text).is_err(), "{text}");
        }
    }
}
