//! Tests of the form of documents in JSON.

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::super::json::parse;
use super::*;
use crate::http::error::HttpError;

pub(in crate::http) fn kv(key: &'static [u8], value: &'static [u8]) -> KeyValue {
    KeyValue {
        key: Bytes::from_static(key),
        record: StoredRecord {
            value: Bytes::from_static(value),
            create_revision: Revision(2),
            mod_revision: Revision(5),
            version: 3,
            lease: None,
        },
    }
}

pub(in crate::http) fn json(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("plain data")
}

#[test]
fn text_is_written_as_text_and_other_bytes_as_base64() {
    assert_eq!(
        json(&Record::of(&kv(b"k", "v\u{e9}\"".as_bytes()), Shape::Records)),
        "{\"key\":\"k\",\"value\":\"v\u{e9}\\\"\",\"create_revision\":2,\"mod_revision\":5,\"version\":3}"
    );
    assert_eq!(
        json(&Record::of(&kv(b"\xfe", b"\xff\0"), Shape::Records)),
        r#"{"key_base64":"/g==","value_base64":"/wA=","create_revision":2,"mod_revision":5,"version":3}"#
    );
}

#[test]
fn fields_that_were_not_requested_are_left_out() {
    let mut kv = kv(b"k", b"");
    kv.record.lease = Some(LeaseId(255));
    assert_eq!(
        json(&Record::of(&kv, Shape::KeysOnly)),
        r#"{"key":"k","create_revision":2,"mod_revision":5,"version":3,"lease":"00000000000000ff"}"#
    );
    let written = |previous| Written {
        key: Octets::of(b"k"),
        revision: 2,
        previous,
    };
    assert_eq!(json(&written(None)), r#"{"key":"k","revision":2}"#);
    assert_eq!(
        json(&written(Some(Nullable(None)))),
        r#"{"key":"k","revision":2,"previous":null}"#
    );
}

/// Reads a body of `/set`. Returns the parts that were given, or the refusal.
fn set(body: &str) -> Result<String, HttpError> {
    let node = parse(body.as_bytes(), r#"{"key":"k","value":"v"}"#)?;
    Ok(format!("{:?}", Set::parse(&node, &Limits::default())?))
}

#[test]
fn each_form_of_a_field_has_the_same_meaning() {
    let with = |field: &str| set(&format!(r#"{{"key":"k","value":"v",{field}}}"#)).expect(field);
    let plain = set("\u{feff} {\"key\":\"k\",\"value\":\"v\"} ").expect("a byte-order mark is skipped");
    assert_eq!(
        with(r#""value_base64":null,"ttl_seconds":null,"lease":null,"if_revision":null"#),
        plain
    );
    assert!(with(r#""ttl_seconds":1.5"#).contains("Seconds(1500)"));
    assert!(with(r#""lease":"ff""#).contains("LeaseId(255)"));
    for three in ["3", "3.0", "0.3e1", "\"3\""] {
        assert!(
            with(&format!("\"if_revision\":{three}")).contains("if_revision: Some(3)"),
            "{three}"
        );
    }
    assert!(with(r#""if_revision":18446744073709551615"#).contains("Some(18446744073709551615)"));
    let node = parse(br#"{"key_base64":"/g==","value_base64":"/wA="}"#, "").expect("JSON");
    let set = Set::parse(&node, &Limits::default()).expect("a request");
    assert_eq!((&*set.key, &*set.value), (&b"\xfe"[..], &b"\xff\x00"[..]));
}

/// Bodies, and parts of their refusals.
const REFUSALS: &str = r#"
 -> the body is empty: send JSON such as {"key":"k","value":"v"}
key=k&value=v -> form data
{ -> EOF
[] -> the body: expected an object, found a list
{"key":"k","value":"v"} x -> trailing characters
{"value":"v"} -> the field key is missing
{"key":"k","value":null} -> the field value is missing
{"key":"k","value":"v","key":"k"} -> duplicate field "key"
{"key":"k","key_base64":"aw==","value":"v"} -> key and key_base64 exclude
{"key":"","value":"v"} -> key: the key is empty
{"key":5,"value":"v"} -> key: expected a string, found 5
{"key":"k","value":"v","tll":1} -> unknown field "tll"; known: key, value, ttl
{"key":"k","value":"v","lease_base64":""} -> unknown field "lease_base64"
{"key":"k","value_base64":"/w"} -> value_base64: is not base64
{"key":"k","value":"v","ttl_seconds":0} -> ttl_seconds: 0 is not
{"key":"k","value":"v","ttl_seconds":"1s"} -> ttl_seconds: expected a number of seconds
{"key":"k","value":"v","lease":5} -> lease: expected the id of a lease
{"key":"k","value":"v","lease":"zz"} -> lease: is not the id of a lease
{"key":"k","value":"v","if_revision":-1} -> if_revision: expected a whole number
{"key":"k","value":"v","if_revision":1.5} -> if_revision: expected a whole number
"#;

#[test]
fn each_refusal_names_the_field() {
    for line in REFUSALS.lines().skip(1) {
        let (body, expected) = line.split_once(" -> ").expect(line);
        let error = set(body).expect_err(body);
        assert!(error.message().contains(expected), "{body}: {}", error.message());
        assert_eq!(error.status().as_u16(), 400);
    }
}
