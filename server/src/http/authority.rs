//! Admits gRPC clients that send an invalid `:authority`.
//!
//! etcd's Go client sends `http://host:2379` there for some calls in version 3.4, and `#initially=[...]` for
//! all calls in 3.5.0. etcd ignores the field, but the crate `h2` resets such streams and has no setting for it.
//!
//! Therefore the field is renamed to `user-agent` before `h2` reads it. Both names are in HPACK's static table
//! and have ten bytes (RFC 7541), so one byte changes, and the dynamic tables of both ends keep the same size.
//! This is done only if the header begins as in Go's gRPC: `POST`, scheme, path, authority. No pseudo-header
//! follows then, and a request is valid without an authority.

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS_FRAME: u8 = 1;
const PADDED_OR_PRIORITY: u8 = 0x28;

// HPACK: complete fields of the static table, and names of it that a value follows.
const POST: u8 = 0x83;
const SCHEMES: [u8; 2] = [0x86, 0x87];
const PATHS: [u8; 2] = [0x44, 0x45];
const AUTHORITY: u8 = 0x41;
const USER_AGENT: u8 = 0x7a;

/// Follows the frames that a connection receives.
#[derive(Debug)]
pub(super) struct AuthorityFilter {
    /// Number of bytes before the one that `next` describes.
    skipped: usize,
    next: Next,
    header: [u8; FRAME_HEADER_BYTES],
    /// Bytes of the current frame after the skipped ones.
    left: usize,
}

/// Meaning of a byte.
#[derive(Clone, Copy, Debug)]
enum Next {
    Preface(usize),
    Http1,
    FrameHeader(usize),
    Method,
    Scheme,
    Path,
    /// Second byte of a large index into the dynamic table.
    PathIndex,
    PathLength,
    Authority,
}

impl AuthorityFilter {
    pub(super) fn new() -> AuthorityFilter {
        AuthorityFilter {
            skipped: 0,
            next: Next::Preface(0),
            header: [0; FRAME_HEADER_BYTES],
            left: 0,
        }
    }

    /// Returns whether the connection has begun with the preface of HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        !matches!(self.next, Next::Preface(_) | Next::Http1)
    }

    /// Processes the next received bytes.
    pub(super) fn pass(&mut self, mut bytes: &mut [u8]) {
        while !matches!(self.next, Next::Http1) {
            let skipped = self.skipped.min(bytes.len());
            self.skipped -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first_mut() else {
                return;
            };
            self.next = self.step(byte).unwrap_or_else(|| {
                self.skipped += std::mem::take(&mut self.left);
                Next::FrameHeader(0)
            });
            bytes = rest;
        }
    }

    /// Processes one byte; `None`: the rest of the frame is of no interest.
    fn step(&mut self, byte: &mut u8) -> Option<Next> {
        self.left = self.left.saturating_sub(1);
        let next = match (self.next, *byte) {
            (Next::Preface(at), byte) if byte != PREFACE[at] => return Some(Next::Http1),
            (Next::Preface(at), _) => return (at + 1 < PREFACE.len()).then_some(Next::Preface(at + 1)),
            (Next::FrameHeader(at), byte) if at + 1 < FRAME_HEADER_BYTES => {
                self.header[at] = byte;
                return Some(Next::FrameHeader(at + 1));
            }
            (Next::FrameHeader(_), _) => {
                let [high, middle, low, kind, flags, ..] = self.header;
                self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
                (kind == HEADERS_FRAME && flags & PADDED_OR_PRIORITY == 0).then_some(Next::Method)?
            }
            (Next::Method, POST) => Next::Scheme,
            (Next::Scheme, byte) if SCHEMES.contains(&byte) => Next::Path,
            (Next::Path, byte) if PATHS.contains(&byte) => Next::PathLength,
            (Next::Path, 0xff) => Next::PathIndex,
            (Next::Path, 0x80..) | (Next::PathIndex, ..0x80) => Next::Authority,
            (Next::PathLength, byte) if byte & 0x7f < 0x7f => {
                self.skipped = self.left.min(usize::from(byte & 0x7f));
                self.left -= self.skipped;
                Next::Authority
            }
            (Next::Authority, AUTHORITY) => {
                *byte = USER_AGENT;
                return None;
            }
            _ => return None,
        };
        (self.left > 0).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection whose requests in Go's order have the field `name`. Other frames resemble them.
    fn connection(name: u8) -> Vec<u8> {
        let alike = [POST, 0x86, 0xbf, AUTHORITY, 0];
        let frames: [(u8, u8, &[u8]); 10] = [
            (4, 0, &[]),
            (1, 4, &[POST, 0x86, 0x45, 2, b'/', AUTHORITY, name, 1, b'#']),
            (0, 1, &alike),
            (1, 0x24, &alike),
            (1, 4, &[POST, 0x86, AUTHORITY, 1, b'h', 0xbf]),
            (1, 0, &[POST, 0x86, 0x45, 9, b'/']),
            (1, 0, &[]),
            (1, 4, &[POST, 0x87, 0xbf, name, 0]),
            (0, 1, &alike.repeat(60)),
            (1, 4, &[POST, 0x86, 0xff, AUTHORITY, name, 0]),
        ];
        let mut bytes = PREFACE.to_vec();
        for (kind, flags, payload) in frames {
            bytes.extend(
                [
                    &(payload.len() as u32).to_be_bytes()[1..],
                    &[kind, flags, 0, 0, 0, 1],
                    payload,
                ]
                .concat(),
            );
        }
        bytes
    }

    #[test]
    fn only_the_name_changes_however_the_bytes_arrive() {
        let http1 = [b"POST ", &connection(AUTHORITY)[..]].concat();
        for (received, expected, is_http2) in [
            (connection(AUTHORITY), connection(USER_AGENT), true),
            (http1.clone(), http1, false),
        ] {
            for size in 1..=received.len() {
                let (mut filter, mut bytes) = (AuthorityFilter::new(), received.clone());
                bytes.chunks_mut(size).for_each(|piece| filter.pass(piece));
                assert_eq!(
                    (&bytes, filter.is_http2()),
                    (&expected, is_http2),
                    "pieces of {size}"
                );
            }
        }
    }
}
