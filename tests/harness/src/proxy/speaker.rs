//! Sender of a connection, determined from its first frame.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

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

/// The local and the remote port of a socket. Connections to different proxies can share the first.
type Ports = (u16, u16);

/// The process that had a socket at that time. The kernel's list can omit a row while it changes, so a miss is repeated.
///
/// One search serves all connections that wait. A search for each would take the processors from the nodes, whose handshakes
/// would then time out, and cause further connections.
pub(super) fn owner_of(socket: Ports, mut at: Instant) -> Option<u32> {
    static LAST: Mutex<Option<(Instant, BTreeMap<Ports, u32>)>> = Mutex::new(None);
    (0..3).find_map(|_| {
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(begun, _)| *begun < at);
        let (_, owners) = last.get_or_insert_with(|| (Instant::now(), owners().unwrap_or_default()));
        at = Instant::now();
        owners.get(&socket).copied()
    })
}

/// The process of each socket.
fn owners() -> Option<BTreeMap<Ports, u32>> {
    let sockets = fs::read_to_string("/proc/net/tcp").ok()?;
    let ports = BTreeMap::from_iter(sockets.lines().filter_map(|line| {
        let row = Vec::from_iter(line.split_whitespace());
        let port = |column: usize| u16::from_str_radix(row.get(column)?.split_once(':')?.1, 16).ok();
        Some((
            PathBuf::from(format!("socket:[{}]", row.get(9)?)),
            (port(1)?, port(2)?),
        ))
    }));
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut owners = BTreeMap::new();
    for process in processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten();
        let links = files.flatten().flat_map(|file| fs::read_link(file.path()));
        owners.extend(links.filter_map(|link| Some((*ports.get(&link)?, process))));
    }
    Some(owners)
}
