//! etcd's addresses that serve clients with and without TLS.

use tokio::net::TcpStream;

use super::tls::HANDSHAKE_RECORD;
use crate::config::EtcdPorts;

/// Returns whether a client of an address with TLS does without it, and may.
pub(super) async fn is_chosen(stream: &TcpStream, ports: &EtcdPorts) -> bool {
    let mut first = [0];
    !ports.also_plain.is_empty()
        && stream.local_addr().is_ok_and(|local| ports.is_also_plain(local))
        && stream.peek(&mut first).await.is_ok()
        && first[0] != HANDSHAKE_RECORD
}
