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

fn claim_of(job: &[u8]) -> Vec<u8> {
    [job, b"/claim"].concat()
}

async fn try_job(client: &Client, job: &[u8], record: &Record) -> Outcome {
    let claim = claim_of(job);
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
    Ok(())
}

pub(crate) async fn work(client: &Client) -> Outcome {
    let mut queue = client.mirror("queue/").await?;
    let mut view = queue.current()?;
    while !view.records().is_empty() {
        let is_free = |job: &[u8]| !job.ends_with(b"/claim") && matches!(view.get(claim_of(job)), Ok(None));
        let free: Vec<_> = view.records().iter().filter(|(job, _)| is_free(job)).collect();
        if let Some((job, record)) = fastrand::choice(free) {
            try_job(client, job, record).await?;
        }
        view = queue.changed().await?;
    }
    Ok(())
}
