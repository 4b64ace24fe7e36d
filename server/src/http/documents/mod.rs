//! The JSON documents of the API. Each is defined once, here. Its struct, its schema in `/openapi.json`, and
//! its parser (`request`) or serialiser (`answer`) are made from the definition.
//!
//! A field is defined as `name: Type = "description"`. The type decides its form in JSON ([`Kind`]): an
//! `Option` can be missing, a [`Nullable`] can be null. [`Octets`] that are not UTF-8 are written as base64,
//! in a second field with the suffix `_base64`.

pub(super) mod history;
mod kinds;
pub(super) mod limits;
mod status;
pub(super) mod top;
pub(super) mod users;

use raftkv_protocol::{
    Address, KeySpan, KeyValue, LeaseId, Limits, NodeName, Record as StoredRecord, Relation, Shape,
};
use serde::ser::{Serialize, SerializeMap, Serializer};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::json::{Node, Parse, Read};
use super::number::Seconds;
use super::txn_body::Nested;
pub(super) use kinds::{Kind, Nullable, Octets, Schemas, Text, Word, Words, plain, words};
use kinds::{answer, documents, json_name, request};
pub(super) use raftkv_cli::{MemberDocument as Member, StatusDocument as Status};

documents! {
    answer Error {
        error: String = "Description of the problem and its solution, as a sentence.",
        code: &'static str = "The error code, for programs. Its meaning never changes.",
        revision: Option<u64> =
            "If a condition did not hold: the current revision of the key, 0 if it does not exist.",
        leader: Option<Leader> = "The leader, if it is known.",
        ready: Option<bool> = "False: the node runs, but can not serve.",
    }
    answer Leader {
        id: NodeName = "The name of the node.",
        address: Address = "Its address for nodes and native clients.",
        http: Nullable<Address> = "The address of its HTTP API.",
    }

    /// The answer of `GET /get`.
    answer Found<'a> {
        key: Octets<'a> = "The key.",
        value: Octets<'a> = "The value.",
        revision: u64 = "The revision that last changed the key.",
        remaining_seconds: Option<Seconds> = "With with_ttl: the remaining time to live, if the key has one.",
    }
    /// The body of `POST /set`.
    request Set<'n> {
        key: Octets<'n> = "The key.",
        value: Octets<'n> = "The value.",
        ttl_seconds: Option<Seconds> = "Time to live: the key is deleted after it.",
        lease: Option<LeaseId> = "The lease to attach the key to.",
        keep_lifetime: Option<bool> = "Keep the time to live or lease that the key has. This, ttl_seconds and lease exclude each other.",
        if_revision: Option<u64> =
            "Condition: the key was last changed by this revision. 0: it does not exist.",
    }
    /// The answer to a write of one key.
    answer Written<'a> {
        key: Octets<'a> = "The key.",
        revision: u64 = "The store's revision after this operation.",
        previous: Option<Nullable<Record<'a>>> =
            "The previous record, if it was requested; null if there was none.",
    }
    answer Deleted<'a> {
        key: Octets<'a> = "The key.",
        deleted: bool = "Did the key exist?",
        revision: u64 = "The store's revision after this operation.",
        previous: Option<Nullable<Record<'a>>> =
            "The previous record, if it was requested; null if there was none.",
    }
    answer Record<'a> {
        key: Option<Octets<'a>> = "The key.",
        value: Option<Octets<'a>> = "The value, unless only keys were requested.",
        create_revision: u64 = "The revision that created the key.",
        mod_revision: u64 = "The revision that last changed the key.",
        version: u64 = "Number of writes since the key was created.",
        lease: Option<Text<LeaseId>> = "The lease that the key is attached to.",
        remaining_seconds: Option<Seconds> = "With with_ttl: the remaining time to live, if the key has one.",
    }
    /// A listing is written in pieces, see [`super::listing`].
    answer Listing<'a> {
        kvs: Vec<Record<'a>> = "The records, in order.",
        count: Option<u64> = "Number of keys in this answer.",
        cursor: Option<Nullable<String>> = "Cursor of the next page; null: this is the last page.",
        revision: Option<u64> = "The revision of the state that is listed.",
    }
    answer Usage<'a> {
        entries: Vec<UsageEntry<'a>> = "The largest keys and folders directly below the prefix, largest first.",
        entry_count: u64 = "Number of all keys and folders directly below the prefix.",
        keys: u64 = "Number of keys with the prefix.",
        bytes: u64 = "Sum of the lengths of these keys and their values.",
        revision: u64 = "The revision of the state that was counted.",
    }
    answer UsageEntry<'a> {
        key: Octets<'a> = "The key, or the prefix of the folder: up to the first slash after the given prefix.",
        folder: bool = "Is this a folder?",
        keys: u64 = "Number of its keys, also in subfolders.",
        bytes: u64 = "Sum of the lengths of these keys and their values.",
    }
    answer DeletedRange<'a> {
        deleted: u64 = "Number of deleted keys.",
        revision: u64 = "The store's revision after this operation.",
        previous: Option<Vec<Record<'a>>> = "The deleted records, if they were requested.",
    }

    request Txn<'n> {
        compare: Option<Vec<Compare<'n>>> =
            "Conditions, each with its keys and exactly one property. If all hold, then is executed, otherwise else.",
        then: Option<Vec<Operation<'n>>> = "Operations if all conditions hold. Each has exactly one field.",
        otherwise: Option<Vec<Operation<'n>>> = "Operations if a condition does not hold.",
    }
    /// A condition: keys, and one property to compare.
    request Compare<'n> {
        key: Option<Octets<'n>> = "The key.",
        prefix: Option<KeySpan> = "Instead of a key: all keys with this prefix.",
        from: Option<Octets<'n>> = "Instead of a key: the first key of a range.",
        to: Option<Octets<'n>> = "With or without from: the end of the range, itself excluded.",
        relation: Option<Word<Relation>> = "Relation of the key's property to the given one. Default: =.",
        exists: Option<bool> = "Does the key exist?",
        value: Option<Octets<'n>> = "Compare the value.",
        version: Option<u64> = "Compare the version; 0: the key does not exist.",
        create_revision: Option<u64> = "Compare the revision that created the key.",
        mod_revision: Option<u64> = "Compare the revision that last changed the key.",
        lease: Option<Nullable<LeaseId>> = "Compare the lease; null: no lease.",
    }
    /// Exactly one of these fields is given. The boxes keep long lists of operations small.
    request Operation<'n> {
        put: Option<Box<OperationPut<'n>>> = "Sets a key.",
        increment: Option<Box<Increment<'n>>> = "Adds to a whole number in decimal digits.",
        delete: Option<Box<OperationDelete<'n>>> = "Deletes a key, or all of a range.",
        get: Option<Box<OperationGet<'n>>> =
            "Reads keys, including changes by earlier operations of this transaction.",
        txn: Option<Nested> = "A nested transaction.",
    }
    request OperationPut<'n> {
        key: Octets<'n> = "The key.",
        value: Octets<'n> = "The value.",
        ttl_seconds: Option<Seconds> = "Time to live: the key is deleted after it.",
        lease: Option<LeaseId> = "The lease to attach the key to.",
        keep_lifetime: Option<bool> = "Keep the time to live or lease that the key has. This, ttl_seconds and lease exclude each other.",
        previous: Option<bool> = "Return the previous record.",
    }
    request OperationDelete<'n> {
        key: Option<Octets<'n>> = "The key.",
        prefix: Option<KeySpan> = "Instead of a key: all keys with this prefix.",
        from: Option<Octets<'n>> = "Instead of a key: the first key of a range.",
        to: Option<Octets<'n>> = "With or without from: the end of the range, itself excluded.",
        all: Option<bool> = "Confirms an empty prefix or from, which is otherwise refused.",
        previous: Option<bool> = "Return the previous records.",
    }
    request OperationGet<'n> {
        key: Option<Octets<'n>> = "The key.",
        prefix: Option<KeySpan> = "Instead of a key: all keys with this prefix.",
        from: Option<Octets<'n>> = "Instead of a key: the first key of a range.",
        to: Option<Octets<'n>> = "With or without from: the end of the range, itself excluded.",
        limit: Option<u64> = "Maximum number of records.",
        keys_only: Option<bool> = "Without the values.",
        count_only: Option<bool> = "Only the number of keys.",
    }
    request Increment<'n> {
        key: Octets<'n> = "The key.",
        by: Option<i64> = "Amount to add; may be negative. Default: 1.",
    }
    answer Incremented<'a> {
        key: Octets<'a> = "The key.",
        value: i64 = "The new value.",
        value_string: Option<Text<i64>> =
            "The same digits, where a 64-bit floating-point number could not hold them (beyond 2^53 - 1).",
        revision: u64 = "The store's revision after this operation.",
    }
    answer TxnResult<'a> {
        succeeded: bool = "Did all conditions hold?",
        revision: u64 = "The store's revision after this operation.",
        results: Vec<OperationResult<'a>> = "The result of each executed operation.",
    }
    /// The result has the name of its operation.
    #[derive(Default)]
    answer OperationResult<'a> {
        put: Option<PutResult<'a>> = "Result of a put.",
        increment: Option<IncrementResult> = "Result of an increment.",
        delete: Option<DeleteResult<'a>> = "Result of a delete.",
        get: Option<GetResult<'a>> = "Result of a get.",
        txn: Option<NestedResult<'a>> = "Result of a nested transaction.",
    }
    answer PutResult<'a> {
        previous: Option<Record<'a>> = "The previous record, if it was requested and there was one.",
    }
    answer IncrementResult {
        value: i64 = "The new value.",
        value_string: Option<Text<i64>> =
            "The same digits, where a 64-bit floating-point number could not hold them (beyond 2^53 - 1).",
    }
    answer DeleteResult<'a> {
        deleted: u64 = "Number of deleted keys.",
        previous: Option<Vec<Record<'a>>> = "The deleted records, if they were requested.",
    }
    answer GetResult<'a> {
        kvs: Vec<Record<'a>> = "The records, in order.",
        count: u64 = "Number of keys in the range, regardless of limit.",
    }
    answer NestedResult<'a> {
        succeeded: bool = "Did all conditions hold?",
        results: Vec<OperationResult<'a>> = "The result of each executed operation.",
    }

    request Grant {
        ttl_seconds: Seconds = "Time to live: how long the lease lasts without renewal.",
        id: Option<LeaseId> = "The id, as hexadecimal digits. Default: chosen by the server.",
    }
    answer LeaseTtl {
        id: Text<LeaseId> = "Sixteen hexadecimal digits.",
        ttl_seconds: Seconds = "Time to live: how long the lease lasts without renewal.",
    }
    answer Lease<'a> {
        id: Text<LeaseId> = "Sixteen hexadecimal digits.",
        ttl_seconds: Seconds = "Time to live: how long the lease lasts without renewal.",
        remaining_seconds: Seconds = "Time until the lease expires, unless it is renewed.",
        key_count: u64 = "Number of keys attached to the lease.",
        keys: Option<Vec<Key<'a>>> = "The attached keys of a single lease; in a list with with_keys, the first 3.",
    }
    answer Key<'a> {
        key: Octets<'a> = "The key.",
    }
    answer Leases<'a> {
        leases: Vec<Lease<'a>> = "The leases, in ascending order of their ids.",
        cursor: Nullable<String> = "Cursor of the next page; null: this is the last page.",
    }
    answer Revoked {
        id: Text<LeaseId> = "Sixteen hexadecimal digits.",
        deleted: u64 = "Number of deleted keys.",
        revision: u64 = "The store's revision after this operation.",
    }

    answer Members {
        members: Vec<Member> = "All members.",
    }
    request AddMember<'n> {
        name: &'n str = "The name of the node that asks to join.",
        address: Option<&'n str> = "Its address, if it differs from the one that the node reports.",
        learner: Option<bool> = "Add it as a learner that is not promoted to voter automatically.",
    }
    request TransferLeader<'n> {
        to: Option<&'n str> = "Name of the new leader. Default: the most up-to-date voter.",
    }

    answer Scrub<'a> {
        pass: Nullable<ScrubPass<'a>> = "The current check, or the last one that this process has seen.",
        differing: Vec<Differing<'a>> = "Members whose data differs from that of this node.",
        quarantine: Nullable<&'a str> =
            "Reason why this node has stopped serving: its data differs from the majority's.",
        files: Nullable<CheckedFiles<'a>> =
            "Last verification of the checksums of this node's log and history, which begins each check.",
    }
    answer CheckedFiles<'a> {
        checked_ms_ago: u64 = "Time since it ended.",
        bytes: u64 = "Size of the entries and events read, in bytes.",
        damage: &'a [String] = "Damage found.",
    }
    answer ScrubPass<'a> {
        first_index: u64 = "Log index of the first chunk.",
        last_index: u64 = "Log index of the latest chunk.",
        began_ms_ago: u64 = "Time since it began.",
        ended_ms_ago: Option<u64> = "Time since the latest chunk. Missing while the check runs.",
        pieces: u64 = "Number of chunks that this node has hashed.",
        left_out: u64 = "Number of chunks that it could not hash; the next check covers them.",
        keys: u64 = "Number of keys that it has hashed.",
        bytes: u64 = "Size of the keys and values that it has hashed, in bytes.",
        agreed: Vec<Agreed<'a>> =
            "At the leader: the members with the same hashes. At another node: the leader.",
    }
    answer Agreed<'a> {
        id: &'a NodeName = "The name of the member.",
        pieces: u64 = "Number of chunks with the same hash.",
    }
    answer Differing<'a> {
        id: &'a NodeName = "The name of the member.",
        since_index: u64 = "Log index at which the difference was first seen.",
        keys: Nullable<&'a str> =
            "The range of keys that differs; null: the effects of log entries differ.",
    }

    answer Cluster<'a> {
        time_ms: u64 = "Time at which the members were asked, in milliseconds since 1970.",
        members: Vec<ClusterMember<'a>> = "The members as this node knows them.",
    }
    answer ClusterMember<'a> {
        id: &'a NodeName = "The name of the node.",
        address: &'a Address = "Its address for nodes and native clients.",
        http: Nullable<&'a Address> = "The address of its HTTP API.",
        voter: bool = "Whether it votes (voter) or only receives the log (learner).",
        status: Option<Status> = "Its status, if it has answered.",
        warning: Option<&'a str> = "A problem that it reports although it is ready.",
        metrics: Option<&'a str> = "Its metrics in the Prometheus text format, if its HTTP port has answered.",
        error: Option<&'a str> = "Reason why status or metrics are missing.",
    }
    answer Ready<'a> {
        ready: bool = "The node knows a leader and has caught up.",
        warning: Option<&'a str> = "A problem that it reports although it is ready, such as an overload.",
    }
    /// The answer of `GET /v1/whoami`.
    answer Identity<'a> {
        name: Nullable<String> = "The name of the client; null if it is anonymous.",
        method: &'static str = "The proof of the name: password, token, certificate or none.",
        access_control: bool = "The node has access rules.",
        tokens: bool = "The access rules contain tokens, or users that can have them.",
        users: bool = "Authentication is enabled, so the users of the cluster decide.",
        roles: Vec<String> = "The roles of the user.",
        admin: bool = "The client may do everything.",
        read: Vec<String> = "The prefixes that the client may read, if they are UTF-8. An empty one is all keys.",
        write: Vec<String> = "The prefixes that the client may write, in the same form.",
        read_ranges: Vec<KeyRange<'a>> = "All ranges that the client may read, also those that are no prefix.",
        write_ranges: Vec<KeyRange<'a>> = "All ranges that the client may write.",
        expires: Nullable<String> = "The expiry of the token, in UTC.",
    }
    answer KeyRange<'a> {
        from: Octets<'a> = "The first key of the range.",
        to: Option<Octets<'a>> = "The end of the range, itself excluded. Missing if the range has no end.",
    }
    answer Healthy {
        healthy: bool = "The process and its threads run.",
    }
    /// The answer of `GET /openapi.json`, which utoipa writes.
    answer Description {
        openapi: String = "The version of OpenAPI.",
    }

    /// A change of a key, as a watch sends it. A deleted key has neither value nor version.
    answer Event<'a> {
        key: Octets<'a> = "The key.",
        value: Option<Octets<'a>> = "The value.",
        create_revision: Option<u64> = "The revision that created the key.",
        mod_revision: u64 = "The revision of this change.",
        version: Option<u64> = "Number of writes since the key was created.",
        lease: Option<Text<LeaseId>> = "The lease that the key is attached to.",
        previous: Option<Record<'a>> = "The previous record without its key, if it was requested.",
    }
}

impl<'a> Record<'a> {
    /// A record with its key.
    pub(super) fn of(kv: &'a KeyValue, shape: Shape) -> Record<'a> {
        Record {
            key: Some(Octets::of(&kv.key)),
            ..Record::without_key(&kv.record, shape)
        }
    }

    pub(super) fn without_key(record: &'a StoredRecord, shape: Shape) -> Record<'a> {
        Record {
            key: None,
            value: (shape == Shape::Records).then(|| Octets::of(&record.value)),
            create_revision: record.create_revision.0,
            mod_revision: record.mod_revision.0,
            version: record.version,
            lease: record.lease.map(Text),
            remaining_seconds: None,
        }
    }

    pub(super) fn list(kvs: &'a [KeyValue], shape: Shape) -> Vec<Record<'a>> {
        kvs.iter().map(|kv| Record::of(kv, shape)).collect()
    }
}

#[cfg(test)]
pub(super) mod tests;
