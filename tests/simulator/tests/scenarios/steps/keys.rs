//! Requests for keys, their answers, and loads of writes.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, CheckedCommand, Command, Condition, Consistency, ErrorCode, KeySpan, Limits, Record, Request,
    Response, Revision, Sender, WatchRequest, WatchStart,
};

use super::Cluster;

/// The command of a write request.
pub(crate) fn command(write: Request) -> CheckedCommand {
    match write {
        Request::Write(command) => command,
        other => panic!("expected a write, got {other:?}"),
    }
}

/// Request to put a value.
pub(crate) fn put(key: &str, value: &str) -> Request {
    put_with_ttl(key, value, None)
}

/// Request to put a value that expires after `ttl_ms`, if given.
pub(crate) fn put_with_ttl(key: &str, value: &str, ttl_ms: Option<u64>) -> Request {
    let command = Command::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
        condition: Condition::Always,
        ttl_ms,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

/// Request to put a value if the condition holds.
pub(crate) fn put_if(key: &str, value: &str, condition: Condition) -> Request {
    let command = Command::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
        condition,
        ttl_ms: None,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

/// Request to delete a key.
pub(crate) fn delete(key: &str) -> Request {
    let command = Command::Delete {
        key: key.as_bytes(),
        condition: Condition::Always,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

/// Request to read a key.
pub(crate) fn get(key: &str, consistency: Consistency) -> Request {
    let key = Bytes::copy_from_slice(key.as_bytes());
    Request::Get { key, consistency }
}

/// The error code of a response, if it is a failure.
pub(crate) fn code(response: &Response) -> Option<ErrorCode> {
    response.outcome.as_ref().err().map(|failure| failure.code)
}

/// The record that a read has found. Panics at any other answer.
pub(crate) fn found(response: &Response) -> Option<&Record> {
    match &response.outcome {
        Ok(Answer::Found(record)) => Some(record),
        Ok(Answer::Read { record, .. }) => record.as_ref(),
        Ok(Answer::NotFound) => None,
        other => panic!("expected a read's answer, got {other:?}"),
    }
}

/// Request to write this command.
pub(crate) fn write_request(command: &Command<'_>) -> Request {
    Request::Write(CheckedCommand::new(command, &Limits::default()).unwrap())
}

/// The same request from this sender.
pub(crate) fn from(sender: u32, mut request: Request) -> Request {
    if let Request::Write(command) = &mut request {
        command.set_sender(Sender(sender));
    }
    request
}

/// Puts the value `v` through this machine, which must succeed.
pub(crate) fn write(cluster: &mut Cluster, machine: usize, key: &str) {
    let response = cluster.call(machine, put(key, "v"));
    assert_eq!(code(&response), None, "{:?}", response.outcome);
}

/// Whether a linearizable read through this machine finds the key.
pub(crate) fn has(cluster: &mut Cluster, machine: usize, key: &str) -> bool {
    found(&cluster.call(machine, get(key, Consistency::Linearizable))).is_some()
}

/// Makes `count` successful puts of ten keys, through the machines in turn.
pub(crate) fn write_many(cluster: &mut Cluster, machines: &[usize], count: usize) {
    for number in 0..count {
        let key = format!("key{}", number % 10);
        let answer = cluster.call(
            machines[number % machines.len()],
            put(&key, &format!("value{number}")),
        );
        assert!(answer.outcome.is_ok(), "{answer:?}");
    }
}

/// Sends ten writes of new keys each second, without waiting for their answers.
pub(crate) fn load(cluster: &mut Cluster, via: usize, seconds: u64) {
    for _ in 0..10 * seconds {
        cluster.ask(via, put(&format!("at{}", cluster.now.0), "value"));
        cluster.run_for(Duration::from_millis(100));
    }
}

/// Checks that a write, a read and a watch are refused without any wait.
pub(crate) fn assert_refuses_at_once(cluster: &mut Cluster, machine: usize, expected: ErrorCode) {
    let watch = Request::Watch(WatchRequest {
        start: WatchStart::Revision(Revision(1)),
        ..WatchRequest::new(KeySpan::all())
    });
    for request in [put("k", "refused"), get("k", Consistency::Linearizable), watch] {
        let token = cluster.ask(machine, request.clone());
        assert_eq!(
            cluster.answer(token).map(code),
            Some(Some(expected)),
            "{request:?}"
        );
    }
}
