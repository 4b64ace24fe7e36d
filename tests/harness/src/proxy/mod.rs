//! How can a test separate real processes?
//!
//! A small TCP proxy runs in front of each node, so network faults affect real connections. Each node listens
//! on its own port and advertises the port of its proxy. Every peer therefore connects through the proxy. The
//! first frame is the handshake, which contains the identity of the sender, and the proxy derives the link
//! from it. Each direction between two nodes can be cut, delayed and reset independently.
//!
//! A cut link behaves like a network that loses all packets. Bytes are held back, the end of a connection
//! does not arrive, and new connections are not answered. When the link is restored, all of this continues.
//! Connections of clients, and of nodes that are not [introduced](Network::introduce) yet, are not affected.
//!
//! ```text
//! connection.rs  one connection through a proxy
//! rules.rs       state of each link
//! speaker.rs     sender of a connection
//! tests.rs       the proxy with plain sockets
//! ```

mod connection;
mod rules;
mod speaker;

use std::io;
use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_protocol::NodeId;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use rules::{Flow, Link};

use rules::{Direction, Rules};

/// Proxies of all nodes in a cluster. They end when this value is dropped.
#[derive(Debug)]
pub struct Network {
    ports: Vec<u16>,
    /// State of the links; `None` only during the drop.
    rules: Option<watch::Sender<Rules>>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Starts a proxy for each of these ports of 127.0.0.1, on which the nodes listen.
    ///
    /// # Errors
    /// Returns an error if the system refuses sockets or a thread.
    pub fn start(destinations: &[u16]) -> io::Result<Network> {
        let listeners: Vec<StdListener> = destinations
            .iter()
            .map(|_| StdListener::bind((Ipv4Addr::LOCALHOST, 0)))
            .collect::<Result<_, _>>()?;
        let ports = listeners.iter().map(|listener| Ok(listener.local_addr()?.port()));
        let ports: Vec<u16> = ports.collect::<io::Result<_>>()?;
        for listener in &listeners {
            listener.set_nonblocking(true)?;
        }
        let (rules, watched) = watch::channel(Rules::default());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let proxies: Vec<(StdListener, u16)> =
            listeners.into_iter().zip(destinations.iter().copied()).collect();
        let run = move || runtime.block_on(serve(proxies, watched));
        let thread = std::thread::Builder::new().name("proxy".into()).spawn(run)?;
        Ok(Network {
            ports,
            rules: Some(rules),
            thread: Some(thread),
        })
    }

    /// Returns the port that this node (counted from 0) must advertise.
    #[must_use]
    pub fn port(&self, node: usize) -> u16 {
        self.ports[node]
    }

    /// Assigns an identity to a node.
    pub fn introduce(&self, identity: NodeId, node: usize) {
        self.change(|rules| rules.introduce(identity, node));
    }

    /// Names the process of a node. A connection with TLS shows its sender in no other way.
    pub(crate) fn introduce_process(&self, process: u32, node: usize) {
        self.change(|rules| rules.processes.extend([(process, node)]));
    }

    /// Returns whether the senders of all connections with TLS have been searched. Until then, some ignore their links.
    #[must_use]
    pub fn knows_senders(&self) -> bool {
        let mut rules = self.rules.iter();
        rules.all(|rules| rules.borrow().searches.load(Ordering::SeqCst) == 0)
    }

    /// Cuts one direction.
    pub fn cut(&self, from: usize, to: usize) {
        self.change(|rules| rules.link_mut(Direction { from, to }).flow = Flow::Cut);
    }

    /// Restores one direction, which then delivers everything that it has held back.
    pub fn restore(&self, from: usize, to: usize) {
        self.change(|rules| rules.link_mut(Direction { from, to }).flow = Flow::Open);
    }

    /// Cuts both directions between this node and all others.
    pub fn isolate(&self, node: usize) {
        self.separate(&[node]);
    }

    /// Cuts both directions between these nodes and all others.
    pub fn separate(&self, group: &[usize]) {
        let all = 0..self.ports.len();
        for from in all.clone() {
            for to in all
                .clone()
                .filter(|to| group.contains(&from) != group.contains(to))
            {
                self.cut(from, to);
            }
        }
    }

    /// Delays all data in one direction.
    pub fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.change(|rules| rules.link_mut(Direction { from, to }).delay = delay);
    }

    /// Limits each connection in one direction to this bandwidth.
    pub fn throttle(&self, from: usize, to: usize, kib_per_second: u32) {
        let time = Duration::from_secs(1) / kib_per_second;
        self.change(|rules| rules.link_mut(Direction { from, to }).time_per_kib = time);
    }

    /// Adds a round trip time to all connections, also to those with TLS and to the handshake of TCP.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.change(|rules| rules.distance = round_trip / 2);
    }

    /// Resets all connections that carry this direction. New connections are not affected.
    pub fn reset(&self, from: usize, to: usize) {
        self.change(|rules| rules.link_mut(Direction { from, to }).resets += 1);
    }

    /// Restores all links, and removes their delays.
    pub fn heal(&self) {
        self.change(Rules::heal);
    }

    fn change(&self, change: impl FnOnce(&mut Rules)) {
        if let Some(rules) = &self.rules {
            rules.send_modify(change);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Dropping the sender ends the main task of the thread. All connections end with the runtime.
        drop(self.rules.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the proxy appears to the test as closed connections, and needs no further report.
            let _ = thread.join();
        }
    }
}

async fn serve(proxies: Vec<(StdListener, u16)>, mut rules: watch::Receiver<Rules>) {
    for (node, (listener, port)) in proxies.into_iter().enumerate() {
        let Ok(listener) = TcpListener::from_std(listener) else {
            return;
        };
        tokio::spawn(accept(
            listener,
            connection::Destination { node, port },
            rules.clone(),
        ));
    }
    while rules.changed().await.is_ok() {}
}

async fn accept(listener: TcpListener, destination: connection::Destination, rules: watch::Receiver<Rules>) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(connection::carry(stream, destination, rules.clone()));
    }
}

#[cfg(test)]
mod tests;
