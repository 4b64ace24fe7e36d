//! `POST /v1/txn` and `POST /v1/increment`.

use axum::extract::{Extension, Request as HttpRequest};
use raftkv_protocol::{Answer, Branch, CheckedCommand, Command, Op, OpResult, Shape, Txn, decode_command};

use super::answer;
use super::api::{Outcome, Shared, unexpected};
use super::documents::{self, DeleteResult, GetResult, IncrementResult, NestedResult, PutResult, Record};
use super::json::Parse;
use super::number::digits;

/// Correct bodies, for error messages.
const TXN_EXAMPLE: &str = r#"{"then":[{"put":{"key":"k","value":"v"}}]}"#;
const INCREMENT_EXAMPLE: &str = r#"{"key":"k","by":1}"#;

/// `POST /v1/txn`
pub(super) async fn txn(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, TXN_EXAMPLE).await?;
    // The parsed body can take thirty times the size of its text, so only the encoded command waits for the answer.
    let checked = CheckedCommand::new(
        &Command::Txn(documents::Txn::parse(&node, &api.limits)?.txn()?),
        &api.limits,
    )?;
    drop(node);
    let encoded = checked.encoded().clone();
    let (header, answer) = api.write_checked(checked, once.as_ref()).await?;
    let Answer::Txn(result) = answer else {
        return Err(unexpected(&answer));
    };
    let room = api.room_for_results(&result.results).await?;
    let Ok(Command::Txn(txn)) = decode_command(&encoded) else {
        unreachable!("it was encoded above");
    };
    let body = documents::TxnResult {
        succeeded: result.succeeded(),
        revision: result.revision.0,
        results: results(&txn, result.branch, &result.results),
    };
    Ok(answer::json_within(&header, &body, Some(room)))
}

/// `POST /v1/increment`
pub(super) async fn increment(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, INCREMENT_EXAMPLE).await?;
    let increment = documents::Increment::parse(&node, &api.limits)?;
    let txn = Txn {
        then: vec![increment.op()],
        ..Txn::default()
    };
    let (header, answer) = api.write(&Command::Txn(txn), once.as_ref()).await?;
    let Answer::Txn(result) = answer else {
        return Err(unexpected(&answer));
    };
    let Some(OpResult::Incremented { value }) = result.results.first() else {
        return Err(unexpected(&Answer::Txn(result)));
    };
    let body = documents::Incremented {
        key: increment.key,
        value: *value,
        value_string: digits(*value),
        revision: result.revision.0,
    };
    Ok(answer::json(&header, &body))
}

/// The results of the executed branch, in the order of its operations.
fn results<'r>(
    txn: &Txn<'_>,
    branch: Branch,
    results: &'r [OpResult],
) -> Vec<documents::OperationResult<'r>> {
    let ops = match branch {
        Branch::Then => &txn.then,
        Branch::Otherwise => &txn.otherwise,
    };
    let results = results.iter().enumerate();
    results
        .map(|(place, result)| one(ops.get(place), result))
        .collect()
}

fn one<'r>(op: Option<&Op<'_>>, result: &'r OpResult) -> documents::OperationResult<'r> {
    let mut named = documents::OperationResult::default();
    match result {
        OpResult::Put { previous } => {
            let previous = previous.as_ref().map(|kv| Record::of(kv, Shape::Records));
            named.put = Some(PutResult { previous });
        }
        OpResult::Incremented { value } => {
            named.increment = Some(IncrementResult {
                value: *value,
                value_string: digits(*value),
            });
        }
        OpResult::Deleted { count, previous } => {
            named.delete = Some(DeleteResult {
                deleted: *count,
                previous: (!previous.is_empty()).then(|| Record::list(previous, Shape::Records)),
            });
        }
        OpResult::Got { kvs, count } => {
            let shape = match op {
                Some(Op::Get { shape, .. }) => *shape,
                _ => Shape::Records,
            };
            named.get = Some(GetResult {
                kvs: Record::list(kvs, shape),
                count: *count,
            });
        }
        OpResult::Txn {
            branch,
            results: inner,
        } => {
            let nested = match op {
                Some(Op::Txn(encoded)) => Txn::decode(encoded).unwrap_or_default(),
                _ => Txn::default(),
            };
            named.txn = Some(NestedResult {
                succeeded: *branch == Branch::Then,
                results: results(&nested, *branch, inner),
            });
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Keys;

    use super::super::documents::tests::{json, kv};
    use super::*;

    #[test]
    fn results_mirror_the_operations() {
        let keys = Keys::One(b"k");
        let get = Op::Get {
            keys,
            shape: Shape::KeysOnly,
            limit: None,
        };
        let nested = Txn {
            otherwise: vec![get.clone()],
            ..Txn::default()
        };
        let nested = nested.encode();
        let txn = Txn {
            then: vec![Op::Increment { key: b"n", by: 1 }, get, Op::Txn(&nested)],
            ..Txn::default()
        };
        let got = || OpResult::Got {
            kvs: vec![kv(b"k", b"")],
            count: 1,
        };
        let all = [
            OpResult::Incremented { value: -4 },
            got(),
            OpResult::Txn {
                branch: Branch::Otherwise,
                results: vec![got()],
            },
        ];
        let kvs = r#"{"kvs":[{"key":"k","create_revision":2,"mod_revision":5,"version":3}],"count":1}"#;
        let expected = format!(
            r#"[{{"increment":{{"value":-4}}}},{{"get":{kvs}}},{{"txn":{{"succeeded":false,"results":[{{"get":{kvs}}}]}}}}]"#
        );
        assert_eq!(json(&results(&txn, Branch::Then, &all)), expected);
    }

    #[test]
    fn the_previous_record_is_returned_if_it_was_requested() {
        let text = |result| json(&one(None, &result));
        assert_eq!(text(OpResult::Put { previous: None }), r#"{"put":{}}"#);
        let deleted = OpResult::Deleted {
            count: 1,
            previous: vec![kv(b"k", b"v")],
        };
        assert_eq!(
            text(deleted),
            r#"{"delete":{"deleted":1,"previous":[{"key":"k","value":"v","create_revision":2,"mod_revision":5,"version":3}]}}"#
        );
    }
}
