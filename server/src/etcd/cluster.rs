//! The services `Maintenance` and `Health`.

use std::time::Duration;

use futures_util::stream::{self, Stream};
use prost::Message;
use raftkv_etcd::Code;
use raftkv_etcd::messages::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, Done, Empty, HashKvRequest,
    HashKvResponse, HashResponse, HealthCheckResponse, MoveLeaderRequest, ServingStatus, StatusResponse,
};
use raftkv_node::rights::Need;
use raftkv_protocol::{self as native, At, KeySpan, MemberCommand, Request, RoleName};

use super::range::Pages;
use super::session::Session;
use super::{CLUSTER_VERSION, Result, VERSION, errors, members, records};
use crate::metrics::{RequestKind, Statistics};

/// Interval at which a health watch checks the node.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// The hash that etcd reports for a store without keys. JSON would leave out a hash of 0.
const EMPTY_HASH: u32 = 1_084_519_789;

/// The alarms of the cluster, each with its member and its name.
fn alarms(statistics: &Statistics) -> impl Iterator<Item = (u64, AlarmType, &'static str)> {
    let alarms = &statistics.alarms;
    let no_space = alarms
        .no_space
        .iter()
        .map(|id| (id.0, AlarmType::NoSpace, "NOSPACE"));
    no_space.chain(
        alarms
            .corrupt
            .iter()
            .map(|id| (id.0, AlarmType::Corrupt, "CORRUPT")),
    )
}

pub(super) async fn status(session: &Session, _: Empty) -> Result<StatusResponse> {
    session.check_named()?;
    let (header, status) = session.service.status().await?;
    let statistics = session.service.statistics().await?;
    let leader = members::known(&session.service).await?.1.leader;
    let leader = leader.filter(|_| session.service.node.state().leader_term().is_some());
    let no_leader = leader.is_none().then(|| errors::NO_LEADER.to_string());
    let alarms = alarms(&statistics).map(|(member, _, name)| format!("memberID:{member} alarm:{name}"));
    let size = statistics.data_bytes().cast_signed();
    Ok(StatusResponse {
        header: records::header(&header),
        version: VERSION.to_owned(),
        db_size: size,
        leader: leader.map_or(0, |leader| leader.0),
        raft_index: status.commit_index,
        raft_term: status.term,
        raft_applied_index: status.applied_index,
        errors: no_leader.into_iter().chain(alarms).collect(),
        db_size_in_use: size,
        is_learner: status.role == RoleName::Learner,
        storage_version: CLUSTER_VERSION.to_owned(),
        db_size_quota: statistics.quota_bytes().unwrap_or(0).cast_signed(),
        downgrade_info: Some(Empty {}),
    })
}

pub(super) async fn alarm(session: &Session, request: AlarmRequest) -> Result<AlarmResponse> {
    session.check_named()?;
    let (header, _) = session.service.status().await?;
    let alarms = match AlarmAction::of(request.action) {
        Some(AlarmAction::Get) => alarms(&*session.service.statistics().await?)
            .map(|(member_id, alarm, _)| AlarmMember {
                member_id,
                alarm: alarm as i32,
            })
            .filter(|raised| [AlarmType::None as i32, raised.alarm].contains(&request.alarm))
            .collect(),
        // An alarm ends with its cause.
        Some(AlarmAction::Deactivate) => session.check_administrator().map(|()| Vec::new())?,
        Some(AlarmAction::Activate) | None => {
            let message = "clients cannot raise alarms; `kvctl status` shows the problems of each node";
            return Err(errors::own(Code::Unimplemented, message));
        }
    };
    Ok(AlarmResponse {
        header: records::header(&header),
        alarms,
    })
}

/// Succeeds at once: compactions of the LSM store free space continuously.
pub(super) async fn defragment(session: &Session, _: Empty) -> Result<Done> {
    session.check_administrator()?;
    session.service.status().await?;
    // etcd sends no header here.
    Ok(Done { header: None })
}

/// Hashes all records at a revision. The result is equal on all members, but differs from etcd's.
pub(super) async fn hash(session: &Session, request: HashKvRequest) -> Result<HashKvResponse> {
    session.check_root()?;
    session.check_stops(RequestKind::Range, Need::Administrator)?;
    let at = records::past(request.revision).map_or(At::Latest, At::Revision);
    let mut pages = Pages::new(
        session,
        native::RangeRequest {
            at,
            ..native::RangeRequest::new(KeySpan::all())
        },
    )?;
    let compacted = session.service.compacted_at();
    let mut response = HashKvResponse {
        compact_revision: compacted.map_or(-1, |oldest| oldest.0.cast_signed()),
        ..HashKvResponse::default()
    };
    while !pages.is_done() {
        let (header, page) = pages.next(&session.service).await?;
        (response.header, response.hash_revision) = (records::header(&header), page.at.0.cast_signed());
        for kv in page.kvs.into_iter().map(records::key_value) {
            response.hash = crc32c::crc32c_append(response.hash, &kv.encode_length_delimited_to_vec());
        }
    }
    if response.hash == 0 {
        response.hash = EMPTY_HASH;
    }
    Ok(response)
}

/// Like [`hash`], for the latest state.
pub(super) async fn hash_latest(session: &Session, _: Empty) -> Result<HashResponse> {
    let HashKvResponse { header, hash, .. } = hash(session, HashKvRequest::default()).await?;
    Ok(HashResponse { header, hash })
}

pub(super) async fn move_leader(session: &Session, request: MoveLeaderRequest) -> Result<Done> {
    session.check_administrator()?;
    let (mut header, status) = session.service.status().await?;
    if status.role != RoleName::Leader {
        return Err(errors::NOT_LEADER);
    }
    if request.target_id != header.node.0 {
        let mut members = members::known(&session.service).await?.1.members.into_iter();
        let target = members.find(|listed| listed.member.voter && listed.id.0 == request.target_id);
        let to = Some(target.ok_or(errors::BAD_TRANSFEREE)?.member.name);
        (header, _) = session
            .ask(Request::Member(MemberCommand::TransferLeader { to }))
            .await?;
    }
    Ok(Done {
        header: records::header(&header),
    })
}

pub(super) async fn health(session: &Session, _: Empty) -> Result<HealthCheckResponse> {
    let status = match session.service.probe().await?.ready {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    };
    Ok(HealthCheckResponse {
        status: status as i32,
    })
}

/// Sends the health of the node, and each change of it.
pub(super) fn watch_health(session: Session, _: Empty) -> impl Stream<Item = Result<HealthCheckResponse>> {
    stream::try_unfold((session, None), |(session, sent)| async move {
        loop {
            let response = health(&session, Empty {}).await?;
            let status = Some(response.status);
            if status != sent {
                return Ok(Some((response, (session, status))));
            }
            tokio::time::sleep(HEALTH_INTERVAL).await;
        }
    })
}
