//! `GET /v1/cluster`: status and metrics of all members, for clients that can reach only one node, such as a
//! web page. It needs no leader.

use std::io;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::extract::Extension;
use axum::http::Uri;
use futures_util::future::join_all;
use raftkv_protocol::{Member, Status};
use tokio::sync::Mutex;

use super::answer;
use super::api::{Api, Outcome, Shared};
use super::documents::{self, Cluster, ClusterMember, Nullable};
use super::query::Query;
use crate::transport::survey;

/// Time for which a survey is reused.
const MAX_AGE: Duration = Duration::from_millis(500);

/// The latest survey. All clients share it and only one runs at a time, so that the number of connections to
/// other members does not grow with the number of clients.
#[derive(Debug)]
pub(super) struct LatestSurvey {
    latest: Mutex<Option<Survey>>,
    /// Time limit of each request to another member.
    timeout: Duration,
}

impl LatestSurvey {
    pub(super) fn new(timeout: Duration) -> LatestSurvey {
        let latest = Mutex::default();
        LatestSurvey { latest, timeout }
    }
}

/// The reports of all members.
#[derive(Debug)]
struct Survey {
    began: SystemTime,
    ended: Instant,
    reports: Vec<Report>,
}

/// The answers of one member, or the reasons why they are missing.
#[derive(Debug)]
struct Report {
    member: Member,
    status: Result<Box<Status>, String>,
    metrics: Result<String, String>,
}

/// `GET /v1/cluster`
pub(super) async fn read(Extension(api): Shared, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let mut latest = api.survey.latest.lock().await;
    // This also checks the rights of the client.
    let (header, own) = api.status().await?;
    let survey = match latest.take().filter(|survey| survey.is_current(&own)) {
        Some(survey) => survey,
        None => {
            let began = SystemTime::now();
            let report = async |member: &Member| match member.identity == header.node {
                true => api.own_report(member, &own).await,
                false => api.report_of(member, &own).await,
            };
            let reports = join_all(own.members.iter().map(report)).await;
            let ended = Instant::now();
            Survey {
                began,
                ended,
                reports,
            }
        }
    };
    let survey = latest.insert(survey);
    let time = survey.began.duration_since(UNIX_EPOCH).unwrap_or_default();
    let body = Cluster {
        time_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        members: survey.reports.iter().map(Report::document).collect(),
    };
    Ok(answer::json(&header, &body))
}

impl Survey {
    fn is_current(&self, own: &Status) -> bool {
        let members = self.reports.iter().map(|report| &report.member);
        self.ended.elapsed() < MAX_AGE && members.eq(&own.members)
    }
}

impl Report {
    fn document(&self) -> ClusterMember<'_> {
        let status = self.status.as_deref().ok();
        let ready = status.filter(|status| status.ready);
        let error = self.status.as_ref().err().or(self.metrics.as_ref().err());
        ClusterMember {
            id: &self.member.name,
            address: &self.member.address,
            http: Nullable(self.member.http.as_ref()),
            voter: self.member.voter,
            status: status.map(|status| documents::Status::new(status, None)),
            warning: ready.and_then(|status| status.not_ready_because.as_deref()),
            metrics: self.metrics.as_deref().ok(),
            error: error.map(String::as_str),
        }
    }
}

impl Api {
    async fn own_report(&self, member: &Member, own: &Status) -> Report {
        Report {
            member: member.clone(),
            status: Ok(Box::new(own.clone())),
            metrics: self.metrics().await.map_err(|failure| failure.to_string()),
        }
    }

    async fn report_of(&self, member: &Member, own: &Status) -> Report {
        let tls = self.tls.nodes.as_deref();
        let status = in_time(self.survey.timeout, survey::status(member, own.cluster, tls)).await;
        let metrics = match &status {
            Ok(_) => {
                in_time(
                    self.survey.timeout,
                    survey::metrics(member, self.tls.clients.as_deref()),
                )
                .await
            }
            Err(reason) => Err(reason.clone()),
        };
        let member = member.clone();
        Report {
            member,
            status,
            metrics,
        }
    }
}

async fn in_time<T>(timeout: Duration, request: impl Future<Output = io::Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(timeout, request).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {timeout:?}")),
    }
}
