//! Leader election: of several schedulers, one at a time starts a round of work each second.

use std::time::Duration;

use raftkv_client::{Client, Error, Operation, Transaction};

use crate::Outcome;

pub(crate) async fn campaign(client: &Client, name: &str) -> Outcome {
    loop {
        if let Err(error) = lead(client, name).await {
            println!("{name} does not lead: {error}");
        }
        println!("{name} is a candidate again");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn lead(client: &Client, name: &str) -> Result<(), Error> {
    let leadership = client.election("scheduler").campaign(name.to_owned()).await?;
    println!("{name} leads");
    while leadership.is_held() {
        let round = Transaction::new().guarded_by(leadership.token());
        client
            .transact(round.then([Operation::increment("rounds", 1)]))
            .await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
