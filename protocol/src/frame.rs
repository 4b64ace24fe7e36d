//! Frames: how a stream of bytes is split into messages.
//!
//! ```text
//!  0         4         8                         8 + length
//! +---------+---------+---------------------------+
//! | length  | crc32c  | body                      |
//! | u32 LE  | u32 LE  | length bytes, at least 1  |
//! +---------+---------+---------------------------+
//!             over the body
//! ```
//! A reader's buffer grows with the received bytes, not with the announced length. Otherwise a few bytes from
//! any client could cost megabytes of memory; the length-delimited codec of tokio-util, for example, reserves
//! the announced length at once.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;
#[cfg(feature = "codec")]
use tokio_util::codec::Decoder;

use crate::Foreign;
use crate::handshake::MAGIC;

/// Size of the frame header (length and checksum), in bytes.
pub const FRAME_HEADER_BYTES: usize = 8;

/// Maximum body of a connection's first frame, in bytes. Large enough for any credentials, and small enough
/// that the first bytes of HTTP and TLS, read as a length, exceed it: such clients get an error immediately.
pub const HANDSHAKE_BYTES: usize = 16 << 10;

/// Minimum growth of the buffer of an incomplete frame, in bytes; larger buffers double. Large enough that a
/// long frame takes few reads, small enough that announcing a large length is no useful attack.
pub const RESERVE_STEP_BYTES: usize = 64 << 10;

/// Minimum free buffer space for a read, in bytes, to make the system call worthwhile.
const READ_BYTES: usize = 4 << 10;

const _: () = assert!(READ_BYTES <= RESERVE_STEP_BYTES);

/// A TLS record begins with `16 03 01`; read as a length, this is at least 0x010316.
const _: () = assert!(HANDSHAKE_BYTES < 0x01_0316);

/// Errors of splitting a stream into frames. Each one ends the connection, because the start of the next
/// frame is unknown.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The connection itself failed.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// The first bytes belong to another protocol.
    #[error("expected the native protocol of raftkv, {0}")]
    Foreign(Foreign),
    /// The announced body exceeds the limit.
    #[error(
        "a frame of {length} bytes was announced, the limit is {limit}: send smaller requests, or raise the limit"
    )]
    TooLong {
        /// Announced length, in bytes.
        length: usize,
        /// Maximum length, in bytes.
        limit: usize,
    },
    /// The announced body is empty.
    #[error("received a frame with an empty body; every message has at least one byte")]
    Empty,
    /// The body does not match its checksum.
    #[error(
        "a frame was damaged in transit: its checksum is {computed:08x}, expected {announced:08x}; \
         if this happens again, check for faulty memory or network hardware"
    )]
    Checksum {
        /// Checksum in the frame's header.
        announced: u32,
        /// Checksum of the received body.
        computed: u32,
    },
    /// The stream ended in the middle of a frame.
    #[error("the connection ended in the middle of a frame, after {received} bytes")]
    Truncated {
        /// Received bytes of the last frame, including its header.
        received: usize,
    },
    /// An earlier frame of this stream was invalid; later bytes are not read.
    #[error("an earlier frame on this connection was invalid: close it and connect again")]
    Poisoned,
}

/// Appends one frame to `out`. `body` appends the body and must not change the bytes before it.
///
/// # Panics
/// If `body` appends nothing, or 4 GiB or more; no message does.
pub fn write_frame(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    begin_frame(out, body, &[]);
}

/// Appends the beginning of a frame whose body ends with `rest`.
pub(crate) fn begin_frame(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut), rest: &[u8]) {
    let start = out.len();
    out.put_bytes(0, FRAME_HEADER_BYTES);
    body(out);
    let (header, body) = out[start..].split_at_mut(FRAME_HEADER_BYTES);
    assert!(!body.is_empty(), "expected a body of at least one byte");
    let length =
        u32::try_from(body.len() + rest.len()).expect("messages are bounded by limits far below 4 GiB");
    header[..4].copy_from_slice(&length.to_le_bytes());
    let checksum = match rest {
        [] => crc32c::crc32c(body),
        _ => crc32c::crc32c_append(crc32c::crc32c(body), rest),
    };
    header[4..].copy_from_slice(&checksum.to_le_bytes());
}

/// Reserves buffer space for the next read of an incomplete body. The buffer doubles when it grows, so that a
/// body received byte by byte does not reallocate for each of them.
fn make_room(source: &mut BytesMut, missing: usize) {
    let room = source.capacity() - source.len();
    if room < missing.min(READ_BYTES) {
        source.reserve(missing.min(RESERVE_STEP_BYTES));
    }
}

/// Expected content of the next bytes in the stream.
#[derive(Clone, Copy, Debug)]
enum Expecting {
    /// The first frame, which must be a handshake.
    Handshake,
    /// The first frame, of any kind.
    First,
    /// The header of a later frame.
    Header,
    /// The body of a frame whose header was read.
    Body { length: usize, checksum: u32 },
    /// No more data, after an error.
    Nothing,
}

/// The body of a frame that is discarded as it arrives, so that it takes no memory.
#[derive(Debug)]
pub struct SkippedBody {
    missing: usize,
    announced: u32,
    computed: u32,
}

impl SkippedBody {
    /// Takes the bytes of the body off the buffer. Returns whether it is complete.
    ///
    /// # Errors
    /// If it was damaged. Then nothing that was read from its start can be trusted either.
    pub fn discard(&mut self, source: &mut BytesMut) -> Result<bool, FrameError> {
        let count = self.missing.min(source.len());
        self.computed = crc32c::crc32c_append(self.computed, &source[..count]);
        source.advance(count);
        self.missing -= count;
        let (announced, computed) = (self.announced, self.computed);
        match self.missing == 0 && announced != computed {
            true => Err(FrameError::Checksum { announced, computed }),
            false => Ok(self.missing == 0),
        }
    }
}

/// Splits a buffer into frames. Bodies are not copied: each one shares the buffer it was read into and keeps
/// it alive.
#[derive(Debug)]
pub struct FrameDecoder {
    max_frame_bytes: usize,
    expecting: Expecting,
}

impl FrameDecoder {
    /// Creates a decoder that accepts bodies of up to `max_frame_bytes`.
    #[must_use]
    pub fn new(max_frame_bytes: usize) -> FrameDecoder {
        FrameDecoder {
            max_frame_bytes,
            expecting: Expecting::First,
        }
    }

    /// Creates a decoder for a new connection: the first frame must be a handshake of at most
    /// [`HANDSHAKE_BYTES`], later bodies can have up to `max_frame_bytes`.
    #[must_use]
    pub fn awaiting_handshake(max_frame_bytes: usize) -> FrameDecoder {
        FrameDecoder {
            max_frame_bytes,
            expecting: Expecting::Handshake,
        }
    }

    /// Changes the maximum body length for frames whose header was not read yet.
    pub fn set_max_frame_bytes(&mut self, max_frame_bytes: usize) {
        self.max_frame_bytes = max_frame_bytes;
    }

    /// Takes the body of the next frame off the buffer, once it is complete.
    ///
    /// # Errors
    /// If this frame or an earlier one is invalid.
    pub fn take_frame(&mut self, source: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let frame = self.next_frame(source);
        if frame.is_err() {
            self.expecting = Expecting::Nothing;
        }
        frame
    }

    /// Gives up the frame whose body has arrived in part; `None`: there is none.
    pub fn skip_body(&mut self) -> Option<SkippedBody> {
        let Expecting::Body { length, checksum } = self.expecting else {
            return None;
        };
        self.expecting = Expecting::Header;
        Some(SkippedBody {
            missing: length,
            announced: checksum,
            computed: 0,
        })
    }

    fn next_frame(&mut self, source: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let (length, checksum) = match self.expecting {
            Expecting::Nothing => return Err(FrameError::Poisoned),
            Expecting::Body { length, checksum } => (length, checksum),
            Expecting::Handshake | Expecting::First | Expecting::Header => match self.header(source)? {
                Some(header) => header,
                None => return Ok(None),
            },
        };
        self.expecting = Expecting::Body { length, checksum };
        if source.len() < length {
            make_room(source, length - source.len());
            return Ok(None);
        }
        let body = source.split_to(length).freeze();
        let computed = crc32c::crc32c(&body);
        if computed != checksum {
            let announced = checksum;
            return Err(FrameError::Checksum { announced, computed });
        }
        self.expecting = Expecting::Header;
        Ok(Some(body))
    }

    /// Takes a frame's header off the buffer once it is complete. For a handshake, also checks the start of
    /// the body.
    fn header(&self, source: &mut BytesMut) -> Result<Option<(usize, u32)>, FrameError> {
        let Some(length) = source.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length) as usize;
        let (limit, is_first) = match self.expecting {
            Expecting::Handshake => (HANDSHAKE_BYTES, true),
            Expecting::First => (self.max_frame_bytes, true),
            Expecting::Header | Expecting::Body { .. } | Expecting::Nothing => (self.max_frame_bytes, false),
        };
        if length > limit {
            return Err(match Foreign::recognise(source) {
                Some(foreign) if is_first => FrameError::Foreign(foreign),
                Some(_) | None => FrameError::TooLong { length, limit },
            });
        }
        if length == 0 {
            return Err(FrameError::Empty);
        }
        let needed = match self.expecting {
            Expecting::Handshake => FRAME_HEADER_BYTES + MAGIC.len(),
            Expecting::First | Expecting::Header | Expecting::Body { .. } | Expecting::Nothing => {
                FRAME_HEADER_BYTES
            }
        };
        let begin = source
            .get(FRAME_HEADER_BYTES..needed.min(source.len()))
            .unwrap_or_default();
        let is_foreign = length < needed - FRAME_HEADER_BYTES || begin != &MAGIC[..begin.len()];
        if is_foreign {
            return Err(FrameError::Foreign(Foreign::Unrecognised));
        }
        if source.len() < needed {
            return Ok(None);
        }
        source.advance(4);
        let checksum = source.get_u32_le();
        Ok(Some((length, checksum)))
    }
}

#[cfg(feature = "codec")]
impl Decoder for FrameDecoder {
    type Item = Bytes;
    type Error = FrameError;

    fn decode(&mut self, source: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        self.take_frame(source)
    }

    fn decode_eof(&mut self, source: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        if let Some(frame) = self.decode(source)? {
            return Ok(Some(frame));
        }
        let header = match self.expecting {
            Expecting::Body { .. } => FRAME_HEADER_BYTES,
            Expecting::Handshake | Expecting::First | Expecting::Header | Expecting::Nothing => 0,
        };
        match header + source.len() {
            0 => Ok(None),
            received => {
                self.expecting = Expecting::Nothing;
                Err(FrameError::Truncated { received })
            }
        }
    }
}
