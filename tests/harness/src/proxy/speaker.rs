//! Sender of a connection, determined from its first frame.

use std::collections::{BTreeMap, VecDeque};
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

/// Number of searches that must miss a socket, because the kernel's list can omit a row while it changes.
const MISSES: usize = 3;

/// The latest searches, each with the time at which it began.
///
/// They serve all connections that wait, also those that are closed already. Searches for each connection would take the
/// processors from the nodes, whose handshakes would then time out, and leave further closed connections to search for.
#[derive(Debug, Default)]
struct Searches(VecDeque<(Instant, BTreeMap<Ports, u32>)>);

impl Searches {
    fn owner_of(
        &mut self,
        socket: Ports,
        at: Instant,
        mut search: impl FnMut() -> BTreeMap<Ports, u32>,
    ) -> Option<u32> {
        loop {
            let since = || self.0.iter().filter(|(begun, _)| *begun >= at);
            let owner = since().find_map(|(_, owners)| owners.get(&socket).copied());
            if owner.is_some() || since().count() == MISSES {
                return owner;
            }
            if self.0.len() == MISSES {
                self.0.pop_front();
            }
            self.0.push_back((Instant::now(), search()));
        }
    }
}

/// The process that had a socket at that time.
pub(super) fn owner_of(socket: Ports, at: Instant) -> Option<u32> {
    static SEARCHES: Mutex<Searches> = Mutex::new(Searches(VecDeque::new()));
    let mut searches = SEARCHES.lock().unwrap_or_else(PoisonError::into_inner);
    searches.owner_of(socket, at, || owners().unwrap_or_default())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_share_their_searches() {
        let (mut searches, at, mut count) = (Searches::default(), Instant::now(), 0);
        for port in 0..100 {
            let search = || {
                count += 1;
                BTreeMap::from([((50, 1), 7)])
            };
            assert_eq!(
                searches.owner_of((port, 1), at, search),
                (port == 50).then_some(7)
            );
        }
        assert_eq!(count, MISSES);
    }
}
