//! One request to many nodes in parallel.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raftkv_client::command_line::endpoint_of;
use raftkv_client::{Client, ClientBuilder, Error, Member};

use crate::connection::Options;

/// Sends a request to the node at each of these addresses and returns the answers, in no particular order.
/// Each request goes to its own node only, and is sent once.
///
/// # Errors
/// When an address is invalid.
pub(crate) async fn ask_each<T, F>(
    options: &Options,
    addresses: impl IntoIterator<Item = String>,
    ask: impl Fn(Client) -> F,
) -> Result<Vec<(String, Result<T, Error>)>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    ask_each_with(|| options.secured_builder(), options, addresses, ask).await
}

/// Like [`ask_each`], with clients from this builder.
pub(crate) async fn ask_each_with<T, F>(
    builder: impl Fn() -> ClientBuilder,
    options: &Options,
    addresses: impl IntoIterator<Item = String>,
    ask: impl Fn(Client) -> F,
) -> Result<Vec<(String, Result<T, Error>)>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let asking = FuturesUnordered::new();
    for address in addresses {
        let builder = super::with_timeout(builder(), options.timeout)
            .endpoints([address.as_str()])
            .attempts(NonZeroUsize::MIN);
        let client = builder.build()?;
        let answer = ask(client.clone());
        asking.push(async move {
            client.await_first_lookup().await;
            (address, answer.await)
        });
    }
    Ok(asking.collect().await)
}

/// Answer of a member.
pub(crate) struct MemberAnswer<T> {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) outcome: Result<T, Error>,
}

/// Like [`ask_each`], for members. The answers are sorted by name. A member that does not answer at its listed
/// address is asked at the endpoints: a forwarded port or a new address is not in the list.
pub(crate) async fn ask_members<T, F>(
    options: &Options,
    members: &[Member],
    ask: impl Fn(Client) -> F,
) -> Result<Vec<MemberAnswer<T>>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let names: BTreeMap<String, String> = members
        .iter()
        .map(|member| (endpoint_of(member, &options.endpoints()), member.name.to_string()))
        .collect();
    let named = |(address, outcome)| MemberAnswer {
        name: names.get(&address).cloned().unwrap_or_default(),
        address,
        outcome,
    };
    let answers = ask_each(options, names.keys().cloned(), &ask).await?;
    let mut answers: Vec<_> = answers.into_iter().map(named).collect();
    if answers.iter().any(|answer| answer.outcome.is_err()) {
        let mut unlisted = options.endpoints();
        unlisted.retain(|endpoint| !names.contains_key(endpoint));
        let with_name = |client: Client| {
            let answer = ask(client.clone());
            async move { Ok((answer.await?, client.status().await?.name.to_string())) }
        };
        for (address, outcome) in ask_each(options, unlisted, with_name).await? {
            if let Ok((answer, name)) = outcome
                && let Some(member) = answers.iter_mut().find(|member| member.name == name)
                && member.outcome.is_err()
            {
                (member.address, member.outcome) = (address, Ok(answer));
            }
        }
    }
    answers.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(answers)
}
