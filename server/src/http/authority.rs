//! Admits gRPC clients that send an invalid `:authority`.
//!
//! etcd's Go client sends `http://host:2379` there for some calls in version 3.4, and `#initially=[...]` for all calls
//! in 3.5.0. gRPC's C library sends the list of all endpoints. etcd ignores the field, but the crate `h2` resets such
//! streams and has no setting for it.
//!
//! Therefore such a field is removed before `h2` reads it: a request is valid without an authority. This file finds
//! the header blocks among the frames (RFC 9113), and [`Fields`] edits them. A connection that has never sent such a
//! field reaches `h2` unchanged. So does whatever is malformed, which `h2` then refuses.

use std::collections::VecDeque;

use super::hpack::Fields;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

/// Limits of a header block. `h2` ends the connection above them, so they only bound the bytes that are held back.
const MAX_PAYLOAD_BYTES: usize = 16 << 10;
const MAX_FRAMES: usize = 8;

// Types of frames.
pub(super) const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

// Flags of frames.
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// Follows the frames that a connection receives.
#[derive(Debug, Default)]
pub(super) struct AuthorityFilter {
    /// Number of bytes of the preface that have arrived.
    preface: usize,
    /// Number of further bytes that are of no interest.
    skipped: u64,
    fields: Fields,
    /// The beginning of a frame header or of a header block.
    incomplete: Vec<u8>,
    /// Bytes that wait for [`AuthorityFilter::take`].
    ready: VecDeque<u8>,
}

/// A number of received bytes, and their replacement if they have one.
type Part = (usize, Option<Vec<u8>>);

impl AuthorityFilter {
    /// Returns whether the connection has begun with the preface of HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        self.preface == PREFACE.len()
    }

    /// Processes the next received bytes. Returns how many of them, from the first, the reader can use in place. The
    /// others come from [`AuthorityFilter::take`].
    pub(super) fn pass(&mut self, received: &[u8]) -> usize {
        let mut held = std::mem::take(&mut self.incomplete);
        let is_in_place = held.is_empty();
        if !is_in_place {
            held.extend_from_slice(received);
        }
        let mut rest = if is_in_place { received } else { &held[..] };
        let mut usable = 0;
        while let Some((length, replacement)) = self.next_part(rest) {
            match replacement {
                Some(replacement) => self.ready.extend(replacement),
                None if is_in_place && self.ready.is_empty() => usable += length,
                None => self.ready.extend(&rest[..length]),
            }
            rest = &rest[length..];
        }
        self.incomplete = if rest.len() == held.len() && !is_in_place {
            held
        } else {
            rest.to_vec()
        };
        usable
    }

    /// Takes processed bytes that the reader has not got yet, at most this many.
    pub(super) fn take(&mut self, max: usize) -> Vec<u8> {
        match self.ready.len() <= max {
            true => std::mem::take(&mut self.ready).into(),
            false => self.ready.drain(..max).collect(),
        }
    }

    /// Processes the beginning of `bytes`. `None`: that needs more bytes.
    fn next_part(&mut self, bytes: &[u8]) -> Option<Part> {
        let first = *bytes.first()?;
        if self.skipped > 0 {
            let length = self.skipped.min(bytes.len() as u64);
            self.skipped -= length;
            return Some((length as usize, None));
        }
        if let Some(expected) = PREFACE.get(self.preface) {
            if first != *expected {
                return Some(self.skip_all());
            }
            self.preface += 1;
            return Some((1, None));
        }
        let header = FrameHeader::of(bytes)?;
        if header.kind == HEADERS {
            return self.header_block(bytes);
        }
        self.skipped = header.length as u64;
        Some((FRAME_HEADER_BYTES, None))
    }

    /// Passes the rest of the connection unchanged.
    fn skip_all(&mut self) -> Part {
        self.skipped = u64::MAX;
        (0, None)
    }

    /// Processes a HEADERS frame with its CONTINUATION frames.
    fn header_block(&mut self, bytes: &[u8]) -> Option<Part> {
        let first = FrameHeader::of(bytes)?;
        let (mut payloads, mut length) = ([&[][..]; MAX_FRAMES], 0);
        for number in 0..MAX_FRAMES {
            let header = FrameHeader::of(&bytes[length..])?;
            let is_part = number == 0 || (header.kind, header.stream) == (CONTINUATION, first.stream);
            if !is_part || header.length > MAX_PAYLOAD_BYTES {
                break;
            }
            payloads[number] = bytes[length + FRAME_HEADER_BYTES..].get(..header.length)?;
            length += FRAME_HEADER_BYTES + header.length;
            if header.flags & END_HEADERS == 0 {
                continue;
            }
            let Some(fragment) = first.fragment(payloads[0]) else {
                break;
            };
            payloads[0] = fragment;
            let edited = match number {
                0 => self.fields.edit(fragment),
                _ => self.fields.edit(&payloads.concat()),
            };
            return Some((length, edited.map(|block| first.frames(&block))));
        }
        Some(self.skip_all())
    }
}

#[derive(Clone, Copy, Debug)]
struct FrameHeader {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl FrameHeader {
    fn of(bytes: &[u8]) -> Option<FrameHeader> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(FrameHeader {
            length: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            // The highest bit is reserved.
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
        })
    }

    /// The payload of this HEADERS frame without padding and priority. `None`: it is too short for them.
    fn fragment(self, payload: &[u8]) -> Option<&[u8]> {
        let (padding, payload) = match self.flags & PADDED {
            0 => (&0, payload),
            _ => payload.split_first()?,
        };
        let start = if self.flags & PRIORITY == 0 {
            0
        } else {
            PRIORITY_BYTES
        };
        payload.get(start..payload.len().checked_sub(usize::from(*padding))?)
    }

    /// The frames of a header block that replaces the one of this HEADERS frame. `h2` has no use for a priority.
    fn frames(self, mut block: &[u8]) -> Vec<u8> {
        let mut frames = Vec::with_capacity(FRAME_HEADER_BYTES + block.len());
        let (mut kind, mut flags) = (HEADERS, self.flags & END_STREAM);
        loop {
            let (fragment, rest) = block.split_at(block.len().min(MAX_PAYLOAD_BYTES));
            frames.extend(&(fragment.len() as u32).to_be_bytes()[1..]);
            frames.extend([
                kind,
                if rest.is_empty() {
                    flags | END_HEADERS
                } else {
                    flags
                },
            ]);
            frames.extend(self.stream.to_be_bytes());
            frames.extend(fragment);
            if rest.is_empty() {
                return frames;
            }
            (kind, flags, block) = (CONTINUATION, 0, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: u8 = 0;
    /// `:method: POST`, `:authority: #` and `:path: /`, and the same without the authority.
    const INVALID: &[u8] = b"\x83\x01\x01#\x84";
    const EDITED: &[u8] = b"\x83\x84";

    fn connection(frames: &[(u8, u8, &[u8])]) -> Vec<u8> {
        let mut bytes = PREFACE.to_vec();
        for (kind, flags, payload) in frames {
            bytes.extend(&(payload.len() as u32).to_be_bytes()[1..]);
            bytes.extend([*kind, *flags, 0, 0, 1, 3]);
            bytes.extend(*payload);
        }
        bytes
    }

    #[track_caller]
    fn assert_becomes(received: &[u8], expected: &[u8]) {
        for size in (1..100).chain([received.len()]) {
            let (mut filter, mut read) = (AuthorityFilter::default(), Vec::new());
            for piece in received.chunks(size) {
                read.extend(&piece[..filter.pass(piece)]);
                read.extend(filter.take(3));
            }
            read.extend(filter.take(usize::MAX));
            assert_eq!(read, expected, "pieces of {size}");
            assert_eq!(filter.is_http2(), received.starts_with(PREFACE));
        }
    }

    #[test]
    fn a_header_block_is_edited_in_any_frames_however_the_bytes_arrive() {
        let padded = [&[2, 0, 0, 0, 0, 9], &INVALID[..3], &[0, 0]].concat();
        let received = connection(&[
            (HEADERS, END_HEADERS, INVALID),
            (DATA, END_HEADERS, INVALID),
            (HEADERS, PADDED | PRIORITY | END_STREAM, &padded),
            (CONTINUATION, 0, &[]),
            (CONTINUATION, END_HEADERS, &INVALID[3..]),
            (HEADERS, END_HEADERS, &INVALID[1..4]),
            (DATA, 0, &[]),
        ]);
        let expected = connection(&[
            (HEADERS, END_HEADERS, EDITED),
            (DATA, END_HEADERS, INVALID),
            (HEADERS, END_HEADERS | END_STREAM, EDITED),
            (HEADERS, END_HEADERS, &[]),
            (DATA, 0, &[]),
        ]);
        assert_becomes(&received, &expected);
    }

    #[test]
    fn a_long_header_block_stays_in_several_frames() {
        let full = [0x90; MAX_PAYLOAD_BYTES];
        let received = connection(&[(HEADERS, END_STREAM, INVALID), (CONTINUATION, END_HEADERS, &full)]);
        let first = [EDITED, &full[2..]].concat();
        let expected = connection(&[
            (HEADERS, END_STREAM, &first),
            (CONTINUATION, END_HEADERS, &full[..2]),
        ]);
        assert_becomes(&received, &expected);
    }

    #[test]
    fn everything_else_is_unchanged_and_not_held_back() {
        let invalid = (HEADERS, END_HEADERS, INVALID);
        let mut endless = vec![(CONTINUATION, 0, &[][..]); MAX_FRAMES];
        endless[0].0 = HEADERS;
        let oversized = connection(&[(HEADERS, 0, &[0; MAX_PAYLOAD_BYTES + 1])]);
        for received in [
            &b"P"[..],
            &[b"POST ", &connection(&[invalid])[..]].concat(),
            &connection(&[
                (HEADERS, PADDED, b"\x01\x83\x01\0"),
                (CONTINUATION, END_HEADERS, b"\x01h"),
            ]),
            &connection(&[(HEADERS, 0, &[]), invalid]),
            &connection(&[(HEADERS, PADDED | END_HEADERS, b"\x09\x01\x01#")]),
            &connection(&endless),
            &oversized[..100],
        ] {
            assert_becomes(received, received);
        }
    }
}
