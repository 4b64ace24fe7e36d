//! A job queue: workers claim jobs, and each job takes effect once.

use std::time::Duration;

use raftkv_client::{Check, Client, Operation, Record, Relation, Transaction, TypedValue};

use crate::Outcome;

fn result_of(job: &[u8], record: &Record) -> Operation {
    match record.parse::<i64>() {
        Ok(number @ 0..1_000_000) => Operation::increment("sum", number * number),
        _ => Operation::put([b"failed/", job].concat(), "not a number below a million"),
    }
}

pub(crate) async fn work(client: &Client) -> Outcome {
    let mut queue = client.mirror("queue/").await?;
    let mut view = queue.view();
    while !view.records().is_empty() {
        for (job, record) in view.records() {
            let claim = [job, &b"/claim"[..]].concat();
            if job.ends_with(b"/claim") || view.get(&claim).is_some() {
                continue;
            }
            let take = Transaction::new()
                .when([Check::exists(job), Check::absent(&claim)])
                .then([Operation::put(&claim, "").ttl(Duration::from_secs(10))]);
            let taken = client.transact(take).await?;
            if taken.succeeded() {
                let finish = Transaction::new()
                    .when([Check::create_revision(&claim, Relation::Equal, taken.revision)])
                    .then([result_of(job, record)])
                    .then([Operation::delete(job), Operation::delete(&claim)]);
                client.transact(finish).await?;
            }
        }
        view = queue.changed().await?;
    }
    Ok(())
}
