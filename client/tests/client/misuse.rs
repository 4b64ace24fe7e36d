//! Calls that would destroy data or answer wrongly are rejected.

use std::time::Duration;

use raftkv_client::{Error, ErrorCode, KeySpan, Operation, Target, Transaction};

include!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/documented/example.rs"
));

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(outcome: Result<T, Error>, advice: &str) {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::BadRequest));
    assert!(error.to_string().contains(advice), "{error}");
}

#[tokio::test]
async fn an_empty_prefix_changes_nothing_without_all() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    let before = client.set("a", "").await?;
    client.set("b", "").await?;
    let only = |operation| Transaction::new().then([operation]);
    let delete = || Operation::delete(Target::prefix(""));
    let undo = || client.diff(KeySpan::all(), before).undo();

    assert_rejected(client.transact(only(delete())).await, ".all()");
    assert_rejected(
        client.transact(only(Operation::nested(&only(delete())))).await,
        ".all()",
    );
    assert_rejected(undo().apply(true).next_page().await, ".all()");
    assert_eq!(undo().next_page().await?.unwrap().keys.len(), 1, "a dry run");
    assert_eq!(client.prefix("").count().await?, 2);

    undo().apply(true).all().next_page().await?;
    assert_eq!(client.prefix("").count().await?, 1);
    client.transact(only(delete().all())).await?;
    assert_eq!(client.prefix("").count().await?, 0);
    Ok(())
}

#[tokio::test]
async fn an_option_of_another_operation_is_not_ignored() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    client.set("job/1", "").await?;
    for (operation, advice) in [
        (Operation::delete(Target::prefix("job/")).limit(1), "only a get"),
        (
            Operation::increment("job/2", 1).ttl(Duration::from_secs(60)),
            "only a put",
        ),
    ] {
        assert_rejected(
            client.transact(Transaction::new().then([operation])).await,
            advice,
        );
    }
    assert_eq!(client.prefix("job/").count().await?, 1);
    Ok(())
}
