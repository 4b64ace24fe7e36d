//! Mirrors, idempotency keys and conversions of the client library, and its example in Python.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use raftkv_client::{Check, Error, ErrorCode, Operation, Transaction, TypedValue};
use raftkv_harness::{Deadline, PATIENCE};
use tokio::time::timeout;

use crate::client::{client, run};
use crate::start_nodes;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[test]
fn requests_take_borrowed_text_and_can_be_spawned() -> Outcome {
    let cluster = start_nodes(1);
    run(async {
        let client = client(&cluster);
        let (owned, value) = (String::from("port"), 8080.to_string());
        let key = owned.as_str();
        tokio::spawn(client.set(&key, &value).into_future()).await??;
        for read in [
            client.get(&owned),
            client.get(b"port"),
            client.get(Cow::from(key)),
            client.get(Arc::<str>::from(key)),
        ] {
            let record = tokio::spawn(read.into_future()).await??.expect("set");
            assert_eq!(record.parse::<u16>()?, 8080);
            assert!(
                record
                    .parse::<u8>()
                    .expect_err("too large")
                    .to_string()
                    .contains("not a valid u8")
            );
        }
        let delete = Transaction::new()
            .when([Check::exists(key)])
            .then([Operation::delete(&owned)]);
        assert!(client.transact(delete).await?.succeeded());
        Ok(())
    })
}

#[test]
fn a_write_with_an_idempotency_key_is_applied_once_for_all_clients() -> Outcome {
    let cluster = start_nodes(1);
    run(async {
        let mut results = Vec::new();
        for client in [client(&cluster), client(&cluster)] {
            let count = Transaction::new().then([Operation::increment("count", 1)]);
            results.push((
                client.set("a", "1").idempotency_key("set").await?,
                client
                    .set("b", "1")
                    .keep_lifetime()
                    .idempotency_key("keep")
                    .await?,
                client.delete("a").idempotency_key("delete").await?,
                client.delete_prefix("b").idempotency_key("range").await?,
                client.transact(count.idempotency_key("count")).await?,
            ));
        }
        assert_eq!(results[0], results[1]);
        for (name, code) in [
            ("set", ErrorCode::IdempotencyConflict),
            ("", ErrorCode::BadRequest),
            (&"x".repeat(256), ErrorCode::BadRequest),
        ] {
            let refused = client(&cluster).set("a", "2").idempotency_key(&name).await;
            assert_eq!(refused.expect_err(name).code(), Some(code));
        }
        Ok(())
    })
}

#[test]
fn a_write_that_exceeds_its_own_time_out_can_be_repeated() -> Outcome {
    let cluster = start_nodes(1);
    run(async {
        let client = client(&cluster);
        let before = client.set("a", "1").await?;
        let hurried = client.with_timeout(Duration::from_millis(200));
        cluster.node(0).pause();
        let late = timeout(PATIENCE / 2, hurried.set("a", "2").idempotency_key("two")).await;
        cluster.node(0).resume();
        assert!(matches!(
            late?,
            Err(Error::OutcomeUnknown { .. } | Error::TimedOut { .. })
        ));
        assert_eq!(client.set("a", "2").idempotency_key("two").await?.0, before.0 + 1);
        Ok(())
    })
}

#[test]
fn a_mirror_shows_whole_revisions_while_nodes_fail() -> Outcome {
    let mut cluster = start_nodes(3);
    run(async {
        let client = client(&cluster);
        let mirror = client.mirror("m/").await?;
        let (first, mut changes) = (mirror.current()?, mirror.clone());
        for round in 0..3 {
            cluster.node_mut(round).kill9();
            let puts = (0..50).map(|key| Operation::put(format!("m/{key}"), vec![b'x'; 8_000]));
            let (written, view) = tokio::join!(
                client.transact(Transaction::new().then(puts)),
                timeout(PATIENCE, changes.changed())
            );
            let (revision, view) = (written?.revision, view??);
            let current = view
                .records()
                .values()
                .filter(|record| record.mod_revision == revision);
            assert_eq!((current.count(), view.revision()), (50, revision));
            cluster.start_node(round);
            cluster.wait_for_leader(Deadline::after(PATIENCE));
        }
        let deleted = client.delete("m/7").await?;
        let view = timeout(PATIENCE, mirror.reached(deleted.revision)).await??;
        assert!(view.get("m/7")?.is_none() && view.get("m/8")?.is_some());
        assert!(first.records().is_empty(), "a view never changes");
        Ok(())
    })
}

#[test]
fn a_mirror_reads_all_keys_again_when_its_history_is_gone() -> Outcome {
    let mut cluster = start_nodes(1);
    run(async {
        client(&cluster).set("m/old", "1").await?;
        let mut mirror = client(&cluster).mirror("m/").await?;
        let contact = mirror.last_contact();
        cluster.kill9_all();
        std::fs::remove_dir_all(cluster.data_directory(0))?;
        cluster.start_all();
        cluster.wait_until_ready();
        assert_eq!(cluster.set(0, "m/new", "1").status, 200);
        let view = timeout(PATIENCE, mirror.changed()).await??;
        assert_eq!(view.records().keys().collect::<Vec<_>>(), ["m/new"]);
        assert!(mirror.last_contact() > contact);
        let outside = client(&cluster).set("other", "1").await?;
        assert_eq!(
            timeout(PATIENCE, mirror.reached(outside)).await??.revision(),
            outside
        );
        assert!(timeout(Duration::ZERO, mirror.changed()).await.is_err());
        Ok(())
    })
}
