//! The options of every command, and the clients that they describe.

pub(crate) mod each;
pub(crate) mod lease_times;
pub(crate) mod password;
pub(crate) mod rights;

use std::num::NonZeroUsize;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, ValueEnum};
use raftkv_client::command_line::{TlsOptions, endpoints, parse_duration, parse_endpoint};
use raftkv_client::{Client, ClientBuilder, ClusterId, Consistency, Error, ErrorCode, Writes};

use crate::output::Format;
use password::LoginOptions;

/// The default of `--timeout`, and of the library.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of every command, accepted before or after its name.
#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Options {
    /// Servers to connect to first, separated by commas. One is enough: it reports the others. With URLs of the
    /// HTTP port, which begin with http:// or https://, only the given ones are used. Default: $KVCTL_ENDPOINTS, else 127.0.0.1:7001
    #[arg(long, global = true, value_name = "HOST[:PORT],...", value_delimiter = ',', value_parser = parse_endpoint)]
    endpoints: Vec<String>,
    /// Output format
    #[arg(short, long, short_alias = 'w', alias = "write-out", global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Maximum duration of a request, including retries, such as 500ms or 5s
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    pub(crate) timeout: Duration,
    /// Consistency level of reads
    #[arg(long, global = true, value_enum, default_value_t = ReadConsistency::Linearizable)]
    pub(crate) consistency: ReadConsistency,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
    #[command(flatten)]
    pub(crate) login: LoginOptions,
    /// The cluster and the endpoints of [`Options::restrict_to`].
    #[arg(skip)]
    restricted: OnceLock<(ClusterId, Vec<String>)>,
}

/// Consistency level, as it is spelt on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReadConsistency {
    /// A read sees every write that was acknowledged before it began
    Linearizable,
    /// Like linearizable, but the leader does not ask a majority while it holds a leader lease. Needs a
    /// cluster that keeps leader leases
    LeaderLease,
    /// The first endpoint answers from its own state, which may be out of date
    Stale,
}

impl From<ReadConsistency> for Consistency {
    fn from(consistency: ReadConsistency) -> Consistency {
        match consistency {
            ReadConsistency::Linearizable => Consistency::Linearizable,
            ReadConsistency::LeaderLease => Consistency::LeaderLease,
            ReadConsistency::Stale => Consistency::Stale,
        }
    }
}

/// Sets a time-out. The default is left to the library, which begins it after the first lookup of the endpoints.
fn with_timeout(builder: ClientBuilder, timeout: Duration) -> ClientBuilder {
    match timeout == DEFAULT_TIMEOUT {
        true => builder,
        false => builder.timeout(timeout),
    }
}

impl Options {
    /// Returns the servers to connect to first.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        endpoints(
            self.restricted
                .get()
                .map_or(&self.endpoints, |(_, remaining)| remaining),
        )
    }

    /// Makes the later clients begin as clients of this cluster, and use only these endpoints.
    pub(crate) fn restrict_to(&self, cluster: ClusterId, endpoints: Vec<String>) {
        self.restricted
            .set((cluster, endpoints))
            .expect("a command chooses its cluster once");
    }

    /// Fails before a command has begun its work, if its clients would refuse the endpoints. It leaves all other failures
    /// to that work.
    pub(crate) async fn require_one_cluster(&self) -> Result<(), Error> {
        if self.endpoints().len() > 1
            && let Err(error) = self.client()?.checked_status().await
            && error.code() == Some(ErrorCode::BadRequest)
        {
            return Err(error);
        }
        Ok(())
    }

    /// Returns a client for one command. Somebody waits for the result, so the client tries every endpoint
    /// and makes two more attempts, but does not wait for servers that are down. It waits for a leader until
    /// the time-out. It writes at most once, without a session: opening one would be a second write, and the
    /// session would count against the limit for another minute.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        self.client_with_time(Duration::ZERO)
    }

    /// Returns a client like [`Options::client`], with a time-out of at least `min`.
    pub(crate) fn client_with_time(&self, min: Duration) -> Result<Client, Error> {
        let attempts = NonZeroUsize::MIN.saturating_add(self.endpoints().len() + 2);
        let builder = self
            .builder()
            .attempts(attempts)
            .wait_for_leader()
            .writes(Writes::AtMostOnce);
        with_timeout(builder, self.timeout.max(min)).build()
    }

    /// Returns a client for commands that survive failures: it retries until the time-out, and sends a write
    /// again whose answer was lost.
    pub(crate) fn lasting_client(&self) -> Result<Client, Error> {
        self.builder().build()
    }

    fn builder(&self) -> ClientBuilder {
        let builder = with_timeout(self.secured_builder().endpoints(self.endpoints()), self.timeout);
        match self.restricted.get() {
            Some((cluster, _)) => builder.home(*cluster),
            None => builder,
        }
    }

    /// Returns a builder with the certificates and the token or password, but without endpoints.
    pub(crate) fn secured_builder(&self) -> ClientBuilder {
        match self.login.builder() {
            Some(builder) => self.tls.apply_certificates(builder),
            None => self.tls.apply(Client::builder()),
        }
    }
}
