//! Sender of a connection, determined from its first frame.

use std::fs;
use std::path::PathBuf;

use bytes::BytesMut;
use raftkv_protocol::{FrameDecoder, HANDSHAKE_BYTES, NodeId, decode_hello};
use tokio_util::codec::Decoder;

/// Sender, as far as the first bytes of a connection reveal it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speaker {
    /// Incomplete: more bytes are needed.
    NotSaidYet,
    /// Node with this identity, which sends its own messages or forwards requests of its clients.
    Node(NodeId),
    /// Client, or an unknown protocol.
    Other,
}

/// Reads the handshake at the start of `bytes`.
pub(super) fn speaker(bytes: &[u8]) -> Speaker {
    if bytes.starts_with(b"GET /raft") || bytes.starts_with(b"POST /raft") {
        return etcd_member(&String::from_utf8_lossy(bytes));
    }
    let frame = FrameDecoder::awaiting_handshake(HANDSHAKE_BYTES).decode(&mut BytesMut::from(bytes));
    match frame.map(|frame| frame.map(|body| decode_hello(&body))) {
        Ok(None) => Speaker::NotSaidYet,
        Ok(Some(Ok(hello))) => hello.node.map_or(Speaker::Other, Speaker::Node),
        Ok(Some(Err(_))) | Err(_) => Speaker::Other,
    }
}

/// Reads the sender from an HTTP request between members of etcd.
fn etcd_member(request: &str) -> Speaker {
    let Some((head, _)) = request.split_once("\r\n\r\n") else {
        return Speaker::NotSaidYet;
    };
    let member = head.lines().find_map(|line| line.strip_prefix("X-Server-From: "));
    let member = member.and_then(|member| u64::from_str_radix(member, 16).ok());
    member.map_or(Speaker::Other, |member| Speaker::Node(NodeId(member)))
}

/// The process that has the socket with this local port.
pub(super) fn owner_of(port: u16) -> Option<u32> {
    let (sockets, ending) = (fs::read_to_string("/proc/net/tcp").ok()?, format!(":{port:04X}"));
    let rows = sockets
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()));
    let links = Vec::from_iter(
        rows.filter(|row| row[1].ends_with(&ending))
            .map(|row| PathBuf::from(format!("socket:[{}]", row[9]))),
    );
    let has_it = |process: &u32| {
        let files = fs::read_dir(format!("/proc/{process}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        files
            .flat_map(|file| fs::read_link(file.path()))
            .any(|link| links.contains(&link))
    };
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .find(has_it)
}
