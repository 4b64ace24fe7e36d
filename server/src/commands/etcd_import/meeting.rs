//! Finds the member of an etcd cluster whose log is newest. It imports its data, and the others join it.
//!
//! Each member listens on its peer port, refuses every hello, and sends its [`Report`] after the refusal. A member
//! goes first only when it has the reports of all other voters: with less, two members could each find that they
//! are the newest. The others keep answering until one of the ports belongs to a cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::future::join_all;
use raftkv_etcd_data::{LogPosition, Member};
use raftkv_protocol::{Address, Revision, address_in_url};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::startup::systemd;
use crate::transport::survey::{self, Greeting};
use crate::transport::{Tls, handshake};

const ASK_INTERVAL: Duration = Duration::from_millis(100);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of connections that are answered at the same time.
const MAX_CONNECTIONS: usize = 64;

/// The state in which etcd has left a member. The fields, in this order, are its format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) cluster: u64,
    pub(super) member: u64,
    pub(super) position: LogPosition,
}

/// The next step of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has the newest data.
    Import,
    /// The node at this address runs a cluster, which has this revision.
    Join(Address, Revision),
}

/// Returns whether a member has the newest data of all voters. Of equal ones, the lowest id goes first.
fn goes_first(own: Report, members: &[Member], reports: &BTreeMap<u64, LogPosition>) -> bool {
    members
        .iter()
        .all(|member| match (member.id == own.member, member.is_learner) {
            (true, is_learner) => !is_learner,
            (false, true) => true,
            (false, false) => reports.get(&member.id).is_some_and(|position| {
                (*position, Reverse(member.id)) < (own.position, Reverse(own.member))
            }),
        })
}

/// Waits for the other members, without a limit.
pub(super) async fn meet(
    own: Report,
    members: &[Member],
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
) -> Outcome {
    let answering = tokio::spawn(answer_all(own, listener, tls.clone()));
    let others: Vec<&Member> = members.iter().filter(|member| member.id != own.member).collect();
    let mut reports = BTreeMap::new();
    let mut logged: Option<Instant> = None;
    let outcome = 'asking: loop {
        let mut problems = Vec::new();
        let answers = join_all(others.iter().map(|member| ask(own, member, tls.as_deref()))).await;
        for (member, answer) in others.iter().zip(answers) {
            match answer {
                Ok(Found::Cluster(address, revision)) => break 'asking Outcome::Join(address, revision),
                Ok(Found::Waiting(position)) => drop(reports.insert(member.id, position)),
                Err(error) if !reports.contains_key(&member.id) => {
                    problems.push(format!("{} ({error})", member.peer_urls.join(",")));
                }
                Err(_) => {}
            }
        }
        if goes_first(own, members, &reports) {
            break Outcome::Import;
        }
        if logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
            log_wait(&problems);
            logged = Some(Instant::now());
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    };
    answering.abort();
    outcome
}

fn log_wait(problems: &[String]) {
    if problems.is_empty() {
        tracing::info!("waiting for the member with the newest data to import it");
    } else {
        tracing::warn!(
            missing = problems.join("; "),
            "waiting for all members of the etcd cluster, because any of them can have the newest data: stop etcd \
             and start raftkv there. If a member is lost for ever, start etcd again and remove it first"
        );
    }
    systemd::report_progress("waiting for the other members of the etcd cluster");
}

enum Found {
    Waiting(LogPosition),
    Cluster(Address, Revision),
}

async fn ask(own: Report, member: &Member, tls: Option<&Tls>) -> io::Result<Found> {
    let mut failure = io::Error::other("it has no URL with a host and a port");
    for address in member.peer_urls.iter().filter_map(|url| address_in_url(url)) {
        let address = Address::from(address);
        let greeting = timeout(CONNECTION_TIMEOUT, survey::greet(&address, tls)).await;
        failure = match greeting.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(Greeting::Status(status)) if status.cluster.is_some() && status.ready => {
                return Ok(Found::Cluster(address, status.revision));
            }
            Ok(Greeting::Status(_)) => io::Error::other("it runs raftkv, but has no data yet"),
            Ok(Greeting::Importing(report)) => match postcard::from_bytes::<Report>(&report) {
                Ok(report) if (report.cluster, report.member) == (own.cluster, member.id) => {
                    return Ok(Found::Waiting(report.position));
                }
                _ => io::Error::other("it has the data directory of another member or cluster"),
            },
            Err(error) => error,
        };
    }
    Err(failure)
}

async fn answer_all(own: Report, listener: TcpListener, tls: Option<Arc<Tls>>) {
    let report = BytesMut::from(&postcard::to_allocvec(&own).expect("numbers always encode")[..]).freeze();
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((tcp, _)) if connections.len() < MAX_CONNECTIONS => {
                let refusal = handshake::refuse_while_importing(tcp, tls.clone(), report.clone());
                connections.spawn(timeout(CONNECTION_TIMEOUT, refusal));
            }
            Ok(_) => {}
            Err(_) => tokio::time::sleep(ASK_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members that go first. Each has the term and index of its log, and the last one is a learner.
    fn first(logs: [(u64, u64); 4], unheard: u64) -> Vec<u64> {
        let member = |id| serde_json::json!({"id": id, "peerURLs": [], "isLearner": id == 4});
        let members: Vec<Member> = (1..=4)
            .map(|id| serde_json::from_value(member(id)).unwrap())
            .collect();
        let all: BTreeMap<_, _> = (1..)
            .zip(logs.map(|(term, index)| LogPosition { term, index }))
            .collect();
        let mut reports = all.clone();
        reports.remove(&unheard);
        let goes = |member: &u64| {
            let (cluster, position) = (7, all[member]);
            goes_first(
                Report {
                    cluster,
                    member: *member,
                    position,
                },
                &members,
                &reports,
            )
        };
        (1..=4).filter(goes).collect()
    }

    #[test]
    fn exactly_the_voter_with_the_newest_log_goes_first() {
        assert_eq!(first([(2, 9), (2, 9), (2, 9), (2, 9)], 0), [1]);
        assert_eq!(first([(2, 8), (2, 9), (2, 9), (2, 99)], 4), [2]);
        assert_eq!(first([(2, 90), (2, 90), (3, 9), (2, 9)], 0), [3]);
        assert!(first([(2, 9), (2, 8), (2, 1), (2, 1)], 3).is_empty());
    }
}
