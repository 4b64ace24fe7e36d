//! Connection through a proxy.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use raftkv_protocol::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::rules::{Direction, Flow, Link, Rules};
use super::speaker::{Speaker, owner_of, speaker};

/// Maximum number of chunks in transit per direction. Above it, the TCP window of the sender limits the flow.
const CHUNKS: usize = 256;

/// Maximum size of one read, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Maximum number of bytes before the end of the first frame.
const FIRST_FRAME_BYTES: usize = 64 << 10;

/// Node that a proxy forwards to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination {
    pub(super) node: usize,
    pub(super) port: u16,
}

/// Forwards one accepted connection until it ends.
pub(super) async fn carry(mut inbound: TcpStream, destination: Destination, rules: watch::Receiver<Rules>) {
    let Ok((speaker, first)) = first_frame(&mut inbound).await else {
        return;
    };
    let process = Arc::new(OnceLock::new());
    if let (Ok(peer), Ok(own), [22, 3, ..]) = (inbound.peer_addr(), inbound.local_addr(), &first[..]) {
        // On a busy machine the search takes longer than a node waits for its handshake.
        let (process, now) = (Arc::clone(&process), std::time::Instant::now());
        let searches = Arc::clone(&rules.borrow().searches);
        searches.fetch_add(1, Ordering::SeqCst);
        tokio::task::spawn_blocking(move || {
            process.get_or_init(|| owner_of((peer.port(), own.port()), now));
            searches.fetch_sub(1, Ordering::SeqCst);
        });
    }
    let way = Way {
        speaker,
        process,
        destination: destination.node,
        rules,
    };
    let handshake = 2 * way.rules.borrow().distance;
    if !handshake.is_zero() {
        tokio::time::sleep(handshake).await;
    }
    way.clone().until_open(Heading::There).await;
    let Ok(mut outbound) = TcpStream::connect((Ipv4Addr::LOCALHOST, destination.port)).await else {
        return abort(&inbound);
    };
    // Disabling Nagle's algorithm keeps the latency at the configured value.
    let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
    let ended = {
        let (inbound_read, inbound_write) = inbound.split();
        let (outbound_read, outbound_write) = outbound.split();
        let there = pump(inbound_read, outbound_write, first, (way.clone(), Heading::There));
        let back = pump(
            outbound_read,
            inbound_write,
            Bytes::new(),
            (way.clone(), Heading::Back),
        );
        tokio::select! {
            both = async { tokio::try_join!(there, back) } => both.map(drop),
            () = way.until_reset() => Err(io::ErrorKind::ConnectionReset.into()),
        }
    };
    if ended.is_err() {
        abort(&inbound);
        abort(&outbound);
    }
}

/// Makes the connection end with a reset, even if data is still in transit.
fn abort(stream: &TcpStream) {
    // A connection that is already closed cannot be reset.
    let _ = stream.set_zero_linger();
}

async fn first_frame(stream: &mut TcpStream) -> io::Result<(Option<NodeId>, Bytes)> {
    let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
    loop {
        let ended = stream.read_buf(&mut buffer).await? == 0;
        match speaker(&buffer) {
            Speaker::Node(identity) => return Ok((Some(identity), buffer.freeze())),
            Speaker::Other => return Ok((None, buffer.freeze())),
            Speaker::NotSaidYet if ended || buffer.len() > FIRST_FRAME_BYTES => {
                return Ok((None, buffer.freeze()));
            }
            Speaker::NotSaidYet => {}
        }
    }
}

/// Direction of a connection.
#[derive(Clone, Copy, Debug)]
enum Heading {
    /// From the node that opened the connection.
    There,
    /// To the node that opened the connection.
    Back,
}

/// Endpoints of a connection.
#[derive(Clone)]
struct Way {
    speaker: Option<NodeId>,
    /// The sender of a connection with TLS, once it is found.
    process: Arc<OnceLock<Option<u32>>>,
    destination: usize,
    rules: watch::Receiver<Rules>,
}

impl Way {
    /// Returns the current state of the link. Nodes may be introduced after they have connected.
    fn link(&self, rules: &Rules, heading: Heading) -> Link {
        let by_process = || rules.processes.get(self.process.get()?.as_ref()?).copied();
        let Some(from) = self
            .speaker
            .and_then(|identity| rules.node(identity))
            .or_else(by_process)
        else {
            return Link::default();
        };
        let there = Direction {
            from,
            to: self.destination,
        };
        match heading {
            Heading::There => rules.link(there),
            Heading::Back => rules.link(there.back()),
        }
    }

    /// Waits while the direction is cut. The proxy ends together with its rules, so a closed channel needs no
    /// handling.
    async fn until_open(mut self, heading: Heading) {
        let is_open = |way: &Way, rules: &Rules| way.link(rules, heading).flow == Flow::Open;
        let way = self.clone();
        let _ = self.rules.wait_for(|rules| is_open(&way, rules)).await;
    }

    async fn until_reset(mut self) {
        let way = self.clone();
        let resets =
            |rules: &Rules| way.link(rules, Heading::There).resets + way.link(rules, Heading::Back).resets;
        let before = resets(&self.rules.borrow());
        // The check is for a higher count, not a different one. A node that is introduced later adds its own
        // count, and one additional reset is harmless.
        let _ = self.rules.wait_for(|rules| resets(rules) > before).await;
    }

    fn delay(&self, heading: Heading) -> std::time::Duration {
        let rules = self.rules.borrow();
        self.link(&rules, heading).delay + rules.distance
    }
}

/// Forwards the bytes of one direction, and finally its end.
async fn pump(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    first: Bytes,
    (way, heading): (Way, Heading),
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, io::Result<Bytes>)>(CHUNKS);
    let read = async move {
        read_all(&mut from, first, sender).await;
        // Data that was read must still be written, so only the writer ends the pump.
        std::future::pending::<()>().await;
    };
    let write = async {
        while let Some((arrived, chunk)) = receiver.recv().await {
            sleep_until(arrived + way.delay(heading)).await;
            way.clone().until_open(heading).await;
            let chunk = chunk?;
            to.write_all(&chunk).await?;
            let time_per_kib = way.link(&way.rules.borrow(), heading).time_per_kib;
            let busy = time_per_kib * u32::try_from(chunk.len() >> 10).unwrap_or(u32::MAX);
            if !busy.is_zero() {
                tokio::time::sleep(busy).await;
            }
        }
        way.clone().until_open(heading).await;
        to.shutdown().await
    };
    tokio::select! {
        written = write => written,
        () = read => Ok(()),
    }
}

/// Reads until the end or an error. Dropping the sender signals the end.
async fn read_all(from: &mut ReadHalf<'_>, first: Bytes, sender: mpsc::Sender<(Instant, io::Result<Bytes>)>) {
    let mut next = Ok(first);
    loop {
        let is_last = next.is_err();
        if sender.send((Instant::now(), next)).await.is_err() || is_last {
            return;
        }
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        next = match from.read_buf(&mut buffer).await {
            Ok(0) => return,
            Ok(_) => Ok(buffer.freeze()),
            Err(error) => Err(error),
        };
    }
}
