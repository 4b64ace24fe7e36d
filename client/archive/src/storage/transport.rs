//! The HTTP client of a bucket. That of the library limits the total time of a request, which no large file meets on
//! a slow link. This one limits the time without progress.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, Client, NoProxy, Proxy, Request, Response};
use tokio::sync::watch;
use tokio::time::timeout;

use super::authorities::Authorities;

/// Size of the pieces in which a request is sent, in bytes.
const PIECE_BYTES: usize = 16 << 10;
/// The system takes this many bytes of a request before it has sent them, so their progress cannot be seen.
const BUFFER_BYTES: usize = 4 << 20;
/// The limit is extended by its own length for each such amount in the buffer, in bytes.
const BYTES_PER_LIMIT: usize = 512 << 10;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Creates the clients for the bucket and for its credentials.
#[derive(Debug)]
pub(super) struct Connector(pub(super) Arc<Authorities>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let transport = self.transport(options);
        let failed = |source| object_store::Error::Generic {
            store: "HTTP",
            source,
        };
        transport.map(HttpClient::new).map_err(failed)
    }
}

impl Connector {
    fn transport(&self, options: &ClientOptions) -> Result<Transport, Failure> {
        let setting = |key| options.get_config_value(&key);
        let duration = |key, name: &str| {
            let duration = humantime::parse_duration(&setting(key).unwrap_or_default());
            duration.map_err(|_| format!("{name} must be a duration, such as 30s"))
        };
        let agent = setting(Key::UserAgent);
        let mut builder = Client::builder()
            .user_agent(
                agent
                    .as_deref()
                    .unwrap_or(concat!("kvctl/", env!("CARGO_PKG_VERSION"))),
            )
            .http1_only()
            .https_only(!is_on(setting(Key::AllowHttp)))
            .connect_timeout(duration(Key::ConnectTimeout, "AWS_CONNECT_TIMEOUT")?);
        builder = match is_on(setting(Key::AllowInvalidCertificates)) {
            true => builder.tls_danger_accept_invalid_certs(true),
            false => builder.tls_backend_preconfigured(self.0.client_config()),
        };
        if let Some(url) = setting(Key::ProxyUrl) {
            let excluded = setting(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        }
        Ok(Transport {
            client: builder.build()?,
            limit: duration(Key::Timeout, "AWS_TIMEOUT")?,
        })
    }
}

/// Reads a switch as the library does.
pub(super) fn is_on(setting: Option<String>) -> bool {
    setting.is_some_and(|text| ["1", "true", "on", "yes", "y"].contains(&&*text.to_lowercase()))
}

#[derive(Debug)]
struct Transport {
    client: Client,
    /// Longest time without progress.
    limit: Duration,
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let url = head.uri.to_string().parse();
        let url = url.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let mut request = Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        let mut answer = self.send(request, body.collect().await?.to_bytes()).await?;
        let (status, headers) = (answer.status(), std::mem::take(answer.headers_mut()));
        let pieces = stream::try_unfold((answer, self.limit), |(mut answer, limit)| async move {
            let piece = timeout(limit, answer.chunk()).await.map_err(|_| stalled(limit))?;
            Ok::<_, Failure>(piece?.map(|piece| (piece, (answer, limit))))
        });
        let body =
            Body::wrap_stream(pieces).map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
        let mut response = HttpResponse::new(HttpResponseBody::new(body));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }
}

impl Transport {
    /// Sends a request, and waits for the head of its answer.
    async fn send(&self, mut request: Request, body: Bytes) -> Result<Response, HttpError> {
        let (progress, mut taken) = watch::channel(0);
        *request.body_mut() = Some(match body.len() {
            ..=PIECE_BYTES => body.into(),
            length => {
                request.headers_mut().insert(CONTENT_LENGTH, length.into());
                Body::wrap_stream(stream::iter((0..length).step_by(PIECE_BYTES).map(move |start| {
                    let end = length.min(start + PIECE_BYTES);
                    progress.send_replace(end);
                    Ok::<_, io::Error>(body.slice(start..end))
                })))
            }
        });
        let mut answer = std::pin::pin!(self.client.execute(request));
        loop {
            let buffered = BUFFER_BYTES.min(*taken.borrow_and_update());
            let limit = self.limit.saturating_mul(1 + (buffered / BYTES_PER_LIMIT) as u32);
            tokio::select! {
                biased;
                answer = &mut answer => return answer.map_err(|error| repeatable(error.without_url())),
                Ok(()) = taken.changed() => {}
                () = tokio::time::sleep(limit) => return Err(repeatable(stalled(limit))),
            }
        }
    }
}

/// The library repeats a request after such an error. That is safe for all requests of an archive.
fn repeatable(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error)
}

fn stalled(limit: Duration) -> io::Error {
    let text = format!("the server has made no progress for {limit:?}");
    io::Error::new(ErrorKind::TimedOut, text)
}
