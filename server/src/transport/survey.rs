//! Asks another member for its status and its metrics, each on a short connection of its own.
//!
//! The status comes from the native port, which every member can reach. Metrics exist only on the HTTP port,
//! which can be disabled or closed to other machines. Both requests work with all released versions.

use std::io;

use bytes::{Bytes, BytesMut};
use raftkv_protocol::{
    Address, Answer, ClusterId, ConnectionContext, HandshakeReply, Hello, Member, MemberList, NodeId,
    Request, RequestId, RosterRequest, Speaker, Status, Welcome, decode_response, encode_request,
};
use raftkv_tls::{Addresses, Stream};
use tokio::net::TcpStream;

use super::handshake::{self, Incoming, closed, invalid};
use super::socket::{self, Read};
use super::tls::Tls;

/// Size limit of an answer. The metrics of a node have less than a tenth of it.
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
    match status_at(&member.address, cluster, tls).await? {
        (node, status) if node == member.identity => Ok(status),
        _ => Err(io::Error::other(
            "a node with another data directory has its address",
        )),
    }
}

/// Returns identity and status of the node at an address.
pub(super) async fn status_at(
    address: &Address,
    cluster: Option<ClusterId>,
    tls: Option<&Tls>,
) -> io::Result<(NodeId, Box<Status>)> {
    let stream = connect(address, tls).await?;
    // Not as a peer: the end of a peer's connection means that its process has ended.
    let hello = Hello::new(Speaker::Client, cluster, None);
    let greeted = handshake::send_hello(&stream, &hello, MAX_ANSWER_BYTES).await;
    status_on(&stream, greeted.map_err(io::Error::other)?).await
}

/// The answer of a node that may be waiting for the import of etcd's data.
pub(crate) enum Greeting {
    Status(Box<Status>),
    /// The report that it has passed to [`handshake::refuse_while_importing`].
    Importing(Bytes),
}

/// Asks the node at an address for its status, or for its report. The caller limits the time.
pub(crate) async fn greet(address: &Address, tls: Option<&Tls>) -> io::Result<Greeting> {
    let stream = connect(address, tls).await?;
    let replied = handshake::exchange(&stream, &stranger(tls), MAX_ANSWER_BYTES).await;
    match replied.map_err(io::Error::other)? {
        (HandshakeReply::Welcome(welcome), incoming) => {
            Ok(Greeting::Status(status_on(&stream, (welcome, incoming)).await?.1))
        }
        (HandshakeReply::Rejection(rejection), mut incoming) if rejection.code == handshake::IMPORTING => {
            Ok(Greeting::Importing(next_frame(&stream, &mut incoming).await?))
        }
        (HandshakeReply::Rejection(rejection), _) => Err(io::Error::other(rejection)),
    }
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
    let stream = connect(address, tls).await?;
    let greeted = handshake::send_hello(&stream, &stranger(tls), MAX_ANSWER_BYTES).await;
    let request = Request::Roster(RosterRequest::List.into());
    match ask_on(&stream, greeted.map_err(io::Error::other)?, &request).await? {
        Answer::Roster(list) => (*list).map_err(io::Error::other),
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

async fn status_on(stream: &Stream, greeted: (Welcome, Incoming)) -> io::Result<(NodeId, Box<Status>)> {
    let node = greeted.0.node;
    match ask_on(stream, greeted, &Request::Status).await? {
        Answer::Status(status) => Ok((node, status)),
        _ => Err(io::Error::other("the answer is not a status")),
    }
}

pub(super) async fn ask_on(
    stream: &Stream,
    (welcome, mut incoming): (Welcome, Incoming),
    request: &Request,
) -> io::Result<Answer> {
    let mut bytes = BytesMut::new();
    encode_request(&mut bytes, RequestId(1), STATUS_TIMEOUT_MS, request);
    stream.write_all(&bytes).await?;
    let frame = next_frame(stream, &mut incoming).await?;
    let (_, response) = decode_response(frame, &ConnectionContext::from(&welcome)).map_err(invalid)?;
    response.outcome.map_err(io::Error::other)
}

/// Returns the metrics of a member in the Prometheus text format. The caller limits the time.
///
/// # Errors
/// When the member has no HTTP port that this node can reach.
pub(crate) async fn metrics(member: &Member, tls: Option<&Tls>) -> io::Result<String> {
    let address = http_address(member)?;
    let tcp = connect_tcp(address).await?;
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
            return metrics_in(&String::from_utf8_lossy(&answer), member);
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
fn metrics_in(answer: &str, member: &Member) -> io::Result<String> {
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    match body.contains(&format!("raftkv_info{{id=\"{}\"", member.name)) {
        true => Ok(body.to_owned()),
        false => Err(io::Error::other(
            "its HTTP address did not return its metrics (--advertise-http)",
        )),
    }
}

async fn connect_tcp(address: &Address) -> io::Result<TcpStream> {
    let addresses = Addresses::resolve(&address.0).await?;
    let tcp = addresses.race(TcpStream::connect).await?;
    socket::configure(&tcp)?;
    Ok(tcp)
}

pub(super) async fn connect(address: &Address, tls: Option<&Tls>) -> io::Result<Stream> {
    let tcp = connect_tcp(address).await?;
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
        let read = |body: &str| metrics_in(&format!("HTTP/1.0 200 OK\r\n\r\n{body}"), &member).ok();
        let own = "raftkv_info{id=\"n1\",version=\"1\"} 1\n";
        assert_eq!(read(own).as_deref(), Some(own));
        assert_eq!(read("raftkv_info{id=\"n10\",version=\"1\"} 1\n"), None);
        assert_eq!(read("<html>"), None);
    }
}
