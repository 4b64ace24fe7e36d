//! The documents of rate limits and size limits.

use raftkv_protocol::{Limits, Network};
use serde::ser::{Serialize, SerializeMap, Serializer};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::super::json::{Node, Parse, Read};
use super::super::number::Seconds;
use super::kinds::{answer, documents, json_name, request};
use super::{Kind, Octets, Schemas, Text};

documents! {
    request SetLimit<'n> {
        user: Option<&'n str> = "Limit the calls of the clients with this name.",
        address: Option<&'n str> = "Limit the calls from this IP address, or from a network such as 10.1.0.0/16.",
        prefix: Option<Octets<'n>> = "Limit the calls that can read or write keys with this prefix.",
        rate: Option<u64> = "Calls per second at each node; 0 refuses all.",
        bytes: Option<u64> = "Bytes of requests and answers per second at each node.",
        for_seconds: Option<Seconds> = "Time after which the limit ends.",
    }
    answer LimitList<'a> {
        limits: Vec<Limit<'a>> = "All rate limits.",
    }
    answer Limit<'a> {
        user: Option<&'a str> = "The name of the limited clients.",
        address: Option<Text<Network>> = "The limited address or network.",
        prefix: Option<Octets<'a>> = "The prefix of the limited keys.",
        rate: Option<u64> = "Calls per second at each node.",
        bytes: Option<u64> = "Bytes of requests and answers per second at each node.",
        remaining_seconds: Option<Seconds> = "Time until the limit ends, if it has an end.",
    }
    request SetSizeLimit<'n> {
        prefix: Octets<'n> = "Limit the size of the keys with this prefix, and of their values.",
        max_bytes: u64 = "A write that would make the prefix larger than this is refused.",
    }
    answer SizeLimitList<'a> {
        size_limits: Vec<SizeLimit<'a>> = "All size limits.",
    }
    answer SizeLimit<'a> {
        prefix: Octets<'a> = "The limited prefix.",
        max_bytes: u64 = "The limit.",
        bytes: Option<u64> = "The present size. It is missing while a node that has just started counts it.",
    }
}
