//! Reads from etcd. After a failure, calls continue at the next endpoint.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftkv_client::KeySpan;
use raftkv_client::connection::Trust;
use raftkv_etcd::messages::{
    AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty, Event, KeyValue, Lease,
    LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse,
    ResponseHeader, SnapshotResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use raftkv_etcd::{COMPACTED, Channel, Code, Message, Status, Streaming};
use raftkv_tls::{Addresses, ClientTls, HandshakeError, TlsFiles};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

use super::MigrationError;
use super::leases::CONCURRENT_LEASES;
use crate::output::progress;

const EXPOSED_PASSWORD: &str = "the password was not sent, because it would leave this machine unencrypted. Connect with \
    TLS (--etcd-ca), or, if nobody else can read this network, pass --trusted-network or set KVCTL_TRUSTED_NETWORK=true";

const RANGE: &str = "/etcdserverpb.KV/Range";
const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";

/// The lowest key, and as the end of a range: no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

const PAGE_KEYS: i64 = 2000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit of a call, and the silence after which a watch is opened again.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which failed calls are repeated.
const PATIENCE: Duration = Duration::from_secs(90);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const SNAPSHOT_ATTEMPTS: u32 = 3;

#[derive(Args, Clone, Debug)]
pub(super) struct SourceFlags {
    /// Client addresses of etcd, separated by commas: HOST:PORT or URLs
    #[arg(long, value_name = "ENDPOINTS", value_delimiter = ',', required_unless_present = "abandon", value_parser = endpoint)]
    from_etcd: Vec<Endpoint>,
    /// Authority that has signed the certificates of etcd; turns TLS on
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_ca", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// Private key of --etcd-cert
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// User of etcd, who must be allowed to read all keys. Revisions and users are kept only with the role root
    #[arg(
        long,
        value_name = "NAME:PASSWORD",
        env = "KVCTL_ETCD_USER",
        hide_env_values = true
    )]
    etcd_user: Option<String>,
    /// Copy keys that etcd protects although any client of this cluster can read them
    #[arg(long)]
    allow_public: bool,
}

impl SourceFlags {
    /// The name and the password of `--etcd-user`.
    pub(super) fn user(&self) -> Option<(&str, &str)> {
        self.etcd_user.as_deref()?.split_once(':')
    }

    /// An etcd that protects its keys can be read only with credentials.
    fn needs_protection(&self) -> bool {
        (self.etcd_cert.is_some() || self.user().is_some()) && !self.allow_public
    }
}

#[derive(Clone, Debug)]
struct Endpoint {
    address: String,
    needs_tls: bool,
}

fn endpoint(text: &str) -> Result<Endpoint, &'static str> {
    let (scheme, address) = text.split_once("://").unwrap_or(("http", text));
    let address = address.trim_end_matches('/');
    let has_port = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if !has_port || !["http", "https"].contains(&scheme) {
        return Err("expected a host and a port, such as etcd1:2379");
    }
    Ok(Endpoint {
        address: address.to_owned(),
        needs_tls: scheme == "https",
    })
}

/// Opens connections to the endpoints in turn.
struct Dialler {
    endpoints: Vec<Endpoint>,
    tls: Option<ClientTls>,
    trust: Trust,
    user: Option<AuthenticateRequest>,
}

impl Dialler {
    fn new(flags: SourceFlags, trust: Trust) -> Result<Dialler, Box<dyn Error>> {
        // Errors name the endpoint, and would show the password.
        if flags
            .from_etcd
            .iter()
            .any(|endpoint| endpoint.address.contains('@'))
        {
            return Err("--from-etcd contains a login: remove it, and use --etcd-user".into());
        }
        if flags.etcd_ca.is_none() && flags.from_etcd.iter().any(|endpoint| endpoint.needs_tls) {
            return Err("an https endpoint needs --etcd-ca".into());
        }
        let files = TlsFiles {
            certificate: flags.etcd_cert,
            key: flags.etcd_key,
            authorities: flags.etcd_ca,
            revoked: None,
        };
        let user = flags
            .etcd_user
            .as_deref()
            .filter(|user| !user.is_empty())
            .map(|user| user.split_once(':').ok_or("--etcd-user needs NAME:PASSWORD"));
        if let Some(Ok((_, password))) = user {
            crate::connection::password::warn_about(password, "of --etcd-user");
        }
        Ok(Dialler {
            endpoints: flags.from_etcd,
            tls: files
                .authorities
                .is_some()
                .then(|| ClientTls::for_grpc(files))
                .transpose()?,
            trust,
            user: user.transpose()?.map(|(name, password)| AuthenticateRequest {
                name: name.to_owned(),
                password: password.to_owned(),
            }),
        })
    }

    /// Connects to the next endpoint that answers.
    async fn dial(&mut self) -> Result<Channel, Status> {
        let mut reasons = Vec::new();
        for _ in 0..self.endpoints.len() {
            let address = self.endpoints[0].address.clone();
            self.endpoints.rotate_left(1);
            // The lookup has a time limit of its own, because a silent name server would use up this one.
            let opened = match Addresses::resolve(&address).await {
                Ok(addresses) => timeout(CONNECT_TIMEOUT, self.open(&address, &addresses)).await,
                Err(error) => Ok(Err(error.into())),
            };
            match opened {
                Ok(Ok(channel)) => return Ok(channel),
                Ok(Err(error)) => reasons.push(format!("{address}: {error}")),
                Err(_) => reasons.push(format!("{address}: no answer within {CONNECT_TIMEOUT:?}")),
            }
        }
        let message = format!(
            "{}; check --from-etcd, --etcd-ca and --etcd-user",
            reasons.join("; ")
        );
        Err(Status::new(Code::Unavailable, message))
    }

    async fn open(&self, address: &str, addresses: &Addresses) -> Result<Channel, Box<dyn Error>> {
        let connect = |socket: SocketAddr| async move {
            match self.user.is_some() && self.tls.is_none() && !self.trust.covers(socket.ip()) {
                true => Err(io::Error::other(EXPOSED_PASSWORD)),
                false => TcpStream::connect(socket).await,
            }
        };
        let tcp = addresses.race(connect).await?;
        tcp.set_nodelay(true)?;
        // One type for both streams, because HTTP/2 is compiled again for each type.
        let (stream, scheme) = match &self.tls {
            None => (Either::Left(tcp), "http"),
            Some(tls) => {
                let (config, host) = tls.connector(address)?;
                let stream = TlsConnector::from(config).connect(host, tcp).await;
                let explained = |error: std::io::Error| {
                    error
                        .downcast()
                        .map_or_else(HandshakeError::Io, HandshakeError::Tls)
                };
                (Either::Right(stream.map_err(explained)?), "https")
            }
        };
        let mut channel = Channel::new(stream, format!("{scheme}://{address}")).await?;
        channel.metadata.insert("hasleader", "true".parse()?);
        if let Some(user) = &self.user {
            let login: AuthenticateResponse = channel.call("/etcdserverpb.Auth/Authenticate", user).await?;
            channel.metadata.insert("token", login.token.parse()?);
        }
        channel.call::<RangeResponse>(RANGE, &probe(0)).await?;
        Ok(channel)
    }
}

/// The cheapest read of a revision.
fn probe(revision: i64) -> RangeRequest {
    RangeRequest {
        key: ZERO,
        revision,
        count_only: true,
        ..RangeRequest::default()
    }
}

/// A cluster of etcd.
pub(super) struct Source {
    dialler: Dialler,
    channel: Channel,
    watch: Option<Streaming>,
    /// Events have the former record of their key.
    wants_previous: bool,
    needs_protection: bool,
}

impl Source {
    pub(super) async fn connect(flags: &SourceFlags, trust: Trust) -> Result<Source, MigrationError> {
        let mut dialler =
            Dialler::new(flags.clone(), trust).map_err(|error| MigrationError::Flags(error.to_string()))?;
        let channel = dialler.dial().await.map_err(MigrationError::Source)?;
        Ok(Source {
            dialler,
            channel,
            watch: None,
            wants_previous: false,
            needs_protection: flags.needs_protection(),
        })
    }

    async fn call<R: Message>(&mut self, path: &str, request: &impl Message) -> Result<R, Status> {
        let begun = Instant::now();
        loop {
            match in_time(self.channel.call(path, request)).await {
                Err(status) if is_temporary(&status) && begun.elapsed() < PATIENCE => {
                    sleep(RETRY_PAUSE).await
                }
                outcome => return outcome,
            }
            if let Ok(channel) = self.dialler.dial().await {
                self.channel = channel;
            }
        }
    }

    /// Makes concurrent calls. Returns the responses in the order of the requests.
    async fn call_all<R: Message>(
        &mut self,
        path: &'static str,
        requests: &[impl Message + Clone],
    ) -> Result<Vec<R>, Status> {
        let mut responses = Vec::with_capacity(requests.len());
        for requests in requests.chunks(CONCURRENT_LEASES) {
            let calls = Vec::from_iter(requests.iter().cloned().map(|request| {
                let channel = self.channel.clone();
                tokio::spawn(async move { timeout(CALL_TIMEOUT, channel.call::<R>(path, &request)).await })
            }));
            for (request, call) in requests.iter().zip(calls) {
                responses.push(match call.await {
                    Ok(Ok(Ok(response))) => response,
                    _ => self.call(path, request).await?,
                });
            }
        }
        Ok(responses)
    }

    /// Returns whether etcd has this revision and all later changes.
    pub(super) async fn has_history_from(&mut self, revision: i64) -> Result<bool, Status> {
        match self.call::<RangeResponse>(RANGE, &probe(revision)).await {
            Err(status) if status == COMPACTED => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }

    /// Reads single keys at a revision.
    pub(super) async fn records(
        &mut self,
        keys: &[Bytes],
        revision: i64,
    ) -> Result<Vec<Option<KeyValue>>, Status> {
        let requests = Vec::from_iter(keys.iter().map(|key| RangeRequest {
            key: key.clone(),
            revision,
            ..RangeRequest::default()
        }));
        let responses = self.call_all::<RangeResponse>(RANGE, &requests).await?;
        Ok(responses
            .into_iter()
            .map(|mut response| response.kvs.pop())
            .collect())
    }

    /// Reads whether authentication is enabled, and the auth revision. `None`: etcd does not tell, as 3.4.
    pub(super) async fn auth_status(&mut self) -> Result<Option<(bool, u64)>, Status> {
        match self
            .call::<AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", &Empty {})
            .await
        {
            Ok(status) => Ok(Some((status.enabled, status.auth_revision))),
            Err(status) if is_temporary(&status) => Err(status),
            Err(_) => Ok(None),
        }
    }

    /// Downloads a snapshot into a temporary file without a name.
    pub(super) async fn snapshot(&mut self) -> Result<File, MigrationError> {
        let mut attempts_left = SNAPSHOT_ATTEMPTS;
        loop {
            // This finds a working endpoint, whose member then has all earlier writes.
            self.header().await.map_err(MigrationError::Source)?;
            attempts_left -= 1;
            match self.download().await {
                Err(MigrationError::Source(status)) if !is_temporary(&status) => {
                    let reason = format!("etcd refuses a snapshot, which needs the role root ({status})");
                    return Err(MigrationError::NewRevisions(reason));
                }
                Err(MigrationError::Source(_)) if attempts_left > 0 => sleep(RETRY_PAUSE).await,
                outcome => return outcome,
            }
        }
    }

    async fn download(&self) -> Result<File, MigrationError> {
        let unwritable = |error| {
            let directory = std::env::temp_dir();
            MigrationError::NewRevisions(format!(
                "the snapshot of etcd cannot be stored in {} ({error}); set TMPDIR",
                directory.display()
            ))
        };
        let mut file = tempfile::tempfile().map_err(unwritable)?;
        let shown = progress::bytes();
        let begun = self
            .channel
            .download("/etcdserverpb.Maintenance/Snapshot", &Empty {});
        let mut pieces = in_time(begun).await.map_err(MigrationError::Source)?;
        while let Some(piece) = in_time(pieces.next::<SnapshotResponse>())
            .await
            .map_err(MigrationError::Source)?
        {
            file.write_all(&piece.blob).map_err(unwritable)?;
            shown.inc(piece.blob.len() as u64);
        }
        Ok(file)
    }

    /// Returns whether the copied keys must be kept from anonymous clients.
    pub(super) fn needs_protection(&self) -> bool {
        self.needs_protection
    }

    /// Lets the next changes begin at any revision, optionally with the former records of their keys.
    pub(super) fn rewind(&mut self, wants_previous: bool) {
        (self.watch, self.wants_previous) = (None, wants_previous);
    }

    /// Reads the id of the cluster and its latest revision.
    pub(super) async fn header(&mut self) -> Result<ResponseHeader, Status> {
        Ok(self
            .call::<RangeResponse>(RANGE, &probe(0))
            .await?
            .header
            .unwrap_or_default())
    }

    /// Reads the first keys of a range. Also returns the rest of the range, if it has more keys.
    pub(super) async fn page(
        &mut self,
        span: KeySpan,
        revision: i64,
    ) -> Result<(RangeResponse, Option<KeySpan>), Status> {
        let request = RangeRequest {
            key: span.from.max(ZERO),
            range_end: span.to.clone().unwrap_or(ZERO),
            limit: PAGE_KEYS,
            revision,
            ..RangeRequest::default()
        };
        let page: RangeResponse = self.call(RANGE, &request).await?;
        let rest = page.kvs.last().filter(|_| page.more).map(|last| KeySpan {
            from: [&last.key[..], &[0]].concat().into(),
            to: span.to,
        });
        Ok((page, rest))
    }

    /// Waits for the events of the next revisions. `revision` is the last one that an earlier call returned.
    ///
    /// The watch covers all keys, so each revision has an event. Progress notifications would not do: older
    /// versions of etcd send them before the events.
    pub(super) async fn changes_after(&mut self, revision: i64) -> Result<Vec<Event>, Status> {
        self.changes_within(revision, None).await
    }

    /// Like [`Source::changes_after`], but returns no events after the silence `wait`.
    pub(super) async fn changes_within(
        &mut self,
        revision: i64,
        wait: Option<Duration>,
    ) -> Result<Vec<Event>, Status> {
        let mut events = Vec::new();
        while events.len() < PAGE_KEYS as usize {
            let Some(watch) = &mut self.watch else {
                if !events.is_empty() {
                    break;
                }
                self.open_watch(revision).await?;
                continue;
            };
            let patience = if events.is_empty() {
                wait.unwrap_or(CALL_TIMEOUT)
            } else {
                Duration::ZERO
            };
            match timeout(patience, watch.next::<WatchResponse>()).await {
                Ok(Ok(Some(response))) if response.compact_revision > 0 => return Err(COMPACTED),
                Ok(Ok(Some(response))) if response.canceled => {
                    return Err(Status::new(Code::Canceled, response.cancel_reason));
                }
                Ok(Ok(Some(response))) => events.extend(response.events),
                Err(_) if !events.is_empty() || wait.is_some() => break,
                Ok(Ok(None) | Err(_)) | Err(_) => {
                    self.watch = None;
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
        Ok(events)
    }

    async fn open_watch(&mut self, after: i64) -> Result<(), Status> {
        // This finds a working endpoint. It also fails if etcd has compacted at the next revision, whose
        // deletes some versions would omit.
        self.call::<RangeResponse>(RANGE, &probe(after)).await?;
        let create = WatchCreateRequest {
            key: ZERO,
            range_end: ZERO,
            start_revision: after + 1,
            prev_kv: self.wants_previous,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest {
            create_request: Some(create),
            ..WatchRequest::default()
        };
        match timeout(
            CALL_TIMEOUT,
            self.channel.stream("/etcdserverpb.Watch/Watch", &request),
        )
        .await
        {
            Ok(Ok(watch)) => self.watch = Some(watch),
            Ok(Err(status)) if !is_temporary(&status) => return Err(status),
            Ok(Err(_)) | Err(_) => sleep(RETRY_PAUSE).await,
        }
        Ok(())
    }

    pub(super) async fn leases(&mut self) -> Result<Vec<Lease>, Status> {
        Ok(self
            .call::<LeaseLeasesResponse>("/etcdserverpb.Lease/LeaseLeases", &Empty {})
            .await?
            .leases)
    }

    /// The full time to live of each lease. One that has just ended gets etcd's minimum of two seconds.
    pub(super) async fn granted_ttls(&mut self, ids: &[i64]) -> Result<Vec<(i64, Duration)>, Status> {
        let longest = Duration::from_millis(raftkv_protocol::MAX_TTL_MS);
        let requests = Vec::from_iter(ids.iter().map(|&id| LeaseTimeToLiveRequest { id, keys: false }));
        let leases = self
            .call_all::<LeaseTimeToLiveResponse>(TIME_TO_LIVE, &requests)
            .await?;
        let ttl =
            |lease: &LeaseTimeToLiveResponse| Duration::from_secs(lease.granted_ttl.max(2).cast_unsigned());
        Ok(ids
            .iter()
            .zip(&leases)
            .map(|(id, lease)| (*id, ttl(lease).min(longest)))
            .collect())
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let outcome = timeout(CALL_TIMEOUT, call).await;
    outcome.unwrap_or(Err(Status::fixed(Code::Unavailable, "the call timed out")))
}

/// Returns whether a new connection or a new token may help.
fn is_temporary(status: &Status) -> bool {
    matches!(
        status.code,
        Code::Unavailable | Code::Unauthenticated | Code::DeadlineExceeded | Code::Canceled
    )
}
