//! Configuration of a client.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, complete_address};
use raftkv_tls::{ClientTls, TlsFiles};

use crate::client::{Attempts, Client};
use crate::connection::Trust;
use crate::endpoint::Dialling;
use crate::error::Error;
use crate::home::Home;
use crate::login::{Credentials, PasswordLogin};
use crate::silence::Silence;
use crate::token::{TokenSetting, TokenSource};
use crate::url::{Url, is_host_and_port};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Upper limit of the time-out, so that a very long one does not overflow the clock.
pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(86_400);

/// Default number of connections to each server. More connections do not increase throughput, and each costs
/// the server a read and a write per batch.
const DEFAULT_CONNECTIONS: NonZeroUsize = NonZeroUsize::MIN;

/// Builder of a [`Client`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    timeout: Option<Duration>,
    connections: NonZeroUsize,
    attempts: Attempts,
    writes: Writes,
    tls: Option<TlsFiles>,
    trust: Trust,
    /// The cluster that the client belongs to from its start.
    cluster: Option<ClusterId>,
    token: Option<TokenSetting>,
    /// Used only without a token.
    password: Option<Arc<PasswordLogin>>,
}

/// Guarantee for writes whose answer was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writes {
    /// The write is not sent again, and the request fails with [`crate::Error::OutcomeUnknown`]. This mode
    /// needs no session. It suits programs that start, write once and exit, in large numbers.
    AtMostOnce,
    /// The write is sent again in the same session until the time-out, and is applied only once. The outcome
    /// is unknown only if the time-out passes.
    #[default]
    ExactlyOnce,
}

impl ClientBuilder {
    pub(crate) fn new() -> ClientBuilder {
        ClientBuilder {
            endpoints: Vec::new(),
            timeout: None,
            connections: DEFAULT_CONNECTIONS,
            attempts: Attempts::default(),
            writes: Writes::default(),
            tls: None,
            trust: Trust::default(),
            cluster: None,
            token: None,
            password: None,
        }
    }

    /// Adds servers to connect to first, as `host:port`. One is enough, because the client learns the other
    /// members from it; more of them help if that one is down. If they belong to different clusters, the requests of a new
    /// client fail with [`Error::Rejected`] (`bad_request`), and a running client stays with its cluster.
    ///
    /// An endpoint can also be the URL of an HTTP port: `http://host:port`, or `https://host:port` with
    /// [TLS](ClientBuilder::tls). A client that has only URLs connects to no other address, so give it several.
    pub fn endpoints<S: Into<String>>(mut self, endpoints: impl IntoIterator<Item = S>) -> ClientBuilder {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// Sets the maximum duration of a request, including all attempts. Maximum: one day. The default is 5 s,
    /// which a new client counts from the first answer to the lookup of its endpoints' names.
    pub fn timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.timeout = Some(timeout.min(LONGEST_TIMEOUT));
        self
    }

    /// Sets the number of connections to each server, which are used in turn. Default: 1, which is enough for
    /// thousands of tasks.
    pub fn connections(mut self, connections: NonZeroUsize) -> ClientBuilder {
        self.connections = connections;
        self
    }

    /// Sets the maximum number of attempts for a request, where repeating it is safe.
    /// Default: no limit until the time-out.
    pub fn attempts(mut self, attempts: NonZeroUsize) -> ClientBuilder {
        self.attempts.limit = Some(attempts);
        self
    }

    /// Stops counting [attempts](ClientBuilder::attempts) once a server has answered that it knows no leader.
    /// A request then waits for an election until its time-out, but still fails early if no server runs.
    pub fn wait_for_leader(mut self) -> ClientBuilder {
        self.attempts.waits_for_leader = true;
        self
    }

    /// Sets the guarantee for writes whose answer was lost. Default: [`Writes::ExactlyOnce`].
    ///
    /// The client and its clones share one session in each runtime. The first write opens it and waits for
    /// that (one more log entry). It expires a minute after the last write, or after two time-outs if that is
    /// longer. The cluster stores the result of each write until the client has received it, and at most
    /// 100,000 sessions, so share a client instead of creating one per task.
    pub fn writes(mut self, writes: Writes) -> ClientBuilder {
        self.writes = writes;
        self
    }

    /// Connects with TLS only. The client trusts servers whose certificates were signed by these authorities
    /// for the host name that it connects to, and presents its own certificate if there is one. Files are
    /// read again when they change. Default: connections without TLS.
    pub fn tls(mut self, files: TlsFiles) -> ClientBuilder {
        self.tls = Some(files);
        self
    }

    /// Lets the client send passwords and tokens to other machines without [TLS](ClientBuilder::tls). Use it only if nobody
    /// else can read the network. By default, a new client fails with [`Error::Rejected`] (`permission_denied`) instead, and
    /// one that has reached its cluster through a loopback address stays there.
    pub fn trusted_network(mut self) -> ClientBuilder {
        self.trust = Trust::Network;
        self
    }

    /// Makes the client behave as if it had reached this cluster before. Unstable.
    #[doc(hidden)]
    pub fn home(mut self, cluster: ClusterId) -> ClientBuilder {
        self.cluster = Some(cluster);
        self
    }

    /// Identifies the client by a token from `kvctl token`. The token is sent only over TLS, to a loopback address, or on a
    /// [trusted network](ClientBuilder::trusted_network). Requests and watches fail with [`Error::Rejected`]
    /// (`permission_denied`) if the server does not accept it.
    pub fn token(mut self, token: impl AsRef<str>) -> ClientBuilder {
        self.token = Some(TokenSetting::Text(token.as_ref().parse()));
        self
    }

    /// Like [`ClientBuilder::token`], with the token in a file. The file is read again for each new
    /// connection, so the token can be replaced while the program runs. If the old token ends before the new
    /// one is there, requests fail, but watches, mirrors and waits for locks that have begun keep trying.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> ClientBuilder {
        self.token = Some(TokenSetting::File(path.into()));
        self
    }

    /// Uses the token in the environment variable `KVCTL_TOKEN`, or else in the file that `KVCTL_TOKEN_FILE`
    /// names. `KVCTL_TRUSTED_NETWORK=true` acts like [`ClientBuilder::trusted_network`]. A variable that is unset or empty
    /// changes nothing.
    pub fn token_from_environment(self) -> ClientBuilder {
        self.trust(Trust::of_environment())
            .token_setting(TokenSetting::of_environment())
    }

    /// Identifies the client as a user of the cluster, instead of a token that was set before. The client logs in
    /// when it first connects, and again if that login has ended. While authentication is disabled, it connects
    /// without a name. Requests and watches fail with [`Error::Rejected`] (`permission_denied`) if the password
    /// is wrong. The password is sent only where a [token](ClientBuilder::token) would be.
    pub fn password(mut self, user: impl Into<String>, password: impl Into<String>) -> ClientBuilder {
        self.token = None;
        self.password = Some(Arc::new(PasswordLogin::new(user.into(), password.into())));
        self
    }

    pub(crate) fn trust(self, trust: Trust) -> ClientBuilder {
        match trust {
            Trust::ThisMachine => self,
            Trust::Network => self.trusted_network(),
        }
    }

    pub(crate) fn token_setting(mut self, setting: Option<TokenSetting>) -> ClientBuilder {
        self.token = setting.or(self.token);
        self
    }

    /// Creates the client. It connects when it is first used.
    ///
    /// # Errors
    /// If no endpoint was given, an endpoint is neither `host:port` nor a usable URL, or a certificate file or the token can not
    /// be used.
    pub fn build(self) -> Result<Client, Error> {
        let endpoints = self
            .endpoints
            .iter()
            .map(|text| address(text, self.tls.is_some()))
            .collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::NoEndpoints);
        }
        let tls = self.tls.map(ClientTls::new).transpose();
        let tls = tls.map_err(|error| Error::Tls(Arc::new(error)))?.map(Arc::new);
        let credentials = match self.token {
            Some(setting) => Some(Credentials::Token(Arc::new(TokenSource::open(setting)?))),
            None => self.password.map(Credentials::Password),
        };
        let timeout = self.timeout.unwrap_or(DEFAULT_TIMEOUT);
        let home = Home::new(&endpoints, tls.clone(), timeout);
        if let Some(cluster) = self.cluster {
            home.move_to(cluster);
        }
        let client = Client::new(
            &endpoints,
            Dialling {
                connections: self.connections,
                tls,
                trust: self.trust,
                credentials,
                silence: Silence::default(),
                home,
            },
            self.attempts,
            timeout,
            self.writes,
        );
        Ok(match self.timeout {
            Some(_) => client,
            None => client.with_default_timeout(),
        })
    }
}

fn address(endpoint: &str, has_tls: bool) -> Result<Address, Error> {
    let text = &*complete_address(endpoint);
    match is_host_and_port(text) || Url::parse(text).is_some_and(|url| url.has_tls == has_tls) {
        true => Ok(Address::from(text)),
        false => Err(Error::InvalidEndpoint {
            endpoint: without_login(endpoint),
        }),
    }
}

/// Hides the user and password of a URL, because errors are logged.
fn without_login(endpoint: &str) -> String {
    match (endpoint.split_once("://"), endpoint.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) if !scheme.contains('@') => format!("{scheme}://***@{host}"),
        (_, Some((_, host))) => format!("***@{host}"),
        (_, None) => endpoint.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_host_and_port() {
        assert!(address("http://host:80", true).is_err(), "never plain");
        let address = |text| address(text, false);
        for valid in [
            "127.0.0.1:7001",
            "node1.example:1",
            "[::1]:7001",
            "http://host:80/",
        ] {
            assert_eq!(address(valid).ok(), Some(Address::from(valid)));
        }
        assert_eq!(address("node2").ok(), Some(Address::from("127.0.0.1:7002")));
        assert_eq!(address("host").ok(), Some(Address::from("host:7001")));
        for invalid in [
            "",
            "7001",
            ":7001",
            "host:",
            "host:0",
            "host:65536",
            "https://host:80",
            "unix://host:80",
            "a:1 b:2",
        ] {
            assert!(
                matches!(address(invalid), Err(Error::InvalidEndpoint { .. })),
                "{invalid}"
            );
        }
    }

    #[test]
    fn the_error_for_an_endpoint_does_not_repeat_a_password() {
        for endpoint in ["http://ann:se@cret@host:80", "https://ann:secret@host"] {
            let message = address(endpoint, false).expect_err("a login").to_string();
            assert!(
                message.contains("***@host") && message.contains("--user"),
                "{message}"
            );
            assert!(!message.contains("cret"), "{message}");
        }
    }

    #[test]
    fn a_client_needs_an_endpoint() {
        let outcome = ClientBuilder::new().build();
        assert!(matches!(outcome, Err(Error::NoEndpoints)));
    }
}
