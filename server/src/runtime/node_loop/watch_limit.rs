//! The limit of watches on this node, and the warning that names the client with the most.

use std::time::Duration;

use raftkv_protocol::{Failure, Reason};
use raftkv_raft::Time;
use raftkv_store::watch::Place;

use super::super::node_handle::Watcher;
use super::NodeLoop;

/// Shortest interval between two warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

impl NodeLoop {
    /// Finds a place for a new watch. That can end the newest watch of the client with the most.
    pub(super) fn place_of(&mut self, watcher: &Watcher) -> Result<Place, Failure> {
        let (client, key) = (watcher.owner.clone(), watcher.key);
        let max = self.context.bounds.max_watches;
        let taken = self.watches.places().take(client, key, max as u64);
        let failure = || Reason::watch_limit(max);
        if !matches!(taken, Some((_, None))) {
            self.warn_of_watches(self.answered_at, max);
        }
        let (place, displaced) = taken.ok_or_else(failure)?;
        if let Some(displaced) = displaced {
            self.watches.end(displaced, failure());
        }
        Ok(place)
    }

    fn warn_of_watches(&mut self, now: Time, limit: usize) {
        if now < self.next_watch_warning {
            return;
        }
        self.next_watch_warning = now.after(WARN_INTERVAL);
        if let Some((client, watches)) = self.watches.places().largest() {
            tracing::warn!(
                %client,
                watches,
                limit,
                "the limit of watches is reached: the client with the most gets no further ones, and loses its \
                 newest to other clients"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use crate::testing::TestServer;

    #[test]
    fn one_warning_names_the_client_with_the_most_watches() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        // The node has threads of its own, so the subscriber is that of the process.
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_writer(std::fs::File::create(&log).unwrap())
            .init();
        let server = TestServer::start(&directory.path().join("data"), "--http 127.0.0.1:0", |bounds| {
            bounds.max_watches = 2
        })
        .unwrap();
        let watch = || {
            let (mut stream, mut line) = (
                TcpStream::connect(server.http_address().unwrap()).unwrap(),
                [0; 12],
            );
            stream
                .write_all(b"GET /v1/watch?key=k HTTP/1.1\r\nHost: h\r\n\r\n")
                .unwrap();
            stream.read_exact(&mut line).unwrap();
            (stream, String::from_utf8_lossy(&line[9..]).into_owned())
        };
        let served = std::iter::repeat_with(watch).filter(|(_, status)| status != "503");
        let (streams, statuses): (Vec<_>, Vec<_>) = served.take(5).unzip();
        assert_eq!(statuses, ["200", "200", "429", "429", "429"]);
        drop(streams);
        server.stop().unwrap();
        let log = std::fs::read_to_string(log).unwrap();
        let warnings: Vec<_> = log
            .lines()
            .filter(|line| line.contains("limit of watches"))
            .collect();
        assert!(
            matches!(warnings[..], [line] if line.contains("address 127.0.0.1")),
            "{log}"
        );
    }
}
