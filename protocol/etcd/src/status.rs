//! The result of a gRPC call.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use thiserror::Error;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The error for a revision that history no longer contains. Clients recognize its exact text.
pub const COMPACTED: Status = Status::fixed(
    Code::OutOfRange,
    "etcdserver: mvcc: required revision has been compacted",
);

macro_rules! codes {
    ($($name:ident = $number:literal,)*) => {
        /// The status codes of gRPC that etcd uses.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = concat!("Code ", $number, ".")] $name = $number,)*
        }

        impl Code {
            /// The name in the metrics of gRPC servers.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$name => stringify!($name),)*
                }
            }

            fn digits(self) -> &'static str {
                match self {
                    $(Code::$name => stringify!($number),)*
                }
            }

            fn parse(digits: &str) -> Code {
                match digits {
                    $(stringify!($number) => Code::$name,)*
                    _ => Code::Unknown,
                }
            }
        }
    };
}

codes! {
    OK = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

/// Code and message that end a call.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct Status {
    /// The kind of result.
    pub code: Code,
    /// The cause; empty for success.
    pub message: Cow<'static, str>,
}

impl Status {
    /// Success.
    pub const OK: Status = Status::fixed(Code::OK, "");

    /// Creates a status with a constant message.
    #[must_use]
    pub const fn fixed(code: Code, message: &'static str) -> Status {
        Status {
            code,
            message: Cow::Borrowed(message),
        }
    }

    /// Creates a status with a formatted message.
    #[must_use]
    pub fn new(code: Code, message: String) -> Status {
        Status {
            code,
            message: Cow::Owned(message),
        }
    }

    /// Adds the status to the trailers of a response, or to its header if it has no message.
    pub fn write(&self, fields: &mut HeaderMap) {
        fields.insert(STATUS, HeaderValue::from_static(self.code.digits()));
        if !self.message.is_empty() {
            let message = utf8_percent_encode(&self.message, ESCAPED).to_string();
            fields.insert(
                MESSAGE,
                message.try_into().expect("escaped text is a header value"),
            );
        }
    }

    /// Reads the status from a header or from trailers; `None`: they contain none.
    #[must_use]
    pub fn read(fields: &HeaderMap) -> Option<Status> {
        let code = Code::parse(fields.get(STATUS)?.to_str().unwrap_or_default());
        let message = fields.get(MESSAGE).map_or(&[][..], HeaderValue::as_bytes);
        Some(Status::new(
            code,
            percent_decode(message).decode_utf8_lossy().into_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_message_fits_a_header_field() {
        let status = Status::fixed(Code::OutOfRange, "100% ä\n");
        let mut fields = HeaderMap::new();
        status.write(&mut fields);
        assert_eq!(fields["grpc-status"], "11");
        assert_eq!(fields["grpc-message"], "100%25 %C3%A4%0A");
        assert_eq!(Status::read(&fields), Some(status));
    }
}
