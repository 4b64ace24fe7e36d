//! The number of watches that begin together. All other calls wait behind them in the queues of the threads, so the
//! streams of a node share a limit.

use raftkv_store::client::ClientKey;

use crate::permits::{Permit, Permits};

/// Maximum number of watches of one stream that begin together.
const MAX_OF_STREAM: usize = 128;

/// Limit for all streams. The first watch of each does not count, so no stream depends on another one.
const MAX_OF_NODE: usize = 512;

/// The part of the limit that one stream holds.
#[derive(Debug)]
pub(super) struct Allowance {
    permits: Permits,
    client: ClientKey,
    held: Vec<Permit>,
}

/// Creates the permits of a node.
pub(in crate::etcd) fn permits() -> Permits {
    Permits::new(MAX_OF_NODE)
}

impl Allowance {
    pub(super) fn new(permits: &Permits, client: ClientKey) -> Allowance {
        Allowance {
            permits: permits.clone(),
            client,
            held: Vec::new(),
        }
    }

    /// Returns whether another watch may begin beside so many.
    pub(super) fn has_room(&mut self, beginning: usize) -> bool {
        self.held.truncate(beginning);
        if self.held.len() < beginning && beginning < MAX_OF_STREAM {
            self.held.extend(self.permits.try_acquire(self.client.clone()));
        }
        self.held.len() == beginning && beginning < MAX_OF_STREAM
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_streams_of_one_client_begin_few_watches_each_and_leave_room_to_others() {
        let permits = permits();
        let fill = |client: &str| {
            let mut stream = Allowance::new(&permits, ClientKey::User(client.into()));
            let begun = (0..).take_while(|beginning| stream.has_room(*beginning)).count();
            (stream, begun)
        };
        let mut flood: Vec<_> = (0..300).map(|_| fill("flooder")).collect();
        assert_eq!((flood[0].1, flood[299].1), (MAX_OF_STREAM, 1));
        assert_eq!(
            flood.iter().map(|(_, begun)| begun).sum::<usize>(),
            MAX_OF_NODE + 300
        );
        assert_eq!(fill("quiet").1, 1 + MAX_OF_NODE / 8);
        assert!(flood[0].0.has_room(0));
        assert_eq!(fill("flooder").1, MAX_OF_STREAM);
    }
}
