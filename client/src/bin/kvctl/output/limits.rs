//! Rate limits and size limits, for `kvctl limit`, `status` and `top`.

use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{Client, LimitScope, PrefixSize, RateLimit};
use serde_json::{Map, Value};

use super::escape::in_quotes;

/// Longest wait for the limits. They need a leader, and the commands that show them also work without one.
const PATIENCE: Duration = Duration::from_secs(2);

/// The limits that accompany the output of another command.
#[derive(Debug, Default)]
pub(crate) struct InForce(Vec<RateLimit>);

impl InForce {
    /// Asks for the limits. There are none for a client that is no administrator, or that gets no answer in time.
    pub(crate) async fn ask(client: &Client) -> InForce {
        let auth = client.auth();
        let limits = async {
            // A refusal would be a warning in the audit trail.
            auth.whoami().await.ok().filter(|own| own.is_administrator)?;
            auth.limits().await.ok()
        };
        let limits = tokio::time::timeout(PATIENCE, limits).await;
        InForce(limits.ok().flatten().unwrap_or_default())
    }

    /// One line for each limit.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = String> {
        let remark = |limit: &RateLimit| {
            format!(
                "limit: {}: {}, {}",
                subject(&limit.scope),
                limit.rates(),
                end(limit)
            )
        };
        self.0.iter().map(remark)
    }

    /// Adds the field `limits` to a document, if there are any.
    pub(crate) fn added_to(&self, mut document: Value) -> Value {
        if !self.0.is_empty() {
            document["limits"] = self.0.iter().map(object).collect();
        }
        document
    }
}

/// Names a scope like its `Display`, but leaves letters outside of ASCII readable.
pub(crate) fn subject(scope: &LimitScope) -> String {
    match scope {
        LimitScope::User(name) => format!("user {}", in_quotes(name.as_bytes())),
        LimitScope::Prefix(prefix) => format!("prefix {}", in_quotes(prefix)),
        other => other.to_string(),
    }
}

/// The kind of a scope, and its user, address or prefix.
pub(crate) fn scope(limit: &RateLimit) -> (&'static str, Bytes) {
    match &limit.scope {
        LimitScope::User(name) => ("user", Bytes::from(name.clone())),
        LimitScope::Prefix(prefix) => ("prefix", prefix.clone()),
        LimitScope::Address(network) => ("address", network.to_string().into()),
        other => ("other", other.to_string().into()),
    }
}

pub(crate) fn end(limit: &RateLimit) -> String {
    let end = limit
        .duration_ms
        .map(|ms| format!("ends in {}s", ms.div_ceil(1000)));
    end.unwrap_or_else(|| "no end".to_owned())
}

/// Returns the fields of `GET /v1/limits`.
pub(crate) fn object(limit: &RateLimit) -> Value {
    let (mut object, (kind, value)) = (Map::new(), scope(limit));
    super::insert_bytes(&mut object, kind, &value);
    let seconds = limit
        .duration_ms
        .map(|ms| Duration::from_millis(ms).as_secs_f64());
    let fields = [
        ("rate", limit.calls_per_second.map(Value::from)),
        ("bytes", limit.bytes_per_second.map(Value::from)),
        ("remaining_seconds", seconds.map(Value::from)),
    ];
    object.extend(
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?))),
    );
    Value::Object(object)
}

/// Describes a size limit, such as `size 100.0 MiB, 12.5 MiB used`.
pub(crate) fn size(size: &PrefixSize) -> String {
    let used = size.bytes.map(|bytes| format!(", {} used", super::size(bytes)));
    format!(
        "size {}{}",
        super::size(size.limit.max_bytes),
        used.unwrap_or_default()
    )
}

/// Returns the fields of `GET /v1/size-limits`.
pub(crate) fn object_of_size(size: &PrefixSize) -> Value {
    let mut object = Map::new();
    super::insert_bytes(&mut object, "prefix", &size.limit.prefix);
    object.insert("max_bytes".to_owned(), size.limit.max_bytes.into());
    object.extend(size.bytes.map(|bytes| ("bytes".to_owned(), bytes.into())));
    Value::Object(object)
}
