//! Messages of the services `Lock` and `Election`.

use super::{KeyValue, ResponseHeader};

messages! {
    /// Waits for a lock, which is held until the lease ends.
    LockRequest {
        bytes name = 1;
        int64 lease = 2;
    }
    /// The key that holds the lock.
    LockResponse {
        ResponseHeader header = 1;
        bytes key = 2;
    }
    /// Releases a lock.
    UnlockRequest {
        bytes key = 1;
    }
    /// Waits for leadership in an election.
    CampaignRequest {
        bytes name = 1;
        int64 lease = 2;
        bytes value = 3;
    }
    /// The leadership that was won.
    CampaignResponse {
        ResponseHeader header = 1;
        LeaderKey leader = 2;
    }
    /// Proof of leadership: the key of the leader and the revision that created it.
    LeaderKey {
        bytes name = 1;
        bytes key = 2;
        int64 rev = 3;
        int64 lease = 4;
    }
    /// Changes the value of the leader.
    ProclaimRequest {
        LeaderKey leader = 1;
        bytes value = 2;
    }
    /// Reads or observes the leader of an election.
    LeaderRequest {
        bytes name = 1;
    }
    /// The record of the leader.
    LeaderResponse {
        ResponseHeader header = 1;
        KeyValue kv = 2;
    }
    /// Ends a leadership.
    ResignRequest {
        LeaderKey leader = 1;
    }
}
