//! Client, kind and key of a call, and the size of its answer.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Command, Failure, HistorySubject, KeyValue, Keys, Load, Op, OpResult, Part, Record, Request,
    decode_inner,
};
use raftkv_replica::Hop;
use raftkv_store::client::Client;

/// The steps by which the node serves a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// An entry of the log.
    Log,
    /// A read after a confirmation by the leader.
    ConfirmedRead,
    LocalRead,
    /// The call waits by design, or for something else.
    Other,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    /// Another node has counted the call.
    #[default]
    Forwarded,
    Command,
    Get,
    List,
    History,
    Watch,
    Lease,
    Other,
}

/// A call in progress. Each call has one, so it only refers to the bytes of the request, and decodes them on demand.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traced {
    pub(crate) client: Client,
    kind: Kind,
    is_local: bool,
    /// The encoded command, or the first key.
    subject: Bytes,
}

impl Traced {
    pub(crate) fn new(client: &Client, hop: Hop, request: &Request) -> Traced {
        let (kind, subject, is_local) = match request {
            _ if hop == Hop::Last => return Traced::default(),
            Request::Write(command) => (Kind::Command, Some(command.encoded()), false),
            Request::Get { key, consistency } => (Kind::Get, Some(key), consistency.is_local()),
            Request::Range(range) => {
                let is_local = range.consistency.is_local() || range.cursor.is_some();
                let after = range
                    .span
                    .to
                    .as_ref()
                    .and_then(|to| to.strip_prefix(&range.span.from[..]));
                let kind = if after == Some(b"\0") {
                    Kind::Get
                } else {
                    Kind::List
                };
                (kind, Some(&range.span.from), is_local)
            }
            Request::History(history) => {
                let key = match &history.subject {
                    HistorySubject::Key(key) => key,
                    HistorySubject::Diff { span, .. } | HistorySubject::Changes(span) => &span.from,
                };
                (Kind::History, Some(key), history.consistency.is_local())
            }
            Request::Watch(watch) => (Kind::Watch, Some(&watch.span.from), false),
            Request::Lease(_) | Request::LeaseKeys { .. } => (Kind::Lease, None, false),
            _ => (Kind::Other, None, false),
        };
        Traced {
            client: client.clone(),
            kind,
            is_local,
            subject: subject.cloned().unwrap_or_default(),
        }
    }

    pub(super) fn is_forwarded(&self) -> bool {
        self.kind == Kind::Forwarded
    }

    pub(crate) fn route(&self) -> Route {
        match self.kind {
            Kind::Command => Route::Log,
            Kind::Get | Kind::List | Kind::History if self.is_local => Route::LocalRead,
            Kind::Get | Kind::List | Kind::History | Kind::Lease => Route::ConfirmedRead,
            Kind::Forwarded | Kind::Watch | Kind::Other => Route::Other,
        }
    }

    pub(crate) fn request_bytes(&self) -> u64 {
        self.subject.len() as u64
    }

    pub(crate) fn describe(&self) -> Described<'_> {
        let key = Some(&self.subject[..]);
        let (name, key, is_costly) = match self.kind {
            Kind::Command => describe_command(&self.subject),
            Kind::Get => ("get", key, false),
            Kind::List => ("list", key, true),
            Kind::History => ("history", key, true),
            Kind::Watch => ("watch", key, false),
            Kind::Lease => ("lease_get", None, false),
            Kind::Forwarded | Kind::Other => ("other", None, false),
        };
        Described {
            client: &self.client,
            name,
            key,
            is_costly,
        }
    }
}

/// A decoded call.
#[derive(Debug)]
pub(crate) struct Described<'a> {
    pub(super) client: &'a Client,
    pub(crate) name: &'static str,
    pub(crate) key: Option<&'a [u8]>,
    /// See [`Load::costly_us`].
    pub(super) is_costly: bool,
}

impl<'a> Described<'a> {
    pub(super) fn source(&self) -> (&'a Client, Option<&'a [u8]>) {
        (self.client, self.key)
    }
}

/// The name of a command, its key, and whether it is costly.
fn describe_command(encoded: &[u8]) -> (&'static str, Option<&[u8]>, bool) {
    let command = decode_inner(encoded);
    match &command {
        Ok(Command::Put { key, .. }) => ("put", Some(key), false),
        Ok(Command::Delete { key, .. }) => ("delete", Some(key), false),
        Ok(whole @ (Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. })) => {
            // The etcd API, and options such as a lease, turn a single write into a transaction.
            let name = match (&txn.compare[..], &txn.then[..], &txn.otherwise[..]) {
                ([], [Op::Put { .. } | Op::Update { .. }], []) => "put",
                ([], [Op::Delete { .. }], []) => "delete",
                _ => "txn",
            };
            match main_keys(whole) {
                Some(Keys::One(key)) => (name, Some(key), false),
                Some(Keys::Range { from, .. }) => (name, Some(from), true),
                None => (name, None, false),
            }
        }
        Ok(Command::GrantLease { .. }) => ("lease_grant", None, false),
        Ok(Command::RenewLeases { .. }) => ("lease_renew", None, false),
        Ok(Command::RevokeLease { .. }) => ("lease_revoke", None, false),
        Ok(
            Command::OpenSession { .. }
            | Command::OpenSessionAs { .. }
            | Command::RenewSession { .. }
            | Command::CloseSession { .. },
        ) => ("session", None, false),
        Ok(Command::Compact { .. } | Command::KeepHistoryFrom { .. }) => ("compact", None, false),
        _ => ("write", None, false),
    }
}

/// The first range of a transaction, because ranges cost the most, or else its first key.
fn main_keys<'a>(txn: &Command<'a>) -> Option<Keys<'a>> {
    let mut main = None;
    txn.walk(|part| {
        let keys = match part {
            Part::Compare(compare) => Some(compare.keys),
            Part::Op(op) => op.keys(),
            _ => None,
        };
        if matches!(
            (main, keys),
            (None, _) | (Some(Keys::One(_)), Some(Keys::Range { .. }))
        ) {
            main = keys;
        }
    });
    main
}

/// The keys and bytes of an answer, or its failure.
pub(crate) fn answer_load(outcome: &Result<Answer, Failure>) -> Load {
    let mut load = Load::default();
    let value = |record: &Option<Record>| record.as_ref().map_or(0, |record| record.value.len() as u64);
    (load.keys, load.bytes_out) = match outcome {
        Ok(Answer::Found(record)) => (1, record.value.len() as u64),
        Ok(Answer::Read { record, .. }) => (u64::from(record.is_some()), value(record)),
        Ok(Answer::Put { .. } | Answer::Deleted { existed: true, .. }) => (1, 0),
        Ok(Answer::Range(page)) => (page.count.max(page.kvs.len() as u64), size(&page.kvs)),
        Ok(Answer::Txn(txn)) => results_load(&txn.results),
        Ok(Answer::LeaseRevoked { deleted, .. }) => (*deleted, 0),
        Ok(Answer::Lease(Some(lease))) => sums(lease.keys.iter().map(|key| (1, key.len() as u64))),
        Ok(Answer::History(page)) => sums(page.changes.iter().map(|change| (1, value(&change.record)))),
        Ok(Answer::Diff(page)) => sums(page.differences.iter().map(|one| {
            let values = value(&one.before) + value(&one.change.record);
            (1, one.key.len() as u64 + values)
        })),
        Ok(Answer::Backup(piece)) => (0, piece.bytes.len() as u64),
        Ok(_) | Err(_) => (0, 0),
    };
    load.failed = u64::from(outcome.is_err());
    load
}

fn results_load(results: &[OpResult]) -> (u64, u64) {
    sums(results.iter().map(|result| match result {
        OpResult::Put { previous } => (1, size(previous.as_slice())),
        OpResult::Incremented { .. } => (1, 0),
        OpResult::Deleted { count, previous: kvs } | OpResult::Got { kvs, count } => (*count, size(kvs)),
        OpResult::Txn { results, .. } => results_load(results),
    }))
}

fn sums(pairs: impl Iterator<Item = (u64, u64)>) -> (u64, u64) {
    pairs.fold((0, 0), |sums, (keys, bytes)| (sums.0 + keys, sums.1 + bytes))
}

fn size(kvs: &[KeyValue]) -> u64 {
    let sizes = kvs.iter().map(|kv| kv.key.len() + kv.record.value.len());
    sizes.sum::<usize>() as u64
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Txn;
    use raftkv_protocol::{CheckedCommand, Lifetime, Limits, Previous, Shape};

    use super::*;

    fn traced(then: Vec<Op<'_>>, hop: Hop) -> Traced {
        let (limits, otherwise, compare) = (Limits::default(), Vec::new(), Vec::new());
        let txn = Command::Txn(Txn {
            compare,
            then,
            otherwise,
        });
        let once = CheckedCommand::new(&txn, &limits).unwrap();
        let once = Command::Once {
            idempotency_key: b"name",
            command: once.encoded(),
        };
        let request = Request::Write(CheckedCommand::new(&once, &limits).unwrap());
        Traced::new(&Client::default(), hop, &request)
    }

    #[test]
    fn a_transaction_is_named_by_its_first_range_or_else_its_first_key() {
        let put = |key| Op::Put {
            key,
            value: b"secret",
            lifetime: Lifetime::Unlimited,
            previous: Previous::Unwanted,
        };
        let count = |from| Op::Get {
            keys: Keys::Range { from, to: None },
            shape: Shape::CountOnly,
            limit: None,
        };
        for (ops, name, key) in [
            (vec![put(b"a")], "put", Some(&b"a"[..])),
            (vec![put(b"a"), put(b"b")], "txn", Some(b"a")),
            (vec![put(b"a"), count(b"p/"), count(b"q/")], "txn", Some(b"p/")),
            (vec![], "txn", None),
        ] {
            let traced = traced(ops, Hop::First);
            let call = traced.describe();
            assert_eq!(
                (call.name, call.key, call.is_costly),
                (name, key, key == Some(b"p/"))
            );
        }
        assert_eq!(traced(vec![put(b"a")], Hop::Last).route(), Route::Other);
    }
}
