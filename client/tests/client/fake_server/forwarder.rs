//! Forwarder in front of a server, such as a load balancer or a tunnel.

use raftkv_protocol::Address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// Forwarder of bytes. Its connections can become silent: they stay open, but no bytes pass.
pub(crate) struct Forwarder {
    address: Address,
    passing: watch::Sender<Passing>,
    task: AbortHandle,
}

/// State that decides which connections pass bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Passing {
    is_frozen: bool,
    /// Current generation. Connections of earlier generations are silent for good.
    generation: u32,
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Forwarder {
    pub(crate) async fn start(server: &Address) -> Forwarder {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = Address::from(listener.local_addr().expect("it is bound").to_string().as_str());
        let passing = watch::Sender::default();
        let task = tokio::spawn(accept(listener, server.clone(), passing.subscribe())).abort_handle();
        Forwarder {
            address,
            passing,
            task,
        }
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Freezes the forwarder, or lets it continue. The system still accepts connections of a frozen one.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        self.passing.send_modify(|passing| passing.is_frozen = is_frozen);
    }

    /// Makes all current connections silent for good. New ones work.
    pub(crate) fn forget_connections(&self) {
        self.passing.send_modify(|passing| passing.generation += 1);
    }
}

async fn accept(listener: TcpListener, server: Address, mut passing: watch::Receiver<Passing>) {
    // The task owns the connections, so dropping the forwarder closes them.
    let mut directions = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.expect("accepting on loopback works");
        let generation = passing.borrow().generation;
        until_passing(&mut passing, generation).await;
        let Ok(server) = TcpStream::connect(&*server.0).await else {
            continue;
        };
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        directions.spawn(pass_on(from_client, to_server, passing.clone(), generation));
        directions.spawn(pass_on(from_server, to_client, passing.clone(), generation));
    }
}

async fn pass_on(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut passing: watch::Receiver<Passing>,
    generation: u32,
) {
    let mut buffer = [0; 4096];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        until_passing(&mut passing, generation).await;
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

async fn until_passing(passing: &mut watch::Receiver<Passing>, generation: u32) {
    let passes = |passing: &Passing| !passing.is_frozen && passing.generation == generation;
    // A closed channel means that the forwarder was dropped, so this task ends.
    drop(passing.wait_for(passes).await);
}
