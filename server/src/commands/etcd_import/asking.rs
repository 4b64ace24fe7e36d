//! The sockets and the file of the meeting. A member listens on its peer port, refuses every hello, and sends its
//! statement after the refusal.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use raftkv_log::disk::SmallFile;
use raftkv_protocol::{Address, Revision, urls_contain};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use super::super::restore::NewFiles;
use super::meeting::{Answer, Ballot, Doubt, Meeting, Obstacle, Peer, Statement, Step, View};
use crate::config::HostPort;
use crate::error::ServerError;
use crate::startup::{listeners, systemd};
use crate::transport::survey::{self, Greeting};
use crate::transport::{Tls, handshake};

const ASK_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of connections that are answered at the same time.
const MAX_CONNECTIONS: usize = 64;

/// The [`Ballot`] of this member.
pub(in crate::commands) const BALLOT: SmallFile = SmallFile {
    name: "etcd.ballot",
    temporary_name: "etcd.ballot.new",
    magic: b"RAFTKVEB",
    version: Some(1),
    remedy: "stop all members, remove this file, and start them again",
};

/// The end of a meeting.
pub(super) enum Outcome {
    /// This member is the source.
    Import,
    /// The node at this address runs the new cluster, which has this revision.
    Join(Address, Revision),
}

/// The connections to the other members.
pub(super) struct Asking {
    runtime: Runtime,
    tls: Option<Arc<Tls>>,
    /// Time limit of a connection, in both directions.
    timeout: Duration,
}

impl Asking {
    pub(super) fn new(tls: Option<Arc<Tls>>, timeout: Duration) -> Result<Asking, ServerError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(ServerError::Threads)?;
        Ok(Asking {
            runtime,
            tls,
            timeout,
        })
    }

    /// Asks each member once whether it runs the new cluster. They learn nothing about this one.
    pub(super) fn find_cluster(&self, view: &View) -> Option<(Address, Revision)> {
        let mut meeting = Meeting::new(view.clone(), None, Ballot::default());
        match meeting.step(&self.runtime.block_on(self.ask_all(&meeting))) {
            Step::Join(address, revision) => Some((address, revision)),
            Step::Import | Step::Wait(_) => None,
        }
    }

    /// Waits for the other members, without a limit. `hash` is that of the loaded data.
    pub(super) fn meet(
        self,
        new: &NewFiles<'_>,
        listen: &HostPort,
        view: View,
        hash: Option<u64>,
    ) -> Result<Outcome, ServerError> {
        let mut stored: Ballot = BALLOT
            .read(new.disk)?
            .map(|(ballot, _)| ballot)
            .unwrap_or_default();
        let mut meeting = Meeting::new(view, hash, stored);
        let listener = listeners::bind("--listen-peer-urls", listen)?;
        self.runtime.block_on(async {
            let listener = listener
                .set_nonblocking(true)
                .and_then(|()| TcpListener::from_std(listener));
            let (statement, latest) = watch::channel(Bytes::from(meeting.statement().encode()));
            // The task and its port end with the runtime.
            tokio::spawn(answer_all(
                latest,
                listener.map_err(ServerError::Threads)?,
                self.tls.clone(),
                self.timeout,
            ));
            let (mut logged, mut doubts) = (None::<(Instant, Obstacle)>, Vec::new());
            let mut last_round = Instant::now();
            loop {
                let answers = self.ask_all(&meeting).await;
                meeting.waited(std::mem::replace(&mut last_round, Instant::now()).elapsed());
                let step = meeting.step(&answers);
                if meeting.ballot() != stored {
                    stored = meeting.ballot();
                    BALLOT.replace(new.disk, &stored, "")?;
                    statement.send_replace(meeting.statement().encode().into());
                }
                for doubt in meeting.doubts() {
                    if !doubts.contains(doubt) {
                        log_doubt(*doubt);
                        doubts.push(*doubt);
                    }
                }
                let obstacle = match step {
                    Step::Import => return Ok(Outcome::Import),
                    Step::Join(address, revision) => return Ok(Outcome::Join(address, revision)),
                    Step::Wait(obstacle) => obstacle,
                };
                if logged
                    .as_ref()
                    .is_none_or(|(at, last)| *last != obstacle || at.elapsed() >= LOG_INTERVAL)
                {
                    log_wait(&obstacle, &answers);
                    logged = Some((Instant::now(), obstacle));
                }
                tokio::time::sleep(ASK_INTERVAL).await;
            }
        })
    }

    async fn ask_all(&self, meeting: &Meeting) -> Vec<(Address, Answer)> {
        let ask = |address: Address| async move {
            let greeting = timeout(self.timeout, survey::greet(&address, self.tls.as_deref())).await;
            let answer = answer_of(greeting.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())));
            (address, answer)
        };
        join_all(meeting.addresses().into_iter().map(ask)).await
    }
}

fn answer_of(greeting: io::Result<Greeting>) -> Answer {
    let is_http = |error: &io::Error| {
        error
            .get_ref()
            .and_then(|cause| cause.downcast_ref())
            .is_some_and(handshake::is_http)
    };
    match greeting {
        Ok(Greeting::Status(status)) if status.cluster.is_some() && status.ready => {
            Answer::Cluster(status.revision)
        }
        Ok(Greeting::Status(status)) if status.cluster.is_some() => Answer::Unready,
        Ok(Greeting::Status(_)) => Answer::Nothing("it runs raftkv, but has no data yet".to_owned()),
        Ok(Greeting::Importing(bytes)) => match Statement::decode(&bytes) {
            Some(statement) => Answer::Waiting(statement),
            None => Answer::Nothing("its answer is invalid, or it needs an upgrade".to_owned()),
        },
        Err(error) if is_http(&error) => Answer::Etcd,
        Err(error) => Answer::Nothing(error.to_string()),
    }
}

fn log_doubt((member, doubt): (u64, Doubt)) {
    let cause = match doubt {
        Doubt::Corrupt => "etcd has raised the alarm CORRUPT for it".to_owned(),
        Doubt::Differs(hash) => {
            format!("its data (hash {hash:016x}) differs from that of a member with the same log")
        }
        Doubt::Unconfirmed => {
            "etcd has raised the alarm CORRUPT, and no other member confirms its data".to_owned()
        }
    };
    tracing::warn!("the import does not take the data of member {member:x}, as long as {cause}");
}

fn log_wait(obstacle: &Obstacle, answers: &[(Address, Answer)]) {
    let described = |member: &Peer| {
        let answer = answers
            .iter()
            .find(|(address, _)| urls_contain(&member.urls, address));
        match answer {
            Some((_, Answer::Nothing(cause))) => format!("{member}: {cause}"),
            Some((_, Answer::Unready)) => format!("{member}: it runs raftkv, but is not ready"),
            Some(_) => format!("{member}: it has the data directory of another member or cluster"),
            None => member.to_string(),
        }
    };
    match obstacle {
        Obstacle::Etcd(address) => tracing::warn!(
            %address,
            "waiting for all members of the etcd cluster, because etcd still runs on one: stop it, and start raftkv \
             there. If another program has that address, name the member in --lost-members"
        ),
        Obstacle::NotLost(address) => tracing::error!(
            %address,
            "--lost-members names a member that runs, and that has imported the data or may do so: remove it from that \
             setting, or stop it for ever"
        ),
        Obstacle::Missing(members) => tracing::warn!(
            missing = Vec::from_iter(members.iter().map(described)).join("; "),
            "waiting for all members of the etcd cluster, because any of them can have the newest data: start raftkv \
             there. If one is lost for ever, name it in --lost-members or ETCD_LOST_MEMBERS on all others"
        ),
        Obstacle::NoSource => tracing::error!(
            "no member has data that is beyond doubt: name the wrong member in --lost-members, or start the right one \
             alone with --force-new-cluster"
        ),
        Obstacle::Votes(member) => tracing::info!(
            "waiting for member {member:x}, which has the newest data, to import it. If this lasts, see its log; too \
             few members can agree, and --force-new-cluster lets it import alone"
        ),
    }
    systemd::report_progress("waiting for the other members of the etcd cluster");
}

async fn answer_all(
    statement: watch::Receiver<Bytes>,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    limit: Duration,
) {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((tcp, _)) if connections.len() < MAX_CONNECTIONS => {
                let refusal = handshake::refuse_while_importing(tcp, tls.clone(), statement.borrow().clone());
                connections.spawn(timeout(limit, refusal));
            }
            Ok(_) => {}
            Err(_) => tokio::time::sleep(ASK_INTERVAL).await,
        }
    }
}
