//! Makes the transfer of an answer fail, so that a part of it never looks whole.
//!
//! A body does that by returning an error. In HTTP/2 hyper resets the stream, and in HTTP/1.1 the last chunk is missing.
//! This file adds what hyper lacks in HTTP/1:
//! - It drops its buffer with the error. The connection sends that first, because the last line has the reason.
//! - An answer in HTTP/1.0, which nginx asks for by default, ends with its connection. So a regular close would mean
//!   success, and any other end has to be a reset, even that of the process.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use socket2::SockRef;

use super::error::HttpError;
use super::tls::Transport;

/// The end of a body that has failed: a line with the error, and the failure of the transfer.
pub(super) fn with_reason(error: &HttpError) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let reason = error.json();
    stream::iter([Ok(format!("{reason}\n").into()), Err(io::Error::other(reason))])
}

/// What the answers of an HTTP/1 connection tell its byte stream.
#[derive(Debug, Default)]
pub(super) struct Breaking {
    is_unframed: AtomicBool,
    is_due: AtomicBool,
}

impl Breaking {
    /// The next answer has neither a length nor chunks.
    pub(super) fn begin_unframed(&self) {
        self.is_unframed.store(true, Ordering::Relaxed);
    }

    /// The body of the answer has failed.
    pub(super) fn break_off(&self) {
        self.is_due.store(true, Ordering::Relaxed);
    }

    pub(super) fn before_write(&self, stream: &dyn Transport) {
        if self.is_unframed.load(Ordering::Relaxed) {
            self.is_unframed.store(false, Ordering::Relaxed);
            set_linger(stream, Some(Duration::ZERO));
        }
    }

    /// # Errors
    /// If the connection has to end here.
    pub(super) fn after_flush(&self) -> io::Result<()> {
        match self.is_due.load(Ordering::Relaxed) {
            true => Err(io::Error::other("an answer has failed after its beginning")),
            false => Ok(()),
        }
    }

    /// The last answer is complete, so the close has to deliver it.
    pub(super) fn before_shutdown(stream: &dyn Transport) {
        set_linger(stream, None);
    }
}

/// With the time zero, the kernel resets the connection when it is closed.
fn set_linger(stream: &dyn Transport, time: Option<Duration>) {
    if let Some(tcp) = stream.tcp() {
        // It fails only for a connection that has ended.
        let _ = SockRef::from(tcp).set_linger(time);
    }
}
