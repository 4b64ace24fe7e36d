//! The status of a node as JSON. `GET /status`, `GET /v1/cluster`, the console and `kvctl status -o json` all show this
//! one document, and `/openapi.json` describes it with the comments of its fields.

use raftkv_protocol::{Member, NodeInfo, Repair, RoleName, Status};
use serde::Serialize;

/// The status of a node.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Status))]
pub struct StatusDocument {
    /// The name of this node.
    id: String,
    // With a doc comment here, utoipa would describe the field as both a string and an object.
    #[cfg_attr(feature = "openapi", schema(inline))]
    role: Role,
    /// The name of the leader, if it is known.
    #[cfg_attr(feature = "openapi", schema(required))]
    leader: Option<String>,
    /// The term of the Raft group.
    term: u64,
    /// The last log entry that is known to be committed.
    commit_index: u64,
    /// The last log entry that this node has applied.
    applied_index: u64,
    /// The revision of the store at this node.
    revision: u64,
    /// The id of the cluster.
    #[cfg_attr(feature = "openapi", schema(required))]
    cluster_id: Option<String>,
    /// The version of the server.
    version: String,
    /// Whether this node serves requests.
    ready: bool,
    /// Why it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    not_ready_because: Option<String>,
    /// A problem that the node reports although it is ready, such as an overload.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    hindrance: Option<String>,
    /// Not in /v1/cluster: dangers to the data, and problems of this node's access file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    warnings: Option<Vec<String>>,
    /// Not in /v1/cluster: the latest repair of each kind since the start, if there was one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    repairs: Vec<RepairDocument>,
    /// Not in /v1/cluster: the version of the cluster, if this node is a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    cluster_version: Option<u64>,
    /// Not in /v1/cluster: the highest cluster version that this node can apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    highest_cluster_version: Option<u64>,
    /// Not in /v1/cluster: the members that should lead, if an operator has named some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    preferred_leaders: Vec<String>,
    /// Not in /v1/cluster: a learner has all writes that are older than this. Missing if the node knows no such age.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    lag_seconds: Option<f64>,
    /// Not in /v1/cluster: the age of the oldest change in this node's history, which is how far an undo reaches back.
    /// Null if the history has no change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    history_seconds: Option<Option<u64>>,
    /// The members as this node knows them. If it is not ready, they may have changed since.
    members: Vec<MemberDocument>,
}

impl StatusDocument {
    /// Joins the two answers of a node. Without `info`, its fields are missing.
    #[must_use]
    pub fn new(status: &Status, info: Option<&NodeInfo>) -> StatusDocument {
        let lags_ms = info.iter().flat_map(|info| &info.sites.lags_ms);
        let own_lag_ms = lags_ms
            .filter(|(name, _)| *name == status.name)
            .find_map(|(_, lag_ms)| *lag_ms);
        let preferred = info.iter().flat_map(|info| &info.sites.preferred);
        StatusDocument {
            id: status.name.to_string(),
            role: Role::of(status.role),
            leader: status.leader.as_ref().map(ToString::to_string),
            term: status.term,
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            revision: status.revision.0,
            cluster_id: status.cluster.map(|cluster| cluster.to_string()),
            version: status.version.clone(),
            ready: status.ready,
            not_ready_because: status.not_ready_because.clone().filter(|_| !status.ready),
            hindrance: status.not_ready_because.clone().filter(|_| status.ready),
            warnings: info.map(|info| info.warnings.clone()),
            repairs: info
                .iter()
                .flat_map(|info| &info.repairs)
                .map(RepairDocument::new)
                .collect(),
            cluster_version: info
                .and_then(|info| info.cluster_version)
                .map(|version| version.0.into()),
            highest_cluster_version: info.map(|info| info.highest_cluster_version.0.into()),
            preferred_leaders: preferred.map(ToString::to_string).collect(),
            lag_seconds: own_lag_ms.map(lag_seconds),
            history_seconds: info.map(|info| info.details.history_seconds),
            members: status.members.iter().map(MemberDocument::new).collect(),
        }
    }
}

/// A lag in seconds, rounded up to a tenth.
#[must_use]
pub fn lag_seconds(lag_ms: u64) -> f64 {
    lag_ms.div_ceil(100) as f64 / 10.0
}

/// The role of this node.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
enum Role {
    Leader,
    Follower,
    Candidate,
    Learner,
}

impl Role {
    fn of(role: RoleName) -> Role {
        match role {
            RoleName::Leader => Role::Leader,
            RoleName::Follower => Role::Follower,
            RoleName::Candidate => Role::Candidate,
            RoleName::Learner => Role::Learner,
        }
    }
}

/// A member of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Member))]
pub struct MemberDocument {
    /// The name of the node.
    id: String,
    /// Its address for nodes and native clients.
    address: String,
    /// The address of its HTTP API.
    #[cfg_attr(feature = "openapi", schema(required))]
    http: Option<String>,
    /// Whether it votes (voter) or only receives the log (learner).
    voter: bool,
}

impl MemberDocument {
    /// Describes a member.
    #[must_use]
    pub fn new(member: &Member) -> MemberDocument {
        MemberDocument {
            id: member.name.to_string(),
            address: member.address.to_string(),
            http: member.http.as_ref().map(ToString::to_string),
            voter: member.voter,
        }
    }
}

/// A repair of damaged data.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Repair))]
pub struct RepairDocument {
    /// The part that is repaired: history, state or rejoin.
    kind: &'static str,
    /// The present step: waiting, copying, catching_up, done or stopped.
    step: &'static str,
    /// The damage, with the name of its file.
    cause: String,
    /// Bytes that were received so far.
    copied_bytes: u64,
    /// The obstacle and its cure, while the repair waits or has stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    obstacle: Option<String>,
}

impl RepairDocument {
    fn new(repair: &Repair) -> RepairDocument {
        RepairDocument {
            kind: repair.kind.name(),
            step: repair.step.name(),
            cause: repair.cause.clone(),
            copied_bytes: repair.copied_bytes,
            obstacle: repair.obstacle.clone(),
        }
    }
}
