use std::io::Read;

use raftkv_protocol::MAX_VALUE_BYTES;
use raftkv_tls::encryption::SecretKeys;

use super::record::Record;
use super::*;
use crate::output::escape::escaped;

/// Returns the records of an input and the decoder at its end, or the error with its line.
fn read(pipe: impl Read + Send + 'static) -> Result<(Vec<Record>, Decoder), String> {
    let described = |error| match error {
        Unreadable::Invalid { line, reason } => format!("{line}: {reason}"),
        Unreadable::Io(error) => error.to_string(),
    };
    let mut input = Input::of_pipe(pipe, SecretKeys::default());
    let mut decoder = decoder_for(&mut input, None).map_err(described)?;
    let mut records = Vec::new();
    let take = |_, record| {
        records.push(record);
        true
    };
    read_records(&mut input, &mut decoder, take).map_err(described)?;
    Ok((records, decoder))
}

/// Returns the records of an input and the reasons to refuse it, or the error with its line.
fn decode(text: &str) -> Result<(Vec<Record>, String), String> {
    let (records, decoder) = read(io::Cursor::new(text.to_owned()))?;
    let doubts = [decoder.gap(), decoder.lost_lifetime(), decoder.ambiguity()];
    Ok((records, doubts.into_iter().flatten().collect()))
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
fn missing_and_doubtful_data_is_noticed() {
    let table = r#"
{"key":"k","value":"v","expires":5} -> "expires" at line 1 would be ignored
{"key":"k","value":"v","TTL":5} -> "TTL"
{"key":"k","value":"v","ttl":"soon"} -> "ttl"
{"key":"k","value":"v","lease":"mine"} -> "lease"
{"key":"k","value":"ZGIx"} -> --format consul
[{"key":"k","value":"ZGIx"}] -> --format consul
{"key":"k","flags":0,"value":"8080"} -> --format consul
{"start":{}} -> no end line
{"start":{}} {"key":"k","value":"v"} {"start":{}} {"end":{"keys":0}} -> no end line
{"key":"k","value":"v"} {"start":{}} {"end":{"keys":1}} -> had 1 key, but the input has only 0
{"end":{"keys":2.0}} {"end":{"keys":"0"}} -> had 2 keys
{"header":{},"kvs":[],"more":true} -> by a limit
{"kvs":[],"cursor":"x"} -> by a limit
{"header":{},"count":3} -> counts keys, but has none
{"header":{},"kvs":[{"key":"YQ=="}]} -> --keys-only"#;
    for (text, expected) in cases(table).chain([(" \n", "empty")]) {
        let (_, doubts) = decode(text).expect(text);
        assert!(doubts.contains(expected), "{text}: {doubts}");
    }
}

#[test]
fn ordinary_and_complete_inputs_raise_no_doubt() {
    let inputs = r#"{"key":"k","value":"v","ttl":-1,"comment":{"by":["me"]},"end":"May"}
{"key":"k","value":""}
{"key":"k","value":"ZGIx"} {"end":{"keys":1}}
{"start":{"revision":2,"later":["a/"]}} {"key":"k","value":"ZGIx"} {"end":{"keys":1,"later":1}}
{"start":{}} {"end":{"keys":0}} {"start":{}} {"key":"k","value":"v"} {"end":{"keys":1}}
[]
{"header":{"revision":2}}
{"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg==","value":"MQ=="}],"count":2}
{"kvs":[],"cursor":"x"} {"kvs":[],"cursor":null}"#;
    for text in inputs.lines() {
        assert_eq!(decode(text).expect(text).1, "", "{text}");
    }
}

#[test]
fn an_export_that_is_cut_at_any_byte_is_noticed() {
    let export = "{\"start\":{\"revision\":2}}\n{\"key\":\"k\",\"value\":\"v\"}\n{\"end\":{\"keys\":1}}";
    for length in 0..=export.len() {
        let is_accepted = decode(&export[..length]).is_ok_and(|(_, doubts)| doubts.is_empty());
        assert_eq!(is_accepted, length == export.len(), "{length}");
    }
}

#[test]
fn an_endless_record_is_refused_with_its_line() {
    let start = "{\"key\":\"k\",\"value\":\"v\"}\n{\"key\":\"k\",\n\"value\":\"";
    let reason = read(start.as_bytes().chain(io::repeat(b'x'))).err();
    assert!(
        reason
            .as_ref()
            .is_some_and(|reason| reason.starts_with("2: it is too large")),
        "{reason:?}"
    );
}

#[test]
fn an_escape_sequence_counts_as_one_byte_of_a_record() {
    let position = bounded::Position::default();
    let escapes = br#"\u0000\n\\u"#;
    let fill = io::repeat(b'x').take(bounded::MAX_RECORD_BYTES as u64 - 4);
    let measure =
        |input: &mut dyn Read| io::copy(&mut bounded::Measured::new(input, &position), &mut io::sink());
    assert!(measure(&mut escapes.chain(fill)).expect("it fits") > MAX_VALUE_BYTES as u64);
    assert!(measure(&mut &b"x"[..]).is_err());
}

#[test]
fn errors_name_place_and_cause() {
    let table = r#"
not JSON -> expected ident at column 2
[1] -> expected an object
[{"key":"k","value":"v"} -> ends inside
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
[{"key":"k","flags":0,"value":""}] {"key":"l","value":"true"} -> another format
{"header":"Welcome"} -> neither key
{"header":{},"deleted":2} -> neither key
{"header":{},"deleted":1,"prev_kvs":[{"key":"YQ==","value":"MQ=="}]} -> "prev_kvs" holds the records
{"items":[{"key":"k","value":"v"}]} -> "items" holds the records
{"key":"a","value":"1","key":"b","value":"2"} -> "key" occurs twice
{"kvs":[],"error":"no leader","code":"no_leader"} -> no leader"#;
    let others = [
        ("\u{1}\0\0\0", "raftkv restore"),
        ("[\n\n{\n}]", "3: in record 1"),
    ];
    for (text, expected) in cases(table).chain(others) {
        let reason = decode(text).expect_err(text);
        assert!(reason.contains(expected), "{text}: {reason}");
    }
    let of_gzip = read(&b"\x1f\x8b\x08\0"[..]).err();
    assert_eq!(
        of_gzip.as_deref(),
        Some("1: it is compressed; pipe it through `gzip -dc`")
    );
}
