//! `--auth-token` and `--auth-token-ttl`. raftkv signs its tokens with a replicated key, so only their times count.

use std::collections::BTreeMap;

use raftkv_protocol::parse_duration;

use super::InvalidEtcdSetting;
use super::sources::Value;

/// The time that etcd uses without `--auth-token-ttl` or with 0, and for `jwt` without `ttl`.
pub(super) const DEFAULT_SECONDS: u64 = 300;

/// A setting of raftkv with its seconds, and the value from which it comes.
type Expiry = (&'static str, u64, Value);

/// Returns the setting for the expiry of tokens, if any. Adds a note about each value that has no effect.
pub(super) fn expiry(
    (kind, ttl): (Option<Value>, Option<Value>),
    notes: &mut Vec<String>,
) -> Result<Option<Expiry>, InvalidEtcdSetting> {
    if let Some(kind) = kind
        && let Some(seconds) = lifetime(&kind.text).map_err(|problem| kind.invalid(problem))?
    {
        notes.push(format!(
            "{} only sets the lifetime of tokens: the keys are not read, and tokens of other issuers are refused",
            kind.origin
        ));
        notes.extend(ttl.map(|ttl| format!("{} has no effect with jwt, as in etcd", ttl.origin)));
        return Ok(Some(("login-lifetime-seconds", seconds, kind)));
    }
    let Some(ttl) = ttl else { return Ok(None) };
    match ttl.text.parse() {
        Ok(0) => Ok(Some(("login-idle-seconds", DEFAULT_SECONDS, ttl))),
        Ok(seconds) => Ok(Some(("login-idle-seconds", seconds, ttl))),
        Err(_) => Err(ttl.invalid(format_args!("expected whole seconds, not {:?}", ttl.text))),
    }
}

/// The seconds for which a token of this kind lasts; `None`: the kind is `simple`.
fn lifetime(text: &str) -> Result<Option<u64>, String> {
    let mut parts = text.split(',');
    let kind = parts.next();
    let options: Option<BTreeMap<_, _>> = parts.map(|option| option.split_once('=')).collect();
    let options = options.ok_or("each option after the first comma needs the form NAME=VALUE")?;
    let option = |name| options.get(name).copied().filter(|value| !value.is_empty());
    match (kind, option("priv-key"), option("ttl")) {
        (Some("simple"), ..) => Ok(None),
        // Such an etcd refuses all passwords.
        (Some("jwt"), None, _) => Err(
            "jwt without priv-key accepts only the tokens of another issuer, which raftkv cannot check: give the \
             users passwords or certificates, and remove the setting"
                .to_owned(),
        ),
        (Some("jwt"), _, None) => Ok(Some(DEFAULT_SECONDS)),
        (Some("jwt"), _, Some(ttl)) => match parse_duration(ttl) {
            Ok(ttl) => Ok(Some(ttl.as_secs().max(1))),
            Err(error) => Err(format!("the ttl {ttl:?} {error}")),
        },
        _ => Err("expected simple or jwt".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::config::Flags;

    /// The lifetime and the idle time with these flags.
    fn periods(flags: &str) -> Result<(Option<u64>, Option<u64>), String> {
        let arguments = ["etcd"].into_iter().chain(flags.split_whitespace());
        let read = Flags::read(arguments.map(OsString::from).collect(), &[].into_iter().collect());
        let logins = read.map_err(|error| error.to_string())?.logins;
        Ok((logins.login_lifetime_seconds, logins.login_idle_seconds))
    }

    #[test]
    fn the_times_of_tokens_are_those_of_etcd() {
        let jwt = "--auth-token jwt,priv-key=/opt/bitnami/etcd/certs/token/jwt-token.pem,sign-method=RS256";
        for (flags, expected) in [
            ("", (None, Some(300))),
            ("--auth-token simple", (None, Some(300))),
            ("--auth-token-ttl 20", (None, Some(20))),
            ("--auth-token simple,ttl=1s --auth-token-ttl 0", (None, Some(300))),
            (jwt, (Some(300), None)),
            (&format!("{jwt},ttl=10m"), (Some(600), None)),
            (
                &format!("{jwt},ttl=1h30m,other=1 --auth-token-ttl 20"),
                (Some(5400), None),
            ),
            (&format!("{jwt},ttl=500ms"), (Some(1), None)),
        ] {
            assert_eq!(periods(flags), Ok(expected), "{flags}");
        }
    }

    #[test]
    fn a_refusal_names_the_flag_and_the_cause() {
        for (flags, cause) in [
            ("--auth-token opaque", "--auth-token: expected simple or jwt"),
            ("--auth-token jwt,priv-key", "NAME=VALUE"),
            ("--auth-token jwt,pub-key=k,sign-method=RS256", "without priv-key"),
            (
                "--auth-token jwt,priv-key=k,ttl=600",
                "the ttl \"600\" is not a duration",
            ),
            ("--auth-token-ttl 5m", "--auth-token-ttl: expected whole seconds"),
        ] {
            let error = periods(flags).expect_err(flags);
            assert!(error.contains(cause), "{error}");
        }
    }
}
