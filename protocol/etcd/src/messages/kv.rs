//! Messages of the service `KV`.

use super::ResponseHeader;

enums! {
    /// Direction of a sort.
    SortOrder { None "NONE", Ascend "ASCEND", Descend "DESCEND" }
    /// Attribute by which records are sorted.
    SortTarget { Key "KEY", Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE" }
    /// Relation between the attribute of a key and the operand.
    CompareResult { Equal "EQUAL", Greater "GREATER", Less "LESS", NotEqual "NOT_EQUAL" }
    /// Attribute that a comparison tests.
    CompareTarget { Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE", Lease "LEASE" }
}

messages! {
    /// A key with its record.
    KeyValue {
        bytes key = 1;
        int64 create_revision = 2;
        int64 mod_revision = 3;
        int64 version = 4;
        bytes value = 5;
        int64 lease = 6;
    }
    /// Reads keys. An empty `range_end` means one key, a single zero byte all keys from `key` on.
    RangeRequest {
        bytes key = 1;
        bytes range_end = 2;
        int64 limit = 3;
        int64 revision = 4;
        enum SortOrder sort_order = 5;
        enum SortTarget sort_target = 6;
        bool serializable = 7;
        bool keys_only = 8;
        bool count_only = 9;
        int64 min_mod_revision = 10;
        int64 max_mod_revision = 11;
        int64 min_create_revision = 12;
        int64 max_create_revision = 13;
    }
    /// Records of a range. `count` ignores the limit and the filters.
    RangeResponse {
        ResponseHeader header = 1;
        repeated KeyValue kvs = 2;
        bool more = 3;
        int64 count = 4;
    }
    /// Part of a range. Only the last part has header, `more` and `count`.
    RangeStreamResponse {
        RangeResponse range_response = 1;
    }
    /// Sets a key.
    PutRequest {
        bytes key = 1;
        bytes value = 2;
        int64 lease = 3;
        bool prev_kv = 4;
        bool ignore_value = 5;
        bool ignore_lease = 6;
    }
    /// Revision of a put, and the replaced record if it was requested.
    PutResponse {
        ResponseHeader header = 1;
        KeyValue prev_kv = 2;
    }
    /// Deletes keys, named as in [`RangeRequest`].
    DeleteRangeRequest {
        bytes key = 1;
        bytes range_end = 2;
        bool prev_kv = 3;
    }
    /// Number of deleted keys, and their records if they were requested.
    DeleteRangeResponse {
        ResponseHeader header = 1;
        int64 deleted = 2;
        repeated KeyValue prev_kvs = 3;
    }
    /// Condition of a transaction. `target` selects the operand.
    Compare {
        enum CompareResult result = 1;
        enum CompareTarget target = 2;
        bytes key = 3;
        int64 version = 4;
        int64 create_revision = 5;
        int64 mod_revision = 6;
        bytes value = 7;
        int64 lease = 8;
        bytes range_end = 64;
    }
    /// Operation of a transaction; one field is set.
    RequestOp: OneOf {
        RangeRequest request_range = 1;
        PutRequest request_put = 2;
        DeleteRangeRequest request_delete_range = 3;
        TxnRequest request_txn = 4;
    }
    /// Result of an operation; one field is set.
    ResponseOp {
        RangeResponse response_range = 1;
        PutResponse response_put = 2;
        DeleteRangeResponse response_delete_range = 3;
        TxnResponse response_txn = 4;
    }
    /// Runs `success` if all conditions hold, otherwise `failure`.
    TxnRequest {
        repeated Compare compare = 1;
        repeated RequestOp success = 2;
        repeated RequestOp failure = 3;
    }
    /// The branch that ran, and its results.
    TxnResponse {
        ResponseHeader header = 1;
        bool succeeded = 2;
        repeated ResponseOp responses = 3;
    }
    /// Trims the history before a revision.
    CompactionRequest {
        int64 revision = 1;
    }
}
