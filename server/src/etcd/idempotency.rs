//! The metadata `idempotency-key`, which makes it safe to send a write again, and the call that announces it.
//!
//! The key wraps the command as it does in the HTTP API, and the store compares the bytes of two attempts. So the
//! translation of a write under a key must not depend on the state of the node that receives it.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_etcd::messages::Empty;
use raftkv_protocol::{
    CheckedCommand, Command, Failure, KeyTerms, Limits, MAX_IDEMPOTENCY_KEY_BYTES, MAX_KEY_SECONDS,
};

use super::Result;
use super::session::Session;

/// Each field, also in the form in which etcd's gateway passes it on as metadata.
static KEY: [HeaderName; 2] = [
    HeaderName::from_static("idempotency-key"),
    HeaderName::from_static("grpc-metadata-idempotency-key"),
];
static TTL: [HeaderName; 2] = [
    HeaderName::from_static("idempotency-ttl"),
    HeaderName::from_static("grpc-metadata-idempotency-ttl"),
];

/// The name that a client has given to its write.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IdempotencyKey {
    name: Vec<u8>,
    terms: KeyTerms,
}

impl IdempotencyKey {
    /// Reads the key of a call, if its method takes one.
    ///
    /// etcd ignores these fields, so none of their values is refused. But a client that sends a key relies on it,
    /// so one that the HTTP API would refuse is honoured too: a long key by its hash, an invalid time as the longest one.
    pub(super) fn of(method: &str, fields: &HeaderMap) -> Option<Arc<IdempotencyKey>> {
        if !matches!(
            method,
            "Put" | "DeleteRange" | "Txn" | "LeaseGrant" | "LeaseRevoke"
        ) {
            return None;
        }
        let name = match first(&KEY, fields)?.as_bytes() {
            [] => {
                warn_of_invalid_fields();
                return None;
            }
            name if name.len() <= MAX_IDEMPOTENCY_KEY_BYTES => name.to_vec(),
            long => {
                warn_of_invalid_fields();
                STANDARD.encode(digest(&SHA256, long)).into_bytes()
            }
        };
        let (seconds, owner) = (first(&TTL, fields).and_then(seconds_in), None);
        let terms = KeyTerms { seconds, owner };
        Some(Arc::new(IdempotencyKey { name, terms }))
    }

    /// Puts a command under this key.
    pub(super) fn wrap(
        &self,
        command: &CheckedCommand,
        limits: &Limits,
    ) -> std::result::Result<CheckedCommand, Failure> {
        let once = Command::Once {
            idempotency_key: &self.name,
            command: command.encoded(),
        };
        let mut once = CheckedCommand::new(&once, limits)?;
        once.set_key_terms(self.terms);
        Ok(once)
    }
}

/// If two layers of a client each add a key, the first is that of the outer one, which all attempts share.
fn first<'f>(names: &[HeaderName; 2], fields: &'f HeaderMap) -> Option<&'f HeaderValue> {
    names.iter().find_map(|name| fields.get(name))
}

fn seconds_in(value: &HeaderValue) -> Option<u32> {
    let seconds = value.to_str().ok().and_then(|text| text.parse().ok());
    let seconds = seconds.filter(|seconds| (1..=MAX_KEY_SECONDS).contains(seconds));
    if seconds.is_none() {
        warn_of_invalid_fields();
    }
    seconds
}

fn warn_of_invalid_fields() {
    static WARNED: std::sync::Once = std::sync::Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            "a client of the etcd API has sent invalid metadata: idempotency-key must have 1 to \
             {MAX_IDEMPOTENCY_KEY_BYTES} bytes, and idempotency-ttl must be a whole number of seconds from 1 to \
             {MAX_KEY_SECONDS}"
        );
    });
}

/// Succeeds if every member honours keys, as it does in each cluster that serves. etcd does not have this method.
pub(super) async fn check(session: &Session, _: Empty) -> Result<Empty> {
    if !session.service.node.state().gate.get().admits_clients() {
        session.service.catch_up().await?;
    }
    Ok(Empty {})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_of(method: &str, fields: &[(&str, &str)]) -> Option<(Vec<u8>, Option<u32>)> {
        let fields = fields
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let key = IdempotencyKey::of(method, &HeaderMap::from_iter(fields))?;
        Some((key.name.clone(), key.terms.seconds))
    }

    #[test]
    fn the_first_key_of_a_write_counts() {
        let fields = [
            ("idempotency-key", "outer"),
            ("idempotency-key", "inner"),
            ("grpc-metadata-idempotency-ttl", "300"),
        ];
        assert_eq!(key_of("Put", &fields), Some((b"outer".to_vec(), Some(300))));
        assert_eq!(key_of("Lock", &fields), None);
        assert_eq!(key_of("Put", &[("idempotency-key", "")]), None);
    }

    #[test]
    fn a_key_beyond_the_limits_still_protects_its_write() {
        let [one, other] = ["1", "2"].map(|end| {
            let long = "k".repeat(MAX_IDEMPOTENCY_KEY_BYTES) + end;
            key_of("Txn", &[("idempotency-key", &long)]).unwrap().0
        });
        assert!(one != other && one.len() <= MAX_IDEMPOTENCY_KEY_BYTES);
        for ttl in ["0", "86401", "5m"] {
            let fields = [("idempotency-key", "a"), ("idempotency-ttl", ttl)];
            assert_eq!(key_of("Txn", &fields), Some((b"a".to_vec(), None)));
        }
    }
}
