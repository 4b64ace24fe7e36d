//! `kvbench clean`

use clap::Args;
use indicatif::HumanCount;
use raftkv_client::command_line::{TlsOptions, delete_in_portions, endpoints, parse_endpoint};
use raftkv_client::{Client, Error, KeySpan};

use crate::error::CommandError;
use crate::load::KEY_PREFIX;

/// Flags of `kvbench clean`.
#[derive(Args, Debug)]
pub(crate) struct CleanArguments {
    /// Servers to connect to first, separated by commas. Default: $KVCTL_ENDPOINTS, else 127.0.0.1:7001
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_endpoint)]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: TlsOptions,
}

pub(crate) async fn run(arguments: &CleanArguments) -> Result<(), CommandError> {
    let unavailable = |error: Error| CommandError::Unavailable(error.to_string());
    let builder = Client::builder().endpoints(endpoints(&arguments.endpoints));
    let client = arguments.tls.apply(builder).build().map_err(unavailable)?;
    let span = KeySpan::prefix(KEY_PREFIX.as_bytes());
    let (count, _) = delete_in_portions(&client, span).await.map_err(unavailable)?;
    println!("deleted {} keys", HumanCount(count));
    Ok(())
}
