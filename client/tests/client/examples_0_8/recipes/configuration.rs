//! Live configuration: a program follows its settings, and sees each transaction as a whole.

use raftkv_client::{Client, MirrorView, TypedValue, ValueError};

use crate::Outcome;

fn pool_size(settings: &MirrorView) -> Result<(i64, i64), ValueError> {
    let setting = |key, default| settings.get(key)?.map_or(Ok(default), TypedValue::parse);
    Ok((setting("config/min", 1)?, setting("config/max", 4)?))
}

pub(crate) async fn follow(client: &Client) -> Outcome {
    let mut config = client.mirror("config/").await?;
    let mut settings = config.current()?;
    loop {
        match pool_size(&settings) {
            Ok((min, max)) => println!("the pool has {min} to {max} connections"),
            Err(error) => println!("the pool stays as it is: {error}"),
        }
        settings = config.changed().await?;
    }
}
