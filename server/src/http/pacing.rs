//! Lets other connections have their turn during a large answer.
//!
//! The runtime polls the sockets only after some dozen tasks, however long they take. So an answer whose pieces are
//! always ready would keep the requests of other clients unread for milliseconds.

use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;

/// Size after which an answer waits for a poll of the sockets.
const TURN_BYTES: usize = 60 << 10;

/// The turns of one answer.
#[derive(Default)]
pub(super) struct Pacing {
    bytes: usize,
    pause: Option<BoxFuture<'static, ()>>,
}

impl Pacing {
    /// Counts a piece of the answer.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Waits until the next piece may be made.
    pub(super) fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes >= TURN_BYTES {
            let pause = self
                .pause
                .get_or_insert_with(|| Box::pin(tokio::task::yield_now()));
            ready!(pause.as_mut().poll(context));
            *self = Pacing::default();
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn a_request_is_read_between_two_pieces() {
        let (mut client, server) = std::os::unix::net::UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let server = tokio::net::UnixStream::from_std(server).unwrap();
        let request = tokio::spawn(async move { server.readable().await });
        let answer = tokio::spawn(async move {
            client.write_all(b"request").unwrap();
            let (mut pacing, mut pieces) = (Pacing::default(), 0);
            while !request.is_finished() && pieces < 100 {
                poll_fn(|context| pacing.poll_turn(context)).await;
                pacing.sent(TURN_BYTES);
                pieces += 1;
            }
            pieces
        });
        assert!(answer.await.unwrap() <= 3);
    }
}
