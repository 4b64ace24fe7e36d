//! Parts that the command-line programs of this crate share. Not part of the library.

mod deleting;
mod parsing;

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use raftkv_protocol::{Address, ClusterId, DurationError, MAX_TTL_MS, Member, complete_address};
use raftkv_tls::token::Token;
use raftkv_tls::{ClientTls, TlsFiles};

pub use self::deleting::{delete_in_portions, delete_with_progress};
pub use self::parsing::{parse, parse_line, with_layout};
use crate::connection::{Connection, ConnectionError, Opening, TRUSTED_NETWORK_VARIABLE, Trust};
pub use crate::home::{described as described_clusters, is_about_a_stranger};
use crate::token::{TOKEN_FILE_VARIABLE, TOKEN_VARIABLE, TokenSetting, TokenSource};
use crate::url::Url;
use crate::{ClientBuilder, Error};

/// Default server of `kvctl` and `kvbench`: node1 by the naming convention of nodes.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:7001";

/// Environment variable that replaces `--endpoints`.
pub const ENDPOINTS_VARIABLE: &str = "KVCTL_ENDPOINTS";

/// Returns the servers to connect to first: those on the command line, else those of the environment, else
/// [`DEFAULT_ENDPOINT`].
#[must_use]
pub fn endpoints(typed: &[String]) -> Vec<String> {
    match typed {
        [] => endpoints_of_environment().unwrap_or_else(|| vec![DEFAULT_ENDPOINT.to_owned()]),
        typed => typed.to_vec(),
    }
}

/// Returns the servers listed in [`ENDPOINTS_VARIABLE`], or `None` if the variable is unset. An empty one gives an invalid
/// endpoint, so that a slip in a script does not select the local cluster. clap does not read the variable,
/// because it would show a flag that the environment sets as a required one.
#[must_use]
pub fn endpoints_of_environment() -> Option<Vec<String>> {
    let list = std::env::var_os(ENDPOINTS_VARIABLE)?;
    Some(listed(&list.to_string_lossy()))
}

fn listed(list: &str) -> Vec<String> {
    list.split(',').map(trimmed).collect()
}

/// Parses one server of a list, as `HOST:PORT`, without the spaces around the commas.
///
/// # Errors
/// Never. The client validates addresses, wherever the list comes from.
pub fn parse_endpoint(text: &str) -> Result<String, Infallible> {
    Ok(trimmed(text))
}

fn trimmed(text: &str) -> String {
    let text = text.trim();
    match Url::parse(text) {
        Some(_) => text.trim_end_matches('/').to_owned(),
        None => complete_address(text),
    }
}

/// Returns the endpoint of a member, in the form of the given ones: the URL of its HTTP port if they are all URLs.
/// A port that is open only to the member's own machine does not count.
#[must_use]
pub fn endpoint_of(member: &Member, given: &[String]) -> String {
    let is_loopback = |address: &Address| match address.0.parse::<std::net::SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.0.starts_with("localhost:"),
    };
    let urls: Option<Vec<Url<'_>>> = given.iter().map(|text| Url::parse(text)).collect();
    match (urls.as_deref(), &member.http) {
        (Some([url, ..]), Some(http)) if !is_loopback(http) || is_loopback(&member.address) => {
            format!("{}://{http}", if url.has_tls { "https" } else { "http" })
        }
        _ => member.address.to_string(),
    }
}

/// Environment variables that replace the TLS flags.
const TLS_CA_VARIABLE: &str = "KVCTL_TLS_CA";
const TLS_CERT_VARIABLE: &str = "KVCTL_TLS_CERT";
const TLS_KEY_VARIABLE: &str = "KVCTL_TLS_KEY";

/// Files for TLS, and the token. A variable that is set to an empty string counts as unset, as in
/// `KVCTL_TLS_CA= kvctl ...` and in templates of services.
#[derive(clap::Args, Clone, Debug, Default)]
#[command(next_help_heading = "TLS and tokens")]
pub struct TlsOptions {
    /// Certificates of the authorities that signed the servers' certificates (PEM). Turns TLS on
    #[arg(long, global = true, value_name = "FILE", env = TLS_CA_VARIABLE, value_parser = file_parser())]
    tls_ca: Option<PathBuf>,
    /// Client certificate (PEM), for servers that require one. Needs --tls-ca and --tls-key
    #[arg(long, global = true, value_name = "FILE", env = TLS_CERT_VARIABLE, value_parser = file_parser())]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", env = TLS_KEY_VARIABLE, value_parser = file_parser())]
    tls_key: Option<PathBuf>,
    // clap does not read the two variables, because each flag overrides both of them.
    /// Token from `kvctl token`. Other users of this machine can see a command line, so prefer the
    /// variable or a file. Default: $KVCTL_TOKEN
    #[arg(long, global = true, value_name = "TOKEN", conflicts_with = "token_file")]
    token: Option<Token>,
    /// File that contains the token. Default: $KVCTL_TOKEN_FILE
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Send passwords and tokens to other machines without TLS. Only for a network that nobody else can read. Default:
    /// on if $KVCTL_TRUSTED_NETWORK is true
    #[arg(long, global = true)]
    trusted_network: bool,
}

/// Opens connections that do not belong to a [`Client`](crate::Client).
#[derive(Debug)]
pub struct Dialler {
    tls: Option<ClientTls>,
    trust: Trust,
    token: Option<Token>,
}

impl Dialler {
    /// Connects to a node of `cluster`, or of any cluster.
    ///
    /// # Errors
    /// Those of [`Connection::open_with_token`].
    pub async fn open(
        &self,
        address: Address,
        cluster: Option<ClusterId>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        let opening = Opening {
            tls: self.tls.as_ref(),
            trust: self.trust,
            token: self.token.as_ref(),
            cluster,
            ..Opening::default()
        };
        Connection::open_as(address, opening, timeout).await
    }
}

/// Returns a parser that also accepts an empty path, which means no file.
fn file_parser() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// Returns the path, unless it is empty.
fn named(path: &Option<PathBuf>) -> Option<&PathBuf> {
    path.as_ref().filter(|path| !path.as_os_str().is_empty())
}

impl TlsOptions {
    /// Reports whether connections use TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.files().is_some()
    }

    /// Returns the files, or `None` for connections without TLS. Files that do not belong together are
    /// rejected when they are read.
    fn files(&self) -> Option<TlsFiles> {
        let [authorities, certificate, key] =
            [&self.tls_ca, &self.tls_cert, &self.tls_key].map(|path| named(path).cloned());
        let is_on = authorities.is_some() || certificate.is_some() || key.is_some();
        is_on.then_some(TlsFiles {
            certificate,
            key,
            authorities,
            revoked: None,
        })
    }

    /// Returns how far secrets may travel without TLS.
    #[must_use]
    pub fn trust(&self) -> Trust {
        match self.trusted_network {
            true => Trust::Network,
            false => Trust::of_environment(),
        }
    }

    /// Returns a dialler with these settings.
    ///
    /// # Errors
    /// When a file or the token can not be used.
    pub fn dialler(&self) -> Result<Dialler, Error> {
        let source = self.token_setting().map(TokenSource::open).transpose()?;
        let tls = self.files().map(ClientTls::new).transpose();
        Ok(Dialler {
            tls: tls.map_err(|error| Error::Tls(Arc::new(error)))?,
            trust: self.trust(),
            token: source.map(|source| source.current()),
        })
    }

    /// Returns the same settings as environment variables, for a child process
    /// that connects to the same servers.
    pub fn environment(&self) -> impl Iterator<Item = (&'static str, &OsStr)> {
        let variables = [
            (TLS_CA_VARIABLE, &self.tls_ca),
            (TLS_CERT_VARIABLE, &self.tls_cert),
            (TLS_KEY_VARIABLE, &self.tls_key),
        ];
        let files = variables
            .into_iter()
            .filter_map(|(name, path)| Some((name, named(path)?.as_os_str())));
        let trust = self
            .trusted_network
            .then_some((TRUSTED_NETWORK_VARIABLE, OsStr::new("true")));
        files.chain(trust).chain(match (&self.token, &self.token_file) {
            (Some(token), _) => vec![(TOKEN_VARIABLE, OsStr::new(token.secret()))],
            (None, Some(path)) => vec![
                (TOKEN_VARIABLE, OsStr::new("")),
                (TOKEN_FILE_VARIABLE, path.as_os_str()),
            ],
            (None, None) => Vec::new(),
        })
    }

    fn token_setting(&self) -> Option<TokenSetting> {
        match (&self.token, &self.token_file) {
            (Some(token), _) => Some(TokenSetting::Text(Ok(token.clone()))),
            (None, Some(path)) => Some(TokenSetting::File(path.clone())),
            (None, None) => TokenSetting::of_environment(),
        }
    }

    /// Applies the settings to a client's builder.
    pub fn apply(&self, builder: ClientBuilder) -> ClientBuilder {
        self.apply_certificates(builder.token_setting(self.token_setting()))
    }

    /// Reports whether a flag or variable supplies a token.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.token_setting().is_some()
    }

    /// Like [`TlsOptions::apply`], without the token.
    pub fn apply_certificates(&self, builder: ClientBuilder) -> ClientBuilder {
        let builder = builder.trust(self.trust());
        match self.files() {
            None => builder,
            Some(files) => builder.tls(files),
        }
    }
}

/// Turns `-name` and `-name=x` into `--name` and `--name=x` for the long flags of `program` and
/// its commands, so that flags may be written with one dash or two. Values of flags and
/// everything after `--` stay as they are.
fn double_dashes(mut program: clap::Command, arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    program.build();
    let find = |name: &str| find_flag(&program, name);
    let mut is_value = true; // the program's name stays as it is
    let mut is_verbatim = false;
    let mut turned = Vec::new();
    for argument in arguments {
        let is_literal = std::mem::take(&mut is_value) || is_verbatim;
        let text = argument.to_str().filter(|_| !is_literal).unwrap_or_default();
        is_verbatim |= text == "--";
        let bare = text.strip_prefix("--").or_else(|| text.strip_prefix('-'));
        let (name, value) = bare.map_or(("", None), |bare| match bare.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (bare, None),
        });
        match (find(name), bare) {
            (Some(flag), Some(bare)) => {
                is_value = flag.get_action().takes_values() && value.is_none();
                turned.push(format!("--{bare}").into());
            }
            _ => turned.push(argument),
        }
    }
    turned
}

/// Returns the long flag with this name, of the command or of one of its subcommands.
fn find_flag<'a>(command: &'a clap::Command, name: &str) -> Option<&'a clap::Arg> {
    let own = command.get_arguments().find(|flag| flag.get_long() == Some(name));
    own.or_else(|| {
        command
            .get_subcommands()
            .find_map(|within| find_flag(within, name))
    })
}

/// Parses a duration such as `500ms`, `2s`, `1.5s`, `1h30m` or `7d`.
///
/// # Errors
/// A message for the user, if the text is not a duration, has no unit, or exceeds the maximum of 36,500 days.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match raftkv_protocol::parse_duration(text) {
        Ok(duration) if duration <= Duration::from_millis(MAX_TTL_MS) => Ok(duration),
        Ok(_) | Err(DurationError::TooLong) => Err(format!(
            "{text:?} is too long: the maximum is 36500d (a hundred years)"
        )),
        Err(error) => Err(format!("{text:?} {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_dash_or_two_mean_the_same_and_values_stay_as_they_are() {
        let program = clap::Command::new("p")
            .arg(clap::Arg::new("list").long("list").global(true))
            .subcommand(clap::Command::new("get").arg(clap::Arg::new("raw").long("raw").num_args(0)));
        for (line, expected) in [
            ("p -list a get -raw k", "p --list a get --raw k"),
            ("p --list=a get -list=-raw", "p --list=a get --list=-raw"),
            ("p -list -raw get -other -5 -h", "p --list -raw get -other -5 -h"),
            ("p get -- -raw -list", "p get -- -raw -list"),
            ("-list p", "-list p"),
        ] {
            let turned = double_dashes(program.clone(), line.split(' ').map(Into::into));
            let expected: Vec<OsString> = expected.split(' ').map(Into::into).collect();
            assert_eq!(turned, expected, "{line}");
        }
    }

    #[test]
    fn a_file_that_is_set_to_nothing_is_not_set() {
        let options = |[ca, cert, key]: [&str; 3]| TlsOptions {
            tls_ca: Some(ca.into()),
            tls_cert: Some(cert.into()),
            tls_key: Some(key.into()),
            ..TlsOptions::default()
        };
        assert!(!options(["", "", ""]).is_on());
        assert_eq!(options(["", "", ""]).environment().count(), 0);
        assert!(options(["ca", "", ""]).is_on());
        assert!(options(["", "cert", "key"]).dialler().is_err(), "never plain");
    }

    #[test]
    fn durations_end_at_a_hundred_years() {
        assert_eq!(parse_duration("36499d24h"), Ok(Duration::from_millis(MAX_TTL_MS)));
        for text in ["200000d", "36501d", "9999999999999999999999h"] {
            let refusal = parse_duration(text).expect_err(text);
            assert!(refusal.contains("is too long"), "{text}: {refusal}");
        }
    }

    #[test]
    fn a_list_of_servers_may_have_spaces_and_an_empty_one_names_nobody() {
        let both = vec!["a:1".to_owned(), "b:2".to_owned()];
        assert_eq!(listed("a:1,b:2"), both);
        assert_eq!(listed(" a:1 , b:2 "), both);
        assert_eq!(listed(""), [""]);
    }
}
