//! Functions for all connections: socket options, reads in large pieces, and one write per batch.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use raftkv_tls::{Flushed, ReadSize, Stream};
use tokio::net::TcpStream;

/// Maximum size of one read; larger ones do not make the system call cheaper.
const LARGEST_READ_BYTES: usize = 256 << 10;

/// A new block is allocated when the old one has room for less than this fraction of the next read.
const MIN_SPARE: usize = 4;

/// An empty buffer larger than this is freed, so that one large frame does not occupy megabytes for ever.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

/// Idle time after which TCP checks whether the other side still exists.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// Interval and number of these checks. So an idle connection ends a minute after its last packet.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// Approximate time that a new connection needs until its first request.
pub(crate) fn greeting_time(has_tls: bool) -> Duration {
    Duration::from_micros(if has_tls { 500 } else { 100 })
}

/// Sets the options of all connections: small frames are sent at once, and a machine that has disappeared is
/// noticed eventually.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_TIME)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Read {
    /// The buffer contains more bytes.
    Some,
    /// The other side has closed the connection.
    End,
}

/// Received bytes that are not decoded yet.
#[derive(Debug)]
pub(crate) struct ReadBuffer {
    pub(crate) bytes: BytesMut,
    next_read: ReadSize,
}

impl ReadBuffer {
    pub(crate) fn new() -> ReadBuffer {
        ReadBuffer {
            bytes: BytesMut::new(),
            next_read: ReadSize::up_to(LARGEST_READ_BYTES),
        }
    }

    /// Makes room for the next read, but only when most of the block is used. Data decoded from a block keeps
    /// the whole block in memory, and a follower keeps the tail of the log for long. So many small reads must
    /// share one block: with separate ones, memory would be a hundred times the size of the data.
    fn make_room(&mut self) {
        // With a block for each read, a put by a single client took 1,074 instead of 276 us of CPU on three
        // nodes.
        let spare = self.bytes.capacity() - self.bytes.len();
        if spare < self.next_read.bytes() / MIN_SPARE {
            self.bytes.reserve(self.next_read.bytes());
        }
    }

    /// Waits for data and reads what has arrived.
    pub(crate) async fn fill(&mut self, stream: &Stream) -> io::Result<Read> {
        loop {
            stream.readable().await?;
            self.make_room();
            if self.bytes.is_empty() && self.bytes.capacity() > KEPT_BUFFER_BYTES {
                self.bytes = BytesMut::with_capacity(self.next_read.bytes());
            }
            match stream.try_read(&mut self.bytes) {
                Ok(0) => return Ok(Read::End),
                Ok(count) => {
                    self.next_read.took(count);
                    return Ok(Read::Some);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Writes as much of `unsent` as the socket takes without waiting.
pub(crate) fn write(stream: &Stream, unsent: &mut impl Buf) -> io::Result<Flushed> {
    while unsent.has_remaining() {
        match stream.try_write(unsent.chunk()) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => unsent.advance(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Flushed::Part),
            Err(error) => return Err(error),
        }
    }
    stream.try_flush()
}

/// Like [`write()`], for a buffer that is used again.
pub(crate) fn flush(stream: &Stream, unsent: &mut BytesMut) -> io::Result<Flushed> {
    let flushed = write(stream, unsent)?;
    // The capacity does not include the part that was sent.
    if unsent.is_empty() && unsent.try_reclaim(KEPT_BUFFER_BYTES + 1) {
        *unsent = BytesMut::new();
    }
    Ok(flushed)
}

/// Did the other side's process end the connection (rather than a silent network)?
pub(crate) fn is_reset(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `pieces` small pieces through a buffer enlarged by a burst, keeps them all, and returns the
    /// number of blocks that hold them.
    async fn blocks_of(pieces: usize, piece_bytes: usize) -> io::Result<usize> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let sender = TcpStream::connect(listener.local_addr()?).await?;
        let receiver = Stream::from(listener.accept().await?.0);
        let mut buffer = ReadBuffer::new();
        while buffer.next_read.bytes() < LARGEST_READ_BYTES {
            buffer.next_read.took(LARGEST_READ_BYTES);
        }
        let piece = vec![7; piece_bytes];
        let mut kept = Vec::with_capacity(pieces);
        let mut blocks = 0;
        let mut end = std::ptr::null();
        for _ in 0..pieces {
            sender.writable().await?;
            assert_eq!(sender.try_write(&piece)?, piece_bytes);
            while buffer.bytes.len() < piece_bytes {
                assert_eq!(buffer.fill(&receiver).await?, Read::Some);
            }
            let taken = buffer.bytes.split().freeze();
            blocks += usize::from(taken.as_ptr() != end);
            end = taken.as_ptr_range().end;
            kept.push(taken);
        }
        Ok(blocks)
    }

    #[test]
    fn small_pieces_that_are_kept_share_their_blocks() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let blocks = runtime.expect("a runtime").block_on(blocks_of(2_000, 400));
        let min = (2_000 * 400) / LARGEST_READ_BYTES;
        assert!(blocks.expect("loopback works") <= 2 * (min + 1));
    }
}
