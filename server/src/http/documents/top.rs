//! The documents of `GET /v1/top`.

use raftkv_protocol::NodeName;
use serde::ser::{Serialize, SerializeMap, Serializer};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::kinds::{answer, documents, json_name};
use super::{Kind, Octets, Schemas};

documents! {
    answer Top<'a> {
        rows: Vec<TopRow<'a>> = "The heaviest consumers, the heaviest first.",
        total: Load = "The load of all consumers, also of those without a row.",
        nodes: u64 = "Number of the nodes that have counted.",
        missing: Vec<Uncounted<'a>> = "The members whose clients are missing.",
    }
    /// A row without user, address and prefix has the calls that lack the property.
    answer TopRow<'a> {
        user: Option<&'a str> = "The user.",
        address: Option<String> = "The address. With by=user: that of anonymous clients.",
        prefix: Option<Octets<'a>> = "The prefix. Empty: keys in no folder.",
        load: Load = "Its load.",
    }
    answer Load {
        calls: u64 = "Calls per second.",
        failed: u64 = "Calls per second that were refused or have failed.",
        keys: u64 = "Keys per second that were read, counted or changed.",
        bytes_in: u64 = "Bytes per second in requests.",
        bytes_out: u64 = "Bytes per second of keys and values in answers and watches.",
        time_us: u64 = "Microseconds per second for which calls were in progress, summed over the calls.",
        costly_us: u64 = "The part of time_us in calls on ranges of keys, and in failed logins.",
        watches: u64 = "Number of open watches.",
        held_bytes: u64 = "Memory of the messages that are in transit.",
    }
    answer Uncounted<'a> {
        id: &'a NodeName = "The name of the member.",
        error: &'a str = "The reason.",
    }
}
