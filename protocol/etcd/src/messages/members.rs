//! Messages that change the members.

use super::{Member, ResponseHeader};

messages! {
    /// Adds a member whose node does not run yet.
    MemberAddRequest {
        repeated string peer_urls = 1 as "peerURLs";
        bool is_learner = 2 as "isLearner";
    }
    /// The new member, and all members.
    MemberAddResponse {
        ResponseHeader header = 1;
        Member member = 2;
        repeated Member members = 3;
    }
    /// Promotes or removes a member. The response has the form of a `MemberListResponse`.
    MemberRequest {
        uint64 id = 1 as "ID";
    }
    /// Replaces the peer URLs of a member. The response has the form of a `MemberListResponse`.
    MemberUpdateRequest {
        uint64 id = 1 as "ID";
        repeated string peer_urls = 2 as "peerURLs";
    }
}
