use std::cell::RefCell;

use super::record::Record;
use super::*;
use crate::output::escape::escaped;

/// Returns the records of an input and all warnings, or the error with its line.
fn decode(text: &str) -> Result<(Vec<Record>, String), String> {
    let all = RefCell::new(Vec::new());
    let take = |object| {
        all.borrow_mut().push(object);
        true
    };
    objects::read(text.as_bytes(), &take).map_err(|error| format!("{error:?}"))?;
    let mut decoder = Decoder::new(None, &all.borrow(), None);
    let mut records = Vec::new();
    for object in all.take() {
        let line = object.line;
        records.extend(
            decoder
                .decode(object)
                .map_err(|reason| format!("{line}: {reason}"))?,
        );
    }
    Ok((
        records,
        decoder.notes().into_iter().chain(decoder.gap()).collect(),
    ))
}

/// Splits the lines of a table into input and expectation.
fn cases(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table
        .trim()
        .lines()
        .map(|line| line.split_once(" -> ").expect("an arrow"))
}

#[test]
fn only_the_encoding_of_the_source_is_decoded() {
    let table = r#"
{"key":"k","value":"a\nb"} -> k=a\nb
{"key_base64":"/w==","value_base64":"AA==","version":3} -> \xff=\x00
[{"key":"aw==","value":"ZGIx"}] -> aw===ZGIx
{"key":"YWJj","value":"ZGIx","create_revision":2,"mod_revision":2,"version":1} -> abc=db1
{"key":"YWJj","value":"ZGIx","mod_revision":2} {"key":"name","value":"true","mod_revision":2} -> YWJj=ZGIx name=true
{"kvs":[{"key":"YWJj","mod_revision":2,"value":"ZGIx","version":1}],"revision":2} -> YWJj=ZGIx
[{"key":"k","flags":0,"value":"////"}] -> k=\xff\xff\xff
[{"key":"k","flags":"0","value":"ZGIx"}] -> k=db1
{"key":"d/","flags":0,"value":""} {"key":"k","flags":0,"value":"ZGIx"} -> d/= k=db1
{"key":"k","flags":0,"value":"8080"} -> k=8080
{"key":"k","flags":0,"value":"ZGIx"} {"key":"l","flags":0,"value":"db1"} -> k=ZGIx l=db1
{"header":{},"kvs":[{"key":"////","value":"ZGIx"}]} {"header":{}} -> \xff\xff\xff=db1
{"key":"YQ==","mod_revision":2} {"key":"Yg==","mod_revision":3,"version":1,"value":"MQ=="} -> a= b=1
{"key":"name","mod_revision":2,"version":1,"value":"true"} -> name=true"#;
    for (text, expected) in cases(table) {
        let (records, _) = decode(text).expect(text);
        let show = |record: &Record| format!("{}={}", escaped(&record.key), escaped(&record.value));
        assert_eq!(
            records.iter().map(show).collect::<Vec<_>>().join(" "),
            expected,
            "{text}"
        );
    }
}

/// Returns the JSON objects with these fields in each order.
fn orders(fields: &[&str]) -> Vec<String> {
    if let [field] = fields {
        return vec![format!("{{{field}}}")];
    }
    let starting_with = |at: usize| {
        let others = [&fields[..at], &fields[at + 1..]].concat();
        orders(&others)
            .into_iter()
            .map(move |rest| format!("{{{},{}", fields[at], &rest[1..]))
    };
    (0..fields.len()).flat_map(starting_with).collect()
}

#[test]
fn the_order_of_fields_has_no_effect() {
    let expect = |text: &str, key: &[u8], value: &[u8]| {
        let (records, _) = decode(text).expect(text);
        assert_eq!(
            (&records[0].key[..], &records[0].value[..]),
            (key, value),
            "{text}"
        );
    };
    let fields = |key| [key, r#""value":"ZGIx""#, r#""mod_revision":2"#, r#""version":1"#];
    for record in orders(&fields(r#""key":"YS9i""#)) {
        expect(&record, b"a/b", b"db1");
        expect(&format!("[{record}]"), b"a/b", b"db1");
    }
    for record in orders(&fields(r#""key":"////""#)) {
        let kvs = format!(r#""kvs":[{record}]"#);
        for listing in orders(&[&kvs, r#""header":{"revision":2}"#, r#""count":1"#]) {
            expect(&listing, b"\xff\xff\xff", b"db1");
        }
        for listing in orders(&[&kvs, r#""revision":2"#]) {
            expect(&listing, b"////", b"ZGIx");
        }
    }
    for record in orders(&[r#""key":"k""#, r#""flags":0"#, r#""value":"ZGIx""#]) {
        expect(&record, b"k", b"db1");
        expect(&format!("[{record}]"), b"k", b"db1");
    }
}

#[test]
fn lifetimes_are_read_in_each_spelling() {
    for (field, ttl_ms, lease) in [
        (r#""ttl_seconds":1.5"#, Some(1500), None),
        (r#""ttl_seconds":"3600""#, Some(3_600_000), None),
        (r#""ttl":5"#, Some(5000), None),
        (r#""ttl":"1m""#, Some(60_000), None),
        (r#""ttl":0,"lease":0,"ttl_seconds":null"#, None, None),
        (r#""remaining_seconds":0"#, Some(0), None),
        (
            r#""remaining_seconds":2,"lease":"00000000000000ff""#,
            Some(2000),
            Some(255),
        ),
        (r#""lease":1e+18"#, None, Some(10_u64.pow(18))),
        (r#""lease":"1000000000000000000""#, None, Some(10_u64.pow(18))),
    ] {
        let (records, _) = decode(&format!(r#"{{"key":"k","value":"v",{field}}}"#)).expect(field);
        assert_eq!(records[0].ttl.map(|ttl| ttl.as_millis()), ttl_ms, "{field}");
        assert_eq!(records[0].lease.map(|id| id.0), lease, "{field}");
    }
}

#[test]
fn unused_missing_and_doubtful_data_is_reported() {
    let table = r#"
{"key":"k","value":"v","ttl":-1,"expires":5} -> not used: "expires", "ttl"
[{"key":"k","flags":42,"value":""}] -> not used: "flags"
{"key":"k","value":"ZGIx"} -> --format consul
{"key":"k","flags":0,"value":"8080"} -> --format consul
{"end":{"keys":2.0}} {"end":{"keys":"0"}} -> 2 records of the export are missing
{"header":{},"kvs":[],"more":true} -> without a limit
{"kvs":[],"cursor":"x"} -> without a limit
{"header":{},"kvs":[{"key":"YQ=="}]} -> 1 records have no value"#;
    for (text, expected) in cases(table) {
        let (_, warnings) = decode(text).expect(text);
        assert!(warnings.contains(expected), "{text}: {warnings}");
    }
    let export = r#"{"key":"k","value":"ZGIx"} {"end":{"keys":1}}"#;
    assert_eq!(decode(export).expect("an export").1, "");
}

#[test]
fn errors_name_place_and_cause() {
    let table = r#"
not JSON -> expected ident at column 2
[1] -> expected an object
[{"key":"k","value":"v"} -> EOF
{"value":"v"} -> neither key
{"key":"k"} -> neither value
{"kvs":[{"key":"name","mod_revision":2,"version":1}]} -> in record 1, it has neither value
{"key":"","value":"v"} -> empty
{"key":1,"value":"v"} -> not a string
{"key":"k","key_base64":"aw==","value":"v"} -> both
{"key":"k","value_base64":"?"} -> base64
{"key":"k","value":"v","ttl_seconds":0} -> ttl_seconds
{"key":"k","value":"v","ttl_seconds":"soon"} -> ttl_seconds
[{"key":"k","flags":0,"value":"db1"}] -> --format raftkv
[{"key":"k","flags":0,"value":""}] {"key":"l","value":"true"} -> mixes
{"kvs":[],"error":"no leader","code":"no_leader"} -> no leader"#;
    let others = [
        ("\u{1}\0\0\0", "raftkv restore"),
        ("[\n\n{\n}]", "3: in record 1"),
    ];
    for (text, expected) in cases(table).chain(others) {
        let reason = decode(text).expect_err(text);
        assert!(reason.contains(expected), "{text}: {reason}");
    }
}
