//! Messages of the services `Cluster`, `Maintenance` and `Health`.

use super::{Empty, ResponseHeader};

enums! {
    /// Operation on alarms.
    AlarmAction { Get "GET", Activate "ACTIVATE", Deactivate "DEACTIVATE" }
    /// Cause of an alarm.
    AlarmType { None "NONE", NoSpace "NOSPACE", Corrupt "CORRUPT" }
    /// Result of a gRPC health check.
    ServingStatus { Unknown "UNKNOWN", Serving "SERVING", NotServing "NOT_SERVING" }
}

messages! {
    /// Lists the members.
    MemberListRequest {
        bool linearizable = 1;
    }
    /// All members.
    MemberListResponse {
        ResponseHeader header = 1;
        repeated Member members = 2;
    }
    /// A node of the cluster.
    Member {
        uint64 id = 1 as "ID";
        string name = 2;
        repeated string peer_urls = 3 as "peerURLs";
        repeated string client_urls = 4 as "clientURLs";
        bool is_learner = 5 as "isLearner";
    }
    /// Lists, raises or clears alarms.
    AlarmRequest {
        enum AlarmAction action = 1;
        enum AlarmType alarm = 3;
    }
    /// The alarms that a request has found or changed.
    AlarmResponse {
        ResponseHeader header = 1;
        repeated AlarmMember alarms = 2;
    }
    /// An alarm of one member.
    AlarmMember {
        uint64 member_id = 1 as "memberID";
        enum AlarmType alarm = 2;
    }
    /// State of the answering node.
    StatusResponse {
        ResponseHeader header = 1;
        string version = 2;
        int64 db_size = 3 as "dbSize";
        uint64 leader = 4;
        uint64 raft_index = 5 as "raftIndex";
        uint64 raft_term = 6 as "raftTerm";
        uint64 raft_applied_index = 7 as "raftAppliedIndex";
        repeated string errors = 8;
        int64 db_size_in_use = 9 as "dbSizeInUse";
        bool is_learner = 10 as "isLearner";
        string storage_version = 11 as "storageVersion";
        int64 db_size_quota = 12 as "dbSizeQuota";
        Empty downgrade_info = 13 as "downgradeInfo";
    }
    /// Hash of the latest state.
    HashResponse {
        ResponseHeader header = 1;
        uint32 hash = 2;
    }
    /// Hashes the state at a revision; 0 is the latest one.
    HashKvRequest {
        int64 revision = 1;
    }
    /// Hash of a state, for the comparison of members.
    HashKvResponse {
        ResponseHeader header = 1;
        uint32 hash = 2;
        int64 compact_revision = 3;
        int64 hash_revision = 4;
    }
    /// A part of a snapshot. The last one has its checksum.
    SnapshotResponse {
        uint64 remaining_bytes = 2;
        bytes blob = 3;
        string version = 4;
    }
    /// Transfers leadership.
    MoveLeaderRequest {
        uint64 target_id = 1 as "targetID";
    }
    /// Readiness of the node.
    HealthCheckResponse {
        enum ServingStatus status = 1;
    }
}
