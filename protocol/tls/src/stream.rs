//! A plain or TLS connection. Reads and writes never block; [`Stream::readable`] and [`Stream::writable`]
//! wait for readiness, as for a plain socket.

use std::io::{self, IoSlice, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::BytesMut;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::HandshakeError;
use crate::session::Session;

/// Result of a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushed {
    /// All data was sent.
    All,
    /// Some data is left, because the socket currently accepts no more.
    Part,
}

/// A plain or TLS connection.
#[derive(Debug)]
pub struct Stream {
    tcp: TcpStream,
    /// TLS session; `None`: the connection is plain. Locked only briefly and without contention, because a
    /// connection belongs to one task.
    session: Option<Box<Mutex<Session>>>,
    /// Address of the other side of a [relayed](Stream::relayed) connection.
    relayed_from: Option<SocketAddr>,
}

impl From<TcpStream> for Stream {
    /// Creates a plain connection.
    fn from(tcp: TcpStream) -> Stream {
        Stream {
            tcp,
            session: None,
            relayed_from: None,
        }
    }
}

impl Stream {
    pub(crate) async fn accept(tcp: TcpStream, config: Arc<ServerConfig>) -> Result<Stream, HandshakeError> {
        let tls = ServerConnection::new(config)?;
        shake_hands(tcp, Session::new(tls.into())).await
    }

    pub(crate) async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<Stream, HandshakeError> {
        let tls = ClientConnection::new(config, name)?;
        shake_hands(tcp, Session::new(tls.into())).await
    }

    /// Creates a connection from one end of a socket pair, whose other end relays the client at `from`. Reading,
    /// writing and waiting are the same for all stream sockets; only the options of TCP cannot be set.
    ///
    /// # Errors
    /// If the runtime cannot register the socket.
    #[cfg(unix)]
    pub fn relayed(socket: std::os::unix::net::UnixStream, from: Option<SocketAddr>) -> io::Result<Stream> {
        socket.set_nonblocking(true)?;
        Ok(Stream {
            tcp: TcpStream::from_std(std::os::fd::OwnedFd::from(socket).into())?,
            session: None,
            relayed_from: from,
        })
    }

    /// Address of the other side, if it is known.
    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.relayed_from.or_else(|| self.tcp.peer_addr().ok())
    }

    /// The socket, for changing its options.
    #[must_use]
    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Certificate chain of the other side, its own certificate first; `None`: it presented none.
    #[must_use]
    pub fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.lock()?.peer_certificates()
    }

    /// Waits until a read would return data or an error.
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn readable(&self) -> io::Result<()> {
        if self.lock().is_some_and(|session| session.has_early()) {
            return Ok(());
        }
        self.tcp.readable().await
    }

    /// Waits until a write would accept data or return an error.
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn writable(&self) -> io::Result<()> {
        self.tcp.writable().await
    }

    /// Reads once without waiting and appends the data. Returns 0 if the other side has closed the
    /// connection.
    ///
    /// # Errors
    /// `WouldBlock` if no data is available. Other errors if the socket fails or the data was not encrypted
    /// by the other side.
    pub fn try_read(&self, bytes: &mut BytesMut) -> io::Result<usize> {
        let Some(mut session) = self.lock() else {
            return receive(&self.tcp, bytes);
        };
        let before = bytes.len();
        session.take_early(bytes);
        while bytes.len() == before {
            if session.has_ended() {
                return Ok(0);
            }
            if session.receive(|arrived| receive(&self.tcp, arrived))? == 0 {
                return Ok(0);
            }
            let decrypted = session.decrypt(bytes);
            // TLS may have a message to send, such as an alert with the reason for closing the connection.
            let sent = self.send(&mut session);
            decrypted?;
            sent?;
        }
        Ok(bytes.len() - before)
    }

    /// Waits until data is available and reads once. Returns 0 if the other side has closed the connection.
    ///
    /// # Errors
    /// Same as [`Stream::try_read`], except `WouldBlock`.
    pub async fn read(&self, bytes: &mut BytesMut) -> io::Result<usize> {
        loop {
            self.readable().await?;
            match self.try_read(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => return outcome,
            }
        }
    }

    /// Writes as much as the connection accepts now. With TLS, accepted data can stay buffered; see
    /// [`Stream::try_flush`].
    ///
    /// # Errors
    /// `WouldBlock` if the connection accepts nothing now. Other errors if the socket fails.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let Some(mut session) = self.lock() else {
            return self.tcp.try_write(bytes);
        };
        if self.send(&mut session)? == Flushed::Part {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = session.encrypt(bytes)?;
        self.send(&mut session)?;
        Ok(count)
    }

    /// Sends buffered data.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn try_flush(&self) -> io::Result<Flushed> {
        match self.lock() {
            None => Ok(Flushed::All),
            Some(mut session) => self.send(&mut session),
        }
    }

    /// Returns whether accepted data is still buffered.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.lock().is_some_and(|session| session.wants_write())
    }

    /// Writes and flushes all of `bytes`, waiting as needed.
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let outcome = match bytes {
                [] => match self.try_flush()? {
                    Flushed::All => return Ok(()),
                    Flushed::Part => Err(io::ErrorKind::WouldBlock.into()),
                },
                bytes => self.try_write(bytes),
            };
            match outcome {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(error) => return Err(error),
            }
        }
    }

    fn lock(&self) -> Option<MutexGuard<'_, Session>> {
        let session = self.session.as_ref()?;
        Some(session.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn send(&self, session: &mut Session) -> io::Result<Flushed> {
        send(&self.tcp, session)
    }
}

/// A connection on its way from one runtime to another.
#[derive(Debug)]
pub struct Detached {
    tcp: std::net::TcpStream,
    session: Option<Box<Mutex<Session>>>,
    relayed_from: Option<SocketAddr>,
}

impl Detached {
    /// Takes a connection from its runtime.
    ///
    /// # Errors
    /// If the runtime cannot release the socket.
    pub fn of(stream: Stream) -> io::Result<Detached> {
        Ok(Detached {
            tcp: stream.tcp.into_std()?,
            session: stream.session,
            relayed_from: stream.relayed_from,
        })
    }

    /// Gives the connection to the runtime of the caller.
    ///
    /// # Errors
    /// If that cannot register the socket.
    pub fn attach(self) -> io::Result<Stream> {
        Ok(Stream {
            tcp: TcpStream::from_std(self.tcp)?,
            session: self.session,
            relayed_from: self.relayed_from,
        })
    }
}

async fn shake_hands(tcp: TcpStream, mut session: Session) -> Result<Stream, HandshakeError> {
    loop {
        if send(&tcp, &mut session)? == Flushed::Part {
            tcp.writable().await?;
            continue;
        }
        if !session.is_handshaking() {
            let session = Some(Box::new(Mutex::new(session)));
            return Ok(Stream {
                tcp,
                session,
                relayed_from: None,
            });
        }
        tcp.readable().await?;
        match session.receive(|arrived| receive(&tcp, arrived)) {
            Ok(0) => {
                let closed = "the other side closed the connection during the TLS handshake";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, closed).into());
            }
            Ok(_) => session.shake_hands().inspect_err(|_| {
                // Sends the TLS alert with the reason, if the other side still listens.
                let _ = send(&tcp, &mut session);
            })?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads once. A read that does not fill its buffer has emptied the socket. The next read then waits for a
/// readiness event, which saves every second system call.
fn receive(tcp: &TcpStream, bytes: &mut BytesMut) -> io::Result<usize> {
    // Only epoll is known to report data that arrives right after such a read.
    const REPORTS_AGAIN: bool = cfg!(target_os = "linux");
    let mut count = 0;
    let read = tcp.try_io(Interest::READABLE, || {
        let room = bytes.capacity() - bytes.len();
        count = tcp.try_read_buf(bytes)?;
        match REPORTS_AGAIN && count > 0 && count < room {
            // Clears the readiness in the runtime. An event that the system reported in the meantime is kept.
            true => Err(io::ErrorKind::WouldBlock.into()),
            false => Ok(()),
        }
    });
    match read {
        Err(_) if count > 0 => Ok(count),
        read => read.map(|()| count),
    }
}

fn send(tcp: &TcpStream, session: &mut Session) -> io::Result<Flushed> {
    match session.write_to(&mut WithoutWaiting(tcp)) {
        Ok(()) => Ok(Flushed::All),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Flushed::Part),
        Err(error) => Err(error),
    }
}

/// Adapter that writes to a socket without waiting.
struct WithoutWaiting<'a>(&'a TcpStream);

impl Write for WithoutWaiting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]
mod tests {
    use std::future::ready;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    async fn connected() -> (TcpStream, Stream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (sender, Stream::from(listener.accept().await.unwrap().0))
    }

    async fn is_readable_now(stream: &Stream) -> bool {
        tokio::select! {
            biased;
            readable = stream.readable() => readable.is_ok(),
            () = ready(()) => false,
        }
    }

    #[tokio::test]
    async fn a_read_that_took_all_there_was_is_not_followed_by_one_that_finds_nothing() {
        let (mut sender, stream) = connected().await;
        let mut bytes = BytesMut::new();
        for round in 1..=3 {
            sender.write_all(b"four").await.unwrap();
            bytes.reserve(64);
            assert_eq!(stream.read(&mut bytes).await.unwrap(), 4);
            if cfg!(target_os = "linux") {
                assert!(!is_readable_now(&stream).await, "after {round} reads");
            }
        }
        // A read that fills the buffer may leave data in the socket.
        sender.write_all(&[7; 100]).await.unwrap();
        let mut full = BytesMut::with_capacity(60);
        assert_eq!(stream.read(&mut full).await.unwrap(), 60);
        assert!(is_readable_now(&stream).await);
        full.reserve(100);
        assert_eq!(stream.read(&mut full).await.unwrap(), 40);
        drop(sender);
        assert_eq!(stream.read(&mut full).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn nothing_that_comes_meanwhile_is_missed() {
        const BYTES: usize = 200_000;
        let (sender, stream) = connected().await;
        let mut sender = sender.into_std().unwrap();
        sender.set_nonblocking(false).unwrap();
        let sending = std::thread::spawn(move || {
            for byte in 0..BYTES {
                sender.write_all(&[byte as u8]).unwrap();
            }
        });
        let mut bytes = BytesMut::new();
        loop {
            bytes.reserve(1 << 10);
            if stream.read(&mut bytes).await.unwrap() == 0 {
                break;
            }
        }
        sending.join().unwrap();
        let expected: Vec<u8> = (0..BYTES).map(|byte| byte as u8).collect();
        assert!(bytes == expected[..], "every byte, in order");
    }
}
