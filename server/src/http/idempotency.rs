//! `Idempotency-Key`: the name of a write, which makes it safe to send the write again.

use axum::http::{HeaderMap, HeaderValue};
use raftkv_protocol::{KeyTerms, MAX_IDEMPOTENCY_KEY_BYTES, MAX_KEY_SECONDS};

use super::error::HttpError;

/// The name of the header field.
pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The name of the header field with the time for which the key is stored.
pub(super) const IDEMPOTENCY_TTL: &str = "idempotency-ttl";

/// The value of the header field, 1 to [`MAX_IDEMPOTENCY_KEY_BYTES`] bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IdempotencyKey {
    name: HeaderValue,
    pub(super) terms: KeyTerms,
}

impl IdempotencyKey {
    /// Reads the header field, if it is present.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, HttpError> {
        let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some(value), None) if (1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&value.len()) => {
                let (seconds, owner) = (seconds_in(headers)?, None);
                Ok(Some(IdempotencyKey {
                    name: value.clone(),
                    terms: KeyTerms { seconds, owner },
                }))
            }
            (Some(value), None) => Err(HttpError::bad_request(format!(
                "the Idempotency-Key has {} bytes; 1 to {MAX_IDEMPOTENCY_KEY_BYTES} are allowed",
                value.len()
            ))),
            (Some(_), Some(_)) => Err(HttpError::bad_request("duplicate header field Idempotency-Key")),
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.name.as_bytes()
    }
}

fn seconds_in(headers: &HeaderMap) -> Result<Option<u32>, HttpError> {
    let mut values = headers.get_all(IDEMPOTENCY_TTL).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match value.to_str().ok().and_then(|text| text.parse().ok()) {
        Some(seconds @ 1..=MAX_KEY_SECONDS) if values.next().is_none() => Ok(Some(seconds)),
        _ => Err(HttpError::bad_request(format!(
            "the Idempotency-TTL must be one whole number of seconds, from 1 to {MAX_KEY_SECONDS}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_key_is_at_most_a_day() {
        let seconds = |text| {
            let fields = [(IDEMPOTENCY_KEY, "a"), (IDEMPOTENCY_TTL, text)];
            let fields = fields.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
            IdempotencyKey::of(&HeaderMap::from_iter(fields))
                .ok()??
                .terms
                .seconds
        };
        assert_eq!(["1", "86400"].map(seconds), [Some(1), Some(86_400)]);
        assert_eq!(["0", "86401", "1.5", "5m", ""].map(seconds), [None; 5]);
    }

    #[test]
    fn one_key_of_a_bounded_length_is_taken() {
        let mut headers = HeaderMap::new();
        assert_eq!(IdempotencyKey::of(&headers).ok(), Some(None));
        headers.append(IDEMPOTENCY_KEY, HeaderValue::from_static("a-1"));
        let key = IdempotencyKey::of(&headers).unwrap().expect("there is one");
        assert_eq!(key.bytes(), b"a-1");
        headers.append(IDEMPOTENCY_KEY, HeaderValue::from_static("a-2"));
        assert!(IdempotencyKey::of(&headers).is_err());
        for wrong in [String::new(), "k".repeat(256)] {
            headers.insert(IDEMPOTENCY_KEY, HeaderValue::try_from(wrong).unwrap());
            assert!(IdempotencyKey::of(&headers).is_err());
        }
    }
}
