//! Messages of the service `Lease`. Times are in seconds.

use super::ResponseHeader;

messages! {
    /// Creates a lease. With `id` 0 the server chooses the id.
    LeaseGrantRequest {
        int64 ttl = 1 as "TTL";
        int64 id = 2 as "ID";
    }
    /// A lease to revoke or renew, or one in a list.
    Lease {
        int64 id = 1 as "ID";
    }
    /// A granted or renewed lease. `ttl` is 0 if it does not exist.
    LeaseResponse {
        ResponseHeader header = 1;
        int64 id = 2 as "ID";
        int64 ttl = 3 as "TTL";
    }
    /// Reads the state of a lease.
    LeaseTimeToLiveRequest {
        int64 id = 1 as "ID";
        bool keys = 2;
    }
    /// State of a lease. `ttl` is -1 if it does not exist.
    LeaseTimeToLiveResponse {
        ResponseHeader header = 1;
        int64 id = 2 as "ID";
        int64 ttl = 3 as "TTL";
        int64 granted_ttl = 4 as "grantedTTL";
        repeated bytes keys = 5;
    }
    /// All leases.
    LeaseLeasesResponse {
        ResponseHeader header = 1;
        repeated Lease leases = 2;
    }
}
