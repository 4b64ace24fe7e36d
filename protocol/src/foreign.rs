//! Detection of other protocols by their first bytes, for example a browser that connects to the wrong port.

use std::fmt;

/// Protocol of a connection that does not speak raftkv's native protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// An HTTP request or response.
    Http,
    /// The start of a TLS connection.
    Tls,
    /// An unknown protocol.
    Unrecognised,
}

impl Foreign {
    /// Detects another protocol from the first four bytes of a stream. `None`: unknown, or fewer than four
    /// bytes.
    #[must_use]
    pub fn recognise(first: &[u8]) -> Option<Foreign> {
        const HTTP: [&[u8; 4]; 11] = [
            b"GET ", b"POST", b"PUT ", b"DELE", b"HEAD", b"OPTI", b"PATC", b"CONN", b"TRAC", b"PRI ", b"HTTP",
        ];
        let first = first.first_chunk::<4>()?;
        if HTTP.contains(&first) {
            return Some(Foreign::Http);
        }
        // TLS record types 0x16 (handshake) and 0x15 (alert, the reply of a TLS server to our handshake).
        let is_tls = matches!(first[0], 0x15 | 0x16) && first[1] == 3;
        is_tls.then_some(Foreign::Tls)
    }
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Foreign::Http => {
                "got HTTP: HOST:PORT names the native port (7001 by default); give kvctl the port of `--http` as http://HOST:PORT or https://HOST:PORT"
            }
            Foreign::Tls => "got TLS on a plain connection: one side is configured for TLS (`--tls-cert`, `--tls-ca`), the other is not",
            Foreign::Unrecognised => "got an unknown protocol: check the address and the port",
        })
    }
}
