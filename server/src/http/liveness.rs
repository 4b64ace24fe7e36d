//! Ends an HTTP connection whose client has vanished (`transport/liveness.rs`). hyper owns the socket, so the checks are
//! a part of its reads and writes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use super::tls::Transport;
use crate::transport::liveness::{self, CHECK_INTERVAL};

/// A TCP connection whose reads and writes fail when the client's machine is gone.
#[derive(Debug)]
pub(super) struct Checked {
    stream: TcpStream,
    /// `None`: all data is delivered.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl Checked {
    pub(super) fn new(stream: TcpStream) -> Checked {
        let next_check = None;
        Checked { stream, next_check }
    }

    /// Makes the checks that are due, and wakes the task for the next one.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while let Some(timer) = &mut self.next_check
            && timer.as_mut().poll(context).is_ready()
        {
            match liveness::check(&self.stream)? {
                true => timer.as_mut().reset(Instant::now() + CHECK_INTERVAL),
                false => self.next_check = None,
            }
        }
        Ok(())
    }
}

impl Transport for Checked {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(&self.stream)
    }
}

impl AsyncRead for Checked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_pending() {
            self.check(context)?;
        }
        read
    }
}

impl AsyncWrite for Checked {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.next_check
            .get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        if written.is_pending() {
            self.check(context)?;
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        Poll::Ready(self.check(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
