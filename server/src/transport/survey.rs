//! Asks another member for its status and its metrics, each on a short connection of its own.
//!
//! The status comes from the native port, which every member can reach. Metrics exist only on the HTTP port,
//! which can be disabled or closed to other machines.

use std::io;
use std::sync::{Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use raftkv_protocol::{
    Address, Answer, ClusterId, ConnectionContext, HandshakeReply, Hello, Member, MemberList,
    MemberTableRequest, NodeId, Request, RequestId, Speaker, Status, Welcome, decode_response,
    encode_request,
};
use raftkv_tls::{Addresses, HttpAnswer, Stream};
use tokio::net::TcpStream;

use super::handshake::{self, Incoming, closed, invalid};
use super::socket::{self, Read};
use super::tls::Tls;

/// Size limit of an answer. The metrics of a node have less than a fifth of it.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Time-out that the request states. A node answers it without waiting for anything.
const STATUS_TIMEOUT_MS: u32 = 1000;

/// Returns the status of a member. The caller limits the time.
///
/// # Errors
/// When the member does not answer, or another node has its address.
pub(crate) async fn status(
    member: &Member,
    cluster: Option<ClusterId>,
    tls: Option<&Tls>,
) -> io::Result<Box<Status>> {
    match status_at(&member.address, Some(member.identity), cluster, tls).await? {
        (node, status) if node == member.identity => Ok(status),
        _ => Err(io::Error::other(
            "a node with another data directory has its address",
        )),
    }
}

/// Returns identity and status of a node at an address, if possible of the `intended` one.
pub(super) async fn status_at(
    address: &Address,
    intended: Option<NodeId>,
    cluster: Option<ClusterId>,
    tls: Option<&Tls>,
) -> io::Result<(NodeId, Box<Status>)> {
    // Not as a peer: the end of a peer's connection means that its process has ended.
    let hello = Hello::new(Speaker::Client, cluster, None);
    let call = call(address, intended, tls, &hello).await?;
    Ok((call.welcome.node, call.status().await?))
}

/// The answer of a node that may be waiting for the import of etcd's data.
pub(crate) enum Greeting {
    Status(Box<Status>),
    /// The report that it has passed to [`handshake::refuse_while_importing`].
    Importing(Bytes),
}

/// Asks the node at an address for its status, or for its report. The caller limits the time.
pub(crate) async fn greet(address: &Address, tls: Option<&Tls>) -> io::Result<Greeting> {
    let hello = &stranger(tls);
    let attempt = |tcp| async move {
        let stream = secure(tcp, address, tls).await?;
        let replied = handshake::exchange(&stream, hello, MAX_ANSWER_BYTES).await;
        match replied.map_err(io::Error::other)? {
            (HandshakeReply::Welcome(welcome), incoming) => Ok(Greeting::Status(
                Call {
                    stream,
                    welcome,
                    incoming,
                }
                .status()
                .await?,
            )),
            (HandshakeReply::Rejection(rejection), mut incoming)
                if rejection.code == handshake::IMPORTING =>
            {
                Ok(Greeting::Importing(next_frame(&stream, &mut incoming).await?))
            }
            (HandshakeReply::Rejection(rejection), _) => Err(io::Error::other(rejection)),
        }
    };
    search(address, attempt, |_| true).await
}

/// The speaker of a member that only wants the handshake. A port without TLS refuses clients if those of the HTTP
/// port need certificates.
pub(super) fn visitor(tls: Option<&Tls>) -> Speaker {
    tls.map_or(Speaker::Forwarder, |_| Speaker::Client)
}

/// The hello of a node that is no member yet.
fn stranger(tls: Option<&Tls>) -> Hello {
    // A port that checks no certificates refuses clients if those of the HTTP port need one. At other ports, this node
    // may not count as one before it joins.
    match tls.is_some_and(Tls::checks_nodes) {
        true => Hello::new(Speaker::Client, None, None),
        false => Hello::new(Speaker::Forwarder, None, None),
    }
}

/// Returns the members and reservations that the node at an address knows. The caller limits the time.
pub(crate) async fn members(address: &Address, tls: Option<&Tls>) -> io::Result<MemberList> {
    let call = call(address, None, tls, &stranger(tls)).await?;
    let request = Request::MemberTable(MemberTableRequest::List.into());
    match call.ask(&request).await? {
        Answer::MemberTable(list) => (*list).map_err(io::Error::other),
        _ => Err(io::Error::other("the answer is not a list of members")),
    }
}

async fn next_frame(stream: &Stream, incoming: &mut Incoming) -> io::Result<Bytes> {
    loop {
        if let Some(frame) = incoming.next_frame()? {
            return Ok(frame);
        }
        if let Read::End = incoming.buffer.fill(stream).await? {
            return Err(closed());
        }
    }
}

/// A connection for one question, after its handshake.
pub(super) struct Call {
    stream: Stream,
    pub(super) welcome: Welcome,
    incoming: Incoming,
}

impl Call {
    async fn status(self) -> io::Result<Box<Status>> {
        match self.ask(&Request::Status).await? {
            Answer::Status(status) => Ok(status),
            _ => Err(io::Error::other("the answer is not a status")),
        }
    }

    pub(super) async fn ask(mut self, request: &Request) -> io::Result<Answer> {
        let mut bytes = BytesMut::new();
        encode_request(&mut bytes, RequestId(1), STATUS_TIMEOUT_MS, request);
        self.stream.write_all(&bytes).await?;
        let frame = next_frame(&self.stream, &mut self.incoming).await?;
        let (_, response) =
            decode_response(frame, &ConnectionContext::from(&self.welcome)).map_err(invalid)?;
        response.outcome.map_err(io::Error::other)
    }
}

/// Connects to the `intended` node. If it has none of the addresses of the name, the result can be another node.
pub(super) async fn call(
    address: &Address,
    intended: Option<NodeId>,
    tls: Option<&Tls>,
    hello: &Hello,
) -> io::Result<Call> {
    let attempt = |tcp| async move {
        let stream = secure(tcp, address, tls).await?;
        let greeted = handshake::send_hello(&stream, hello, MAX_ANSWER_BYTES).await;
        let (welcome, incoming) = greeted.map_err(io::Error::other)?;
        Ok(Call {
            stream,
            welcome,
            incoming,
        })
    };
    search(address, attempt, |call| {
        intended.is_none_or(|node| node == call.welcome.node)
    })
    .await
}

/// Returns the metrics of a member in the Prometheus text format. The caller limits the time.
///
/// # Errors
/// When the member has no HTTP port that this node can reach.
pub(crate) async fn metrics(member: &Member, tls: Option<&Tls>) -> io::Result<String> {
    let address = http_address(member)?;
    search(address, |tcp| metrics_on(tcp, address, member, tls), |_| true).await
}

async fn metrics_on(
    tcp: TcpStream,
    address: &Address,
    member: &Member,
    tls: Option<&Tls>,
) -> io::Result<String> {
    // The certificate of an HTTP port need not be that of a node.
    let stream = match tls {
        None => Stream::from(tcp),
        Some(tls) => tls.node().dial(tcp, &address.0).await.map_err(io::Error::other)?,
    };
    // An answer in HTTP/1.0 has no chunks, and ends with its connection.
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = BytesMut::new();
    while answer.len() <= MAX_ANSWER_BYTES {
        answer.reserve(16 << 10);
        if stream.read(&mut answer).await? == 0 {
            return metrics_in(&answer, member);
        }
    }
    Err(io::Error::other("the answer is too large"))
}

/// The HTTP address of a member, unless it has a meaning only on the machine of that member.
fn http_address(member: &Member) -> io::Result<&Address> {
    let is_loopback = |address: &Address| match address.0.parse::<std::net::SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.0.starts_with("localhost:"),
    };
    match &member.http {
        None => Err(io::Error::other("it has no HTTP port (--http)")),
        Some(http) if is_loopback(http) && !is_loopback(&member.address) => Err(io::Error::other(
            "its HTTP port is open to its own machine only (--http)",
        )),
        Some(http) => Ok(http),
    }
}

/// The body of an HTTP answer, if it has the metrics of `member`. An advertised address can be that of a load
/// balancer.
fn metrics_in(answer: &[u8], member: &Member) -> io::Result<String> {
    let answer = HttpAnswer::parse(answer).ok().flatten();
    let body = String::from_utf8_lossy(answer.map_or(&[][..], |answer| answer.body));
    match body.contains(&format!("raftkv_info{{id=\"{}\"", member.name)) {
        true => Ok(body.into_owned()),
        false => Err(io::Error::other(
            "its HTTP address did not return its metrics (--advertise-http)",
        )),
    }
}

/// Resolves a name, and tries its addresses until one has the wanted result. Otherwise it prefers another result to a
/// failed attempt, and that to a failed connection.
async fn search<T, F: Future<Output = io::Result<T>>>(
    address: &Address,
    attempt: impl Fn(TcpStream) -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> io::Result<T> {
    let addresses = Addresses::resolve(&address.0).await?;
    let best = Mutex::new(None);
    let (attempt, is_wanted, kept) = (&attempt, &is_wanted, &best);
    let at = |at| async move {
        let tcp = TcpStream::connect(at).await?;
        socket::configure(&tcp)?;
        match attempt(tcp).await {
            Ok(found) if is_wanted(&found) => Ok(found),
            other => {
                let mut best = kept.lock().unwrap_or_else(PoisonError::into_inner);
                *best = best.take().filter(Result::is_ok).or(Some(other));
                Err(io::ErrorKind::NotFound.into())
            }
        }
    };
    let found = addresses.race(at).await;
    found.or_else(|error| best.into_inner().ok().flatten().unwrap_or(Err(error)))
}

async fn secure(tcp: TcpStream, address: &Address, tls: Option<&Tls>) -> io::Result<Stream> {
    match tls {
        None => Ok(Stream::from(tcp)),
        Some(tls) => tls.dial(tcp, address).await.map_err(io::Error::other),
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::NodeId;

    use super::*;

    fn member(address: &str, http: Option<&str>) -> Member {
        Member {
            name: "n1".into(),
            identity: NodeId(1),
            address: address.into(),
            http: http.map(Address::from),
            voter: true,
        }
    }

    #[test]
    fn a_loopback_address_of_another_machine_is_not_used() {
        let is_used = |address, http| http_address(&member(address, http)).is_ok();
        assert!(is_used("127.0.0.1:7000", Some("127.0.0.1:8080")));
        assert!(is_used("n1.example:7000", Some("n1.example:8080")));
        assert!(!is_used("n1.example:7000", Some("[::1]:8080")));
        assert!(!is_used("n1.example:7000", None));
    }

    #[test]
    fn only_the_metrics_of_the_member_are_passed_on() {
        let member = member("n1.example:7000", None);
        let read = |body: &str| metrics_in(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes(), &member).ok();
        let own = "raftkv_info{id=\"n1\",version=\"1\"} 1\n";
        assert_eq!(read(own).as_deref(), Some(own));
        assert_eq!(read("raftkv_info{id=\"n10\",version=\"1\"} 1\n"), None);
        assert_eq!(read("<html>"), None);
    }
}
