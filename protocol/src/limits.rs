//! Size limits for requests, checked here for both the native protocol and HTTP.

use crate::{ErrorCode, Failure};

/// Size of the largest value that any node admits, in bytes. Every node stores and serves it.
pub const MAX_VALUE_BYTES: usize = 16 << 20;

/// Upper bound of one answer of the native protocol, in bytes. A change has two values of any size.
pub const MAX_ANSWER_BYTES: usize = 2 * MAX_VALUE_BYTES + (8 << 20);

/// Size limits for requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum length of a key, in bytes.
    pub key_bytes: usize,
    /// Maximum length of a value, in bytes.
    pub value_bytes: usize,
    /// Maximum length of the key or encoded command of one request, in bytes.
    pub request_bytes: usize,
}

/// The defaults are also the largest sizes of cluster version 1.
impl Default for Limits {
    fn default() -> Self {
        Limits {
            key_bytes: 4 << 10,
            value_bytes: 2 << 20,
            request_bytes: 8 << 20,
        }
    }
}

/// Upper bound of the size of a request header, in bytes.
const REQUEST_HEADER_BYTES: usize = 64;

impl Limits {
    /// Raises the limits as far as values of this size need, also in base64 or in a batch.
    #[must_use]
    pub fn for_values_of(self, value_bytes: usize) -> Limits {
        Limits {
            value_bytes: self.value_bytes.max(value_bytes),
            request_bytes: self
                .request_bytes
                .max(value_bytes.saturating_add(value_bytes / 2)),
            ..self
        }
    }

    /// The limits that a listener announces. Clients take `request_bytes` as the bound of frames in both
    /// directions, and have to read the values that other nodes admit.
    #[must_use]
    pub fn announced(self) -> Limits {
        Limits {
            request_bytes: self.request_bytes.max(MAX_ANSWER_BYTES),
            ..self
        }
    }

    /// Maximum body of a frame with a valid request, in bytes; the limit for decoding a client's frames.
    #[must_use]
    pub fn max_frame_bytes(&self) -> usize {
        self.request_bytes.saturating_add(REQUEST_HEADER_BYTES)
    }

    /// Checks a key.
    ///
    /// # Errors
    /// `bad_request` if the key is empty, `too_large` if it exceeds the limit.
    pub fn check_key(&self, key: &[u8]) -> Result<(), Failure> {
        if key.is_empty() {
            let message = match self.key_bytes {
                // A client without a configured limit leaves the check to the server.
                usize::MAX => "the key is empty; a key has at least one byte".to_owned(),
                longest => format!("the key is empty; a key has 1 to {longest} bytes"),
            };
            return Err(Failure::new(ErrorCode::BadRequest, message));
        }
        check_length("key", key.len(), self.key_bytes)
    }

    /// Checks a value.
    ///
    /// # Errors
    /// `too_large` if the value exceeds the limit.
    pub fn check_value(&self, value: &[u8]) -> Result<(), Failure> {
        check_length("value", value.len(), self.value_bytes)
    }

    /// Checks an encoded request.
    ///
    /// # Errors
    /// `too_large` if the request exceeds the limit.
    pub fn check_request(&self, encoded: &[u8]) -> Result<(), Failure> {
        check_length("request", encoded.len(), self.request_bytes)
    }
}

fn check_length(what: &str, length: usize, limit: usize) -> Result<(), Failure> {
    if length <= limit {
        return Ok(());
    }
    let message = format!("the {what} has {length} bytes, the limit is {limit} bytes");
    Err(Failure::new(ErrorCode::TooLarge, message))
}
