//! The service `Cluster`. A member that was added and has not started is a reservation.

use raftkv_etcd::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberRequest,
    MemberUpdateRequest,
};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{
    Address, Answer, Header, ListedMember, MemberId, MemberList, MemberTableChange, MemberTableError,
    MemberTableRequest, Promotion, Request, Reservation, are_peer_urls,
};

use super::session::{Service, Session};
use super::{Result, errors, records};

/// Part of the request timeout for which the answer to a change waits until this node lists the result.
const LISTING_DIVISOR: u32 = 10;

pub(super) async fn list(session: &Session, request: MemberListRequest) -> Result<MemberListResponse> {
    session.check_named()?;
    if request.linearizable {
        session.service.catch_up().await?;
    }
    let (header, list) = known(&session.service).await?;
    Ok(response(&session.service, &header, &list))
}

pub(super) async fn add(session: &Session, request: MemberAddRequest) -> Result<MemberAddResponse> {
    let promotion = match request.is_learner {
        true => Promotion::Asked,
        false => Promotion::CaughtUp,
    };
    let id = getrandom::u64().map_err(|error| errors::own(Code::Internal, &error.to_string()))?;
    let reservation = Reservation::new(MemberId(id), checked(request.peer_urls)?, promotion);
    let member = Some(unstarted(&reservation));
    let MemberListResponse { header, members } =
        change(session, MemberTableChange::Reserve(reservation)).await?;
    Ok(MemberAddResponse {
        header,
        member,
        members,
    })
}

pub(super) async fn promote(session: &Session, request: MemberRequest) -> Result<MemberListResponse> {
    change(session, MemberTableChange::Promote(MemberId(request.id))).await
}

pub(super) async fn remove(session: &Session, request: MemberRequest) -> Result<MemberListResponse> {
    change(session, MemberTableChange::Remove(MemberId(request.id))).await
}

pub(super) async fn update(session: &Session, request: MemberUpdateRequest) -> Result<MemberListResponse> {
    let (id, peer_urls) = (MemberId(request.id), checked(request.peer_urls)?);
    change(session, MemberTableChange::Update { id, peer_urls }).await
}

/// The members and reservations that this node knows.
pub(super) async fn known(service: &Service) -> Result<(Header, MemberList)> {
    listed(
        service
            .ask(Request::MemberTable(MemberTableRequest::List.into()))
            .await?,
    )
}

fn checked(peer_urls: Vec<String>) -> Result<Vec<String>> {
    match are_peer_urls(&peer_urls) {
        true => Ok(peer_urls),
        false => Err(refusal(MemberTableError::BadUrls)),
    }
}

async fn change(session: &Session, change: MemberTableChange) -> Result<MemberListResponse> {
    let request = Request::MemberTable(MemberTableRequest::Change(change.clone()).into());
    let (header, list) = listed(session.ask(request).await?)?;
    tracing::info!(?change, "a client of the etcd API changed the members");
    // Tools list the members next, and some do not ask for a linearizable list. The change is complete in any case.
    if list.members.iter().any(|listed| listed.id.0 == header.node.0) {
        let limit = session.service.settings.request_timeout / LISTING_DIVISOR;
        let _ = tokio::time::timeout(limit, session.service.catch_up()).await;
    }
    Ok(response(&session.service, &header, &list))
}

fn listed((header, answer): (Header, Answer)) -> Result<(Header, MemberList)> {
    match answer {
        Answer::MemberTable(outcome) => Ok((header, outcome.map_err(refusal)?)),
        other => Err(errors::unexpected(&other)),
    }
}

fn refusal(error: MemberTableError) -> Status {
    let (code, text) = match error {
        MemberTableError::BadUrls => (Code::InvalidArgument, "given member URLs are invalid"),
        MemberTableError::NotFound => (Code::NotFound, "member not found"),
        MemberTableError::NoLiveMajority => (Code::Unavailable, "unhealthy cluster"),
        MemberTableError::UrlExists => (Code::FailedPrecondition, "Peer URLs already exists"),
        MemberTableError::IdExists => (Code::FailedPrecondition, "member ID already exist"),
        MemberTableError::TooManyReservations => {
            (Code::FailedPrecondition, "too many learner members in cluster")
        }
        MemberTableError::NotLearner => (Code::FailedPrecondition, "can only promote a learner member"),
        MemberTableError::NotCaughtUp => (
            Code::FailedPrecondition,
            "can only promote a learner member which is in sync with leader",
        ),
        MemberTableError::OnlyVoter => (
            Code::FailedPrecondition,
            "re-configuration failed due to not enough started members",
        ),
        _ => return errors::own(Code::FailedPrecondition, &error.to_string()),
    };
    Status::new(code, format!("etcdserver: {text}"))
}

fn response(service: &Service, header: &Header, list: &MemberList) -> MemberListResponse {
    let scheme = if service.settings.has_tls { "https" } else { "http" };
    MemberListResponse {
        header: records::header(header),
        members: all(list, scheme),
    }
}

/// The members and the reservations. `scheme` is for members that have announced only addresses.
pub(super) fn all(list: &MemberList, scheme: &str) -> Vec<Member> {
    let members = list.members.iter().map(|listed| started(listed, scheme));
    members.chain(list.reservations.iter().map(unstarted)).collect()
}

fn started(listed: &ListedMember, scheme: &str) -> Member {
    let urls = |stored: &[String], address: Option<&Address>| match (stored, address) {
        ([], Some(address)) => vec![format!("{scheme}://{address}")],
        _ => stored.to_vec(),
    };
    Member {
        id: listed.id.0,
        name: listed.member.name.to_string(),
        peer_urls: urls(&listed.urls.peer, Some(&listed.member.address)),
        client_urls: urls(&listed.urls.client, listed.member.http.as_ref()),
        is_learner: !listed.member.voter,
    }
}

/// Tools recognize a member that has not started by its empty name.
fn unstarted(reservation: &Reservation) -> Member {
    Member {
        id: reservation.id.0,
        peer_urls: reservation.peer_urls.clone(),
        is_learner: reservation.promotion == Promotion::Asked,
        ..Member::default()
    }
}
