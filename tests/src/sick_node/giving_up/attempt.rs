//! A call that is given up, in each of the ways that clients have.

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_etcd::messages::{Done, Empty};
use raftkv_etcd::{Channel, Message};
use raftkv_tls::{ClientTls, TlsFiles};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy_bidirectional, duplex};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

/// Time after which a client gives up, and the same as a deadline.
const TIMEOUT: Duration = Duration::from_millis(500);
const DEADLINE: &str = "500m";

/// What a client can send before it has to wait.
const BUFFER_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Gateway,
}

/// What the node sees of a client that gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaving {
    /// It cancels its stream of gRPC, or closes its connection to the gateway.
    Cancels,
    /// It resets its connection.
    Resets,
    /// Nothing, as if the client were behind the same partition.
    Vanishes,
}

/// How a client calls, and gives up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Way {
    pub(super) protocol: Protocol,
    pub(super) has_tls: bool,
    pub(super) has_deadline: bool,
    pub(super) leaving: Leaving,
}

impl Way {
    pub(super) fn all() -> impl Iterator<Item = Way> {
        let mut ways = Vec::new();
        for protocol in [Protocol::Grpc, Protocol::Gateway] {
            for (has_tls, has_deadline) in [(false, false), (false, true), (true, false), (true, true)] {
                for leaving in [Leaving::Cancels, Leaving::Resets, Leaving::Vanishes] {
                    ways.push(Way {
                        protocol,
                        has_tls,
                        has_deadline,
                        leaving,
                    });
                }
            }
        }
        ways.into_iter()
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = if self.has_tls { "+tls" } else { "" };
        let deadline = if self.has_deadline { "+deadline" } else { "" };
        write!(f, "{:?}{tls}{deadline}+{:?}", self.protocol, self.leaving)
    }
}

/// The node that gets the calls.
pub(super) struct Target {
    pub(super) plain_port: u16,
    pub(super) tls_port: u16,
    pub(super) tls_files: TlsFiles,
}

impl Target {
    pub(super) fn is_listening(&self) -> bool {
        std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, self.plain_port)).is_ok()
    }
}

/// A method, with its paths in gRPC and in the gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct Method(pub(super) &'static str, pub(super) &'static str);

enum Client {
    Grpc(Channel),
    Gateway(DuplexStream),
}

/// The connection for one attempt.
pub(super) struct Attempt {
    way: Way,
    client: Client,
    /// The task that owns the socket.
    socket: JoinHandle<io::Result<()>>,
}

impl Attempt {
    pub(super) async fn connect(way: Way, target: &Target) -> Attempt {
        let port = if way.has_tls {
            target.tls_port
        } else {
            target.plain_port
        };
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .await
            .expect("the node listens");
        tcp.set_nodelay(true).expect("a socket");
        if way.leaving == Leaving::Resets {
            SockRef::from(&tcp)
                .set_linger(Some(Duration::ZERO))
                .expect("a socket");
        }
        let tls = way.has_tls.then(|| match way.protocol {
            Protocol::Grpc => ClientTls::for_grpc(target.tls_files.clone()),
            Protocol::Gateway => ClientTls::new(target.tls_files.clone()),
        });
        let (near, far) = duplex(BUFFER_BYTES);
        let socket = tokio::spawn(relay(far, tcp, tls.transpose().expect("a valid authority")));
        let client = match way.protocol {
            Protocol::Grpc => {
                let scheme = if way.has_tls { "https" } else { "http" };
                let channel = Channel::new(near, format!("{scheme}://127.0.0.1:{port}")).await;
                Client::Grpc(channel.expect("HTTP/2"))
            }
            Protocol::Gateway => Client::Gateway(near),
        };
        Attempt { way, client, socket }
    }

    /// Completes the handshakes with a call that changes nothing.
    pub(super) async fn warm_up(&mut self) {
        match &mut self.client {
            Client::Grpc(channel) => {
                let status = channel.call::<Done>("/etcdserverpb.Maintenance/Status", &Empty {});
                status.await.expect("a status");
            }
            Client::Gateway(stream) => {
                let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n";
                stream.write_all(request).await.expect("an open connection");
                while stream.read_u8().await.expect("an answer") != b'}' {}
            }
        }
    }

    /// Makes these calls at once, and gives them up. The gateway takes only one.
    pub(super) async fn give_up<M: Message + Clone>(self, Method(grpc, gateway): Method, requests: &[M]) {
        let Attempt { way, client, socket } = self;
        let is_cancelled = way.leaving == Leaving::Cancels;
        // The calls of the other clients stay open until the socket is reset, or the row ends.
        match client {
            Client::Grpc(mut channel) => {
                if way.has_deadline {
                    channel
                        .metadata
                        .insert("grpc-timeout", DEADLINE.parse().expect("ASCII"));
                }
                let (sender, requests) = (channel.clone(), requests.to_vec());
                let calls = tokio::spawn(async move {
                    join_all(requests.iter().map(|request| sender.call::<Done>(grpc, request))).await;
                });
                tokio::time::sleep(TIMEOUT).await;
                if is_cancelled {
                    calls.abort();
                }
                keep(channel);
            }
            Client::Gateway(mut stream) => {
                let mut body = String::new();
                M::write(&requests[0], &mut body);
                let deadline = if way.has_deadline {
                    format!("Grpc-Timeout: {DEADLINE}\r\n")
                } else {
                    String::new()
                };
                let length = body.len();
                let request = format!(
                    "POST {gateway} HTTP/1.1\r\nHost: localhost\r\n{deadline}Content-Length: {length}\r\n\r\n{body}"
                );
                stream
                    .write_all(request.as_bytes())
                    .await
                    .expect("an open connection");
                tokio::time::sleep(TIMEOUT).await;
                if !is_cancelled {
                    keep(stream);
                }
            }
        }
        if way.leaving == Leaving::Resets {
            socket.abort();
        }
    }
}

/// Keeps a connection open for as long as the runtime exists.
fn keep(connection: impl Send + 'static) {
    tokio::spawn(async move {
        let _open = connection;
        std::future::pending::<()>().await;
    });
}

/// Passes on the bytes of a client, and their end. With TLS that is the alert `close_notify`.
async fn relay(mut client: DuplexStream, mut tcp: TcpStream, tls: Option<ClientTls>) -> io::Result<()> {
    let Some(tls) = tls else {
        return copy_bidirectional(&mut client, &mut tcp).await.map(drop);
    };
    let (config, host) = tls.connector("127.0.0.1:1").map_err(io::Error::other)?;
    let mut stream = TlsConnector::from(config).connect(host, tcp).await?;
    copy_bidirectional(&mut client, &mut stream).await.map(drop)
}
