//! The recipes of docs/applications/recipes.md in one program: `cargo run -p raftkv-client --example recipes -- discovery mail`.
//!
//! That page lists the variables of the environment.

mod configuration;
mod discovery;
mod election;
mod job_queue;
mod lock;

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use raftkv_client::{Client, TlsFiles};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const USAGE: &str =
    "usage: recipes discovery SERVICE [ADDRESS] | configuration | election NAME | lock | job_queue";

async fn run(arguments: &[&str]) -> Outcome {
    let endpoints = env::var("KVCTL_ENDPOINTS");
    let endpoints = endpoints
        .as_deref()
        .unwrap_or("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003");
    let mut builder = Client::builder();
    let file = |variable| env::var_os(variable).filter(|path| !path.is_empty());
    if let Some(authorities) = file("KVCTL_TLS_CA") {
        builder = builder.tls(TlsFiles {
            authorities: Some(authorities.into()),
            certificate: file("KVCTL_TLS_CERT").map(Into::into),
            key: file("KVCTL_TLS_KEY").map(Into::into),
            revoked: None,
        });
    }
    let client = builder
        .endpoints(endpoints.split(','))
        .token_from_environment()
        .timeout(Duration::from_secs(30))
        .build()?;
    match arguments {
        ["discovery", service, address] => discovery::register(&client, service, address).await,
        ["discovery", service] => discovery::follow(&client, service).await,
        ["configuration"] => configuration::follow(&client).await,
        ["election", name] => election::campaign(&client, name).await,
        ["lock"] => lock::write_report(&client).await,
        ["job_queue"] => job_queue::work(&client).await,
        _ => Err(USAGE.into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
