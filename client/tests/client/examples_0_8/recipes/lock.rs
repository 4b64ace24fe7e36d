//! A lock with fencing: the write of a holder that has lost its lock is refused.

use std::io;

use raftkv_client::{Client, Error};

use crate::Outcome;

pub(crate) async fn write_report(client: &Client) -> Outcome {
    let lock = client.lock("lock/report").acquire().await?;
    println!("locked with token {}; type the report", lock.token().revision());
    // A blocking call on this thread would stop the renewals of the lease.
    let line = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?;
    let text = line.ok_or("there is no report")??;
    match client.set("report", text).guarded_by(lock.token()).await {
        Ok(_) => println!("written"),
        Err(Error::NotHeld { .. }) => return Err("the lock was lost, so nothing was written".into()),
        Err(error) => return Err(error.into()),
    }
    Ok(lock.release().await?)
}
