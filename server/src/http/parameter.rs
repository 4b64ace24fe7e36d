//! The query parameters of all calls, used by both the parser and the description.

/// One query parameter.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    /// The description, a sentence.
    pub(super) about: &'static str,
    pub(super) form: Form,
    pub(super) example: &'static str,
    pub(super) necessity: Necessity,
}

/// Whether a parameter is required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Necessity {
    /// Requests without it are refused.
    Required,
    /// Requests may omit it.
    Optional,
}

/// The format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Any bytes, percent-encoded.
    Bytes,
    /// A whole number.
    Whole,
    /// Seconds, optionally with a fraction.
    Seconds,
    /// `true` or `false`; the name alone means `true`.
    Flag,
    /// A number with its unit: `500ms`, `30s`, `5m`, `1h30m`, `7d`.
    Duration,
    /// The hexadecimal digits of a lease.
    Lease,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A value that the server has returned, unchanged.
    Opaque,
}

const fn parameter(name: &'static str, form: Form, example: &'static str, about: &'static str) -> Parameter {
    Parameter {
        name,
        about,
        form,
        example,
        necessity: Necessity::Optional,
    }
}

pub(super) static KEY: Parameter = Parameter {
    necessity: Necessity::Required,
    ..parameter(
        "key",
        Form::Bytes,
        "greeting",
        "The key, percent-encoded; '+' is a space.",
    )
};
pub(super) static USER: Parameter = parameter("user", Form::Bytes, "alice", "The limit of this user.");
pub(super) static TOKEN_NAME: Parameter = Parameter {
    necessity: Necessity::Required,
    ..parameter("name", Form::Bytes, "laptop", "The name of the token.")
};
pub(super) static WITH_KEYS: Parameter = parameter(
    "with_keys",
    Form::Flag,
    "true",
    "Return the first 3 keys of each lease. A page then has at most 100 leases.",
);
pub(super) static ADDRESS: Parameter = parameter(
    "address",
    Form::Bytes,
    "10.1.0.0/16",
    "The limit of this address or network.",
);
pub(super) static LIMITED_PREFIX: Parameter =
    parameter("prefix", Form::Bytes, "jobs/", "The limit of this prefix.");
pub(super) static IF_REVISION: Parameter = parameter(
    "if_revision",
    Form::Whole,
    "7",
    "Condition: the key was last changed by this revision. 0: it does not exist.",
);
pub(super) static CONSISTENCY: Parameter = parameter(
    "consistency",
    Form::Word(&["linearizable", "leader_lease", "stale"]),
    "linearizable",
    "Consistency level: linearizable (the default) sees every write acknowledged before; leader_lease does \
     the same while clocks are accurate; stale reads the state of the contacted node.",
);
pub(super) static MAX_STALENESS_MS: Parameter = parameter(
    "max_staleness_ms",
    Form::Whole,
    "500",
    "With consistency=stale: the maximum age of the state. The read is refused if the node can not prove it.",
);
pub(super) static REVISION: Parameter = parameter(
    "revision",
    Form::Whole,
    "7",
    "Read the state at this revision, while history contains it.",
);
pub(super) static AGO: Parameter = parameter(
    "ago",
    Form::Duration,
    "5m",
    "Read the state of this long ago: a number with its unit (ms, s, m, h, d).",
);
pub(super) static PREFIX: Parameter = parameter(
    "prefix",
    Form::Bytes,
    "app/",
    "All keys with this prefix; empty: all keys.",
);
pub(super) static FROM: Parameter = parameter("from", Form::Bytes, "a", "The first key of the range.");
pub(super) static TO: Parameter = parameter("to", Form::Bytes, "b", "The end of the range, itself excluded.");
pub(super) static ALL: Parameter = parameter(
    "all",
    Form::Flag,
    "true",
    "Confirms an empty prefix or from, which is otherwise refused.",
);
pub(super) static IS_PREFIX: Parameter = parameter(
    "prefix",
    Form::Flag,
    "true",
    "The path names a prefix, not a key.",
);
pub(super) static LIMIT: Parameter = parameter(
    "limit",
    Form::Whole,
    "100",
    "Maximum number of keys in a page. Without limit and cursor all keys are streamed.",
);
pub(super) static CURSOR: Parameter = parameter(
    "cursor",
    Form::Opaque,
    "AQc",
    "The cursor of the previous page: continues there, at the same state. All other parameters must be the same.",
);
pub(super) static REVERSE: Parameter = parameter("reverse", Form::Flag, "true", "Descending order.");
pub(super) static KEYS_ONLY: Parameter = parameter("keys_only", Form::Flag, "true", "Without the values.");
pub(super) static COUNT_ONLY: Parameter =
    parameter("count_only", Form::Flag, "true", "Only the number of keys.");
pub(super) static WITH_TTL: Parameter = parameter(
    "with_ttl",
    Form::Flag,
    "true",
    "With the remaining time to live of keys that have one.",
);
pub(super) static TTL: Parameter = parameter(
    "ttl",
    Form::Duration,
    "30s",
    "Time to live of the key: a number with its unit (ms, s, m, h, d).",
);
pub(super) static TTL_SECONDS: Parameter = parameter(
    "ttl_seconds",
    Form::Seconds,
    "1.5",
    "Time to live of the key, in seconds.",
);
pub(super) static LEASE: Parameter = parameter(
    "lease",
    Form::Lease,
    "00000000000000ff",
    "Attach the key to this lease: it is deleted when the lease expires.",
);
pub(super) static KEEP_LIFETIME: Parameter = parameter(
    "keep_lifetime",
    Form::Flag,
    "true",
    "Keep the time to live or lease that the key has.",
);
pub(super) static PREVIOUS: Parameter =
    parameter("previous", Form::Flag, "true", "Return the previous record.");
pub(super) static FORCE: Parameter = parameter(
    "force",
    Form::Word(&["true", "false"]),
    "true",
    "Apply the change even if it harms availability; for members that are permanently lost.",
);
pub(super) static START_REVISION: Parameter = parameter(
    "start_revision",
    Form::Whole,
    "8",
    "The first revision to send. Default: the next change.",
);
pub(super) static SNAPSHOT: Parameter = parameter(
    "snapshot",
    Form::Flag,
    "true",
    "Send the current state first, then every change. Not with start_revision.",
);
pub(super) static EPOCH: Parameter = parameter(
    "epoch",
    Form::Whole,
    "1",
    "The history epoch of start_revision. If the server has another one, the answer is compacted.",
);
pub(super) static FILTER: Parameter = parameter(
    "filter",
    Form::Word(&["puts", "deletes"]),
    "puts",
    "Send only changes of this kind.",
);
pub(super) static WHEN_SLOW: Parameter = parameter(
    "when_slow",
    Form::Word(&["every", "latest", "drop"]),
    "latest",
    "Reaction to a client that does not keep up: send every event, late; send the latest event of each key \
     after a gap event; or end the stream.",
);
pub(super) static PROGRESS_MS: Parameter = parameter(
    "progress_ms",
    Form::Whole,
    "60000",
    "Interval of progress events while nothing changes.",
);
