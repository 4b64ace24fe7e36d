//! Incoming connection of another node. It carries messages in one direction only.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use raftkv_protocol::{
    Address, JoinRequestPath, MembershipMessage, NodeId, NodeMessage, PeerMessage, decode_peer,
};
use raftkv_replica::Input;
use raftkv_tls::Stream;
use raftkv_tls::internal::Detached;
use tokio::sync::mpsc;

use super::accept::note_end;
use crate::access::Standing;
use crate::queues::LocalEvents;
use crate::transport::handshake::{self, Incoming};
use crate::transport::socket::{self, Read};
use crate::transport::{NodeContext, PeerLinks, Slot, Tls, inquire, receiver};

/// The parts of the node thread that the connections of peers use.
#[derive(Debug)]
pub(crate) struct PeerContext {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) local_events: Rc<LocalEvents>,
    pub(crate) peers: Rc<PeerLinks>,
}

/// A connection after its handshake, on its way to the node thread. There no client can delay its messages.
pub(crate) struct PeerArrival {
    pub(super) stream: Detached,
    pub(super) incoming: Incoming,
    pub(super) node: NodeId,
    /// Ends when the certificate of the peer no longer counts.
    pub(super) distrust: BoxFuture<'static, io::Error>,
    pub(super) slot: Slot,
}

/// Serves each connection in a task of the node thread.
pub(crate) async fn serve_peers(mut arrivals: mpsc::UnboundedReceiver<PeerArrival>, shared: Rc<PeerContext>) {
    while let Some(arrival) = arrivals.recv().await {
        let shared = shared.clone();
        tokio::task::spawn_local(async move {
            let (_slot, stream) = (arrival.slot, arrival.stream.attach());
            let from = stream.as_ref().ok().and_then(Stream::peer_address);
            let ended = tokio::select! {
                biased;
                error = arrival.distrust => Err(error),
                ended = async { serve(stream?, arrival.incoming, arrival.node, &shared).await } => ended,
            };
            note_end(from, ended);
        });
    }
}

/// Serves a connection until the peer closes it or violates the protocol. An event reports a connection that
/// the peer's process has ended, but not one that this node closed because of a violation. The
/// connection must have carried a message for this node: a running peer ends one that was meant for another.
///
/// The handshake contains the peer's identity, but the event needs its address. It is known from the
/// membership, or from the introduction that a node without a cluster sends first. Without a known address no
/// event is sent.
async fn serve(stream: Stream, mut incoming: Incoming, peer: NodeId, shared: &PeerContext) -> io::Result<()> {
    if let Some(tls) = shared.context.tls.as_ref().filter(|tls| tls.checks_nodes()) {
        serve_candidate(&stream, &mut incoming, tls, shared).await?;
    }
    incoming
        .decoder
        .set_max_frame_bytes(shared.context.bounds.max_peer_frame_bytes);
    if let Some(address) = shared.context.peer_address(peer) {
        shared.peers.nudge(&address);
    }
    let mut is_intended = false;
    let ended = read_messages(&stream, incoming, shared, &mut is_intended).await;
    let is_gone = match &ended {
        Ok(()) => true,
        Err(error) => socket::is_reset(error),
    };
    if let Some(address) = shared
        .context
        .peer_address(peer)
        .filter(|_| is_gone && is_intended)
    {
        shared.local_events.push(Input::PeerReset(address));
    }
    ended
}

/// Passes on only the messages that are open to candidates, until the certificate is known as that of a node.
/// Nodes repeat what is lost meanwhile.
async fn serve_candidate(
    stream: &Stream,
    incoming: &mut Incoming,
    tls: &Tls,
    shared: &PeerContext,
) -> io::Result<()> {
    let subject = tls.subject(stream).ok_or(io::ErrorKind::PermissionDenied)?;
    loop {
        match tls.standing(&subject) {
            Standing::Peer | Standing::Node => return Ok(()),
            Standing::Candidate => {}
            Standing::Client => return Err(io::ErrorKind::PermissionDenied.into()),
        }
        while let Some(frame) = incoming.next_frame()? {
            let message = match decode_peer(frame).map_err(handshake::invalid)? {
                // Only a known node may give an account of its files.
                PeerMessage::Node(NodeMessage::NodeReport(node_report)) => node_report.occasion.into(),
                other => other,
            };
            if tls.known().is_open_to_candidates(&subject, &message) {
                shared.local_events.push(Input::Peer(message));
            } else {
                inquire(&shared.context, &subject);
            }
        }
        if incoming.buffer.fill(stream).await? == Read::End {
            return Err(handshake::closed());
        }
    }
}

async fn read_messages(
    stream: &Stream,
    mut incoming: Incoming,
    shared: &PeerContext,
    is_intended: &mut bool,
) -> io::Result<()> {
    loop {
        while let Some(frame) = incoming.next_frame()? {
            let bytes = frame.len();
            let message = decode_peer(frame).map_err(handshake::invalid)?;
            shared
                .peers
                .traffic()
                .received(&message, bytes, std::time::Instant::now);
            *is_intended |= receiver(&message) == Some(shared.context.identity);
            if let Some((identity, address)) = speaker(&message) {
                shared.context.note_peer(identity, address);
                // The peer is running, so this node's own connection to it need not wait for its next
                // attempt.
                shared.peers.nudge(address);
            }
            shared.local_events.push(Input::Peer(message));
        }
        if incoming.buffer.fill(stream).await? == Read::End {
            return Ok(());
        }
    }
}

/// Identity and address of the sender, if the message contains them.
fn speaker(message: &PeerMessage) -> Option<(NodeId, &Address)> {
    match message {
        PeerMessage::Node(NodeMessage::Restored { introduction, .. }) => {
            Some((introduction.identity, &introduction.address))
        }
        PeerMessage::Node(NodeMessage::NodeReport(node_report)) => Some(node_report.occasion.speaker()),
        PeerMessage::Introduce(introduction) => Some((introduction.identity, &introduction.address)),
        PeerMessage::Membership(MembershipMessage::JoinRequest(join_request))
            if join_request.way == JoinRequestPath::Direct =>
        {
            Some((
                join_request.introduction.identity,
                &join_request.introduction.address,
            ))
        }
        PeerMessage::Membership(MembershipMessage::Announce(announcement)) => {
            Some((announcement.identity, &announcement.address))
        }
        PeerMessage::Node(_)
        | PeerMessage::Membership(_)
        | PeerMessage::Raft(_)
        | PeerMessage::Bootstrap(_) => None,
    }
}
