//! The programs on the first page of the crate's documentation.

mod job_queue {
    use raftkv_client::{Check, Client, FencingToken, Operation, Transaction, TypedValue};
    use std::time::Duration;

    /// Works until the queue is empty. Any number of workers can run at the same time.
    async fn work(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
        let lease = client.hold_lease(Duration::from_secs(10)).await?;
        let mut queue = client.mirror("queue/").await?;
        let mut view = queue.current()?;
        while !view.records().is_empty() {
            for (job, record) in view.records() {
                let claim = [job, &b"/claim"[..]].concat();
                if job.ends_with(b"/claim") || view.get(&claim)?.is_some() {
                    continue;
                }
                let take = Transaction::new()
                    .when([Check::exists(job), Check::absent(&claim)])
                    .then([Operation::put(&claim, "").lease(lease.id())]);
                let taken = client.transact(take).await?;
                if !taken.succeeded() {
                    continue;
                }
                let square = record.parse::<i64>()?.pow(2);
                let finish = Transaction::new()
                    .guarded_by(&FencingToken::new(&claim, taken.revision))
                    .then([
                        Operation::increment("sum", square),
                        Operation::delete(job),
                        Operation::delete(claim),
                    ]);
                client.transact(finish).await?; // `Error::NotHeld` if the lease has expired
            }
            view = queue.changed().await?;
        }
        lease.revoke().await?;
        Ok(())
    }

    async fn main(client: raftkv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
        for number in [1, 2, 3, 3] {
            // The idempotency key makes a repeated submission harmless, even after the job is done.
            let job = format!("queue/{number}");
            client.set(&job, number.to_string()).idempotency_key(&job).await?;
        }
        tokio::try_join!(work(&client), work(&client))?;
        assert_eq!(
            client.get("sum").await?.expect("a result").parse::<i64>()?,
            1 + 4 + 9
        );
        Ok(())
    }
}

mod discovery {
    use raftkv_client::TypedValue;
    use std::net::SocketAddr;
    use std::time::Duration;

    async fn main(client: raftkv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
        // The instance. It registers again when `lease.lost()` returns.
        let lease = client.hold_lease(Duration::from_secs(10)).await?;
        client
            .set("service/mail/a", "10.0.0.1:25")
            .lease(lease.id())
            .await?;

        // A caller.
        let mut instances = client.mirror("service/mail/").await?;
        for record in instances.current()?.records().values() {
            println!("mail is served at {}", record.parse::<SocketAddr>()?);
        }
        assert_eq!(instances.current()?.records().len(), 1);

        // The entry ends with the lease: at once here, or ten seconds after a crash.
        lease.revoke().await?;
        assert!(instances.changed().await?.records().is_empty());
        Ok(())
    }
}

mod configuration {
    use raftkv_client::{MirrorView, Operation, Transaction, TypedValue, ValueError};

    fn pool_size(view: &MirrorView) -> Result<(u32, u32), ValueError> {
        let setting = |key, default| view.get(key)?.map_or(Ok(default), TypedValue::parse);
        Ok((setting("config/min", 1)?, setting("config/max", 4)?))
    }

    async fn main(client: raftkv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
        let mut config = client.mirror("config/").await?;
        assert_eq!(pool_size(&config.current()?)?, (1, 4));

        let change = [
            Operation::put("config/min", "8"),
            Operation::put("config/max", "16"),
        ];
        client.transact(Transaction::new().then(change)).await?;

        // A service calls `changed` in a loop. It never sees (8, 4).
        assert_eq!(pool_size(&config.changed().await?)?, (8, 16));
        Ok(())
    }
}
