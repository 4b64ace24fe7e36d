//! The query of a URL, percent-decoded to bytes. Duplicate and unknown parameters are refused.

use std::borrow::Cow;

use bytes::Bytes;
use raftkv_protocol::{LeaseId, parse_duration};

use super::error::HttpError;
use super::number;
use super::parameter::Parameter;

/// The parameters of one request.
#[derive(Debug)]
pub(super) struct Query<'a> {
    values: Vec<(&'static str, Cow<'a, [u8]>)>,
}

impl<'a> Query<'a> {
    /// Parses the text after the `?`. `known` are the parameters of the call.
    pub(super) fn parse(text: Option<&'a str>, known: &[&'static Parameter]) -> Result<Query<'a>, HttpError> {
        let mut query = Query { values: Vec::new() };
        let parameters = text.unwrap_or_default().split('&');
        for parameter in parameters.filter(|part| !part.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let name = decode(name)?;
            let Some(parameter) = known.iter().find(|known| known.name.as_bytes() == &name[..]) else {
                return Err(unknown(&name, known));
            };
            if query.get(parameter).is_some() {
                return Err(HttpError::bad_request(format!(
                    "duplicate query parameter {}",
                    parameter.name
                )));
            }
            query.values.push((parameter.name, decode(value)?));
        }
        Ok(query)
    }

    /// The bytes of a parameter, if it is given.
    pub(super) fn get(&self, parameter: &Parameter) -> Option<&[u8]> {
        let found = self.values.iter().find(|(name, _)| *name == parameter.name);
        found.map(|(_, value)| &value[..])
    }

    /// Owned bytes of a parameter, if it is given.
    pub(super) fn bytes(&self, parameter: &Parameter) -> Option<Bytes> {
        self.get(parameter).map(Bytes::copy_from_slice)
    }

    /// The bytes of a required parameter.
    pub(super) fn required(&self, parameter: &Parameter) -> Result<Bytes, HttpError> {
        self.bytes(parameter).ok_or_else(|| {
            let name = parameter.name;
            let sign = name[..1].to_uppercase();
            HttpError::bad_request(format!(
                "the query parameter {name} is missing: add ?{name}={sign}"
            ))
        })
    }

    /// A whole number.
    pub(super) fn whole(&self, parameter: &Parameter) -> Result<Option<u64>, HttpError> {
        let Some(value) = self.get(parameter) else {
            return Ok(None);
        };
        let number = text(value).and_then(number::whole);
        match number.and_then(|number| number.try_into().ok()) {
            Some(number) => Ok(Some(number)),
            None => Err(refused(parameter, "is not a whole number")),
        }
    }

    /// Is the flag set? Its name without a value means `true`.
    pub(super) fn is_set(&self, parameter: &Parameter) -> Result<bool, HttpError> {
        match self.get(parameter) {
            None | Some(b"false") => Ok(false),
            Some(b"true" | b"") => Ok(true),
            Some(_) => Err(refused(parameter, "must be true or false")),
        }
    }

    /// A duration such as `30s`, in milliseconds.
    pub(super) fn duration_ms(&self, parameter: &Parameter) -> Result<Option<u64>, HttpError> {
        let Some(value) = self.get(parameter) else {
            return Ok(None);
        };
        match parse_duration(&String::from_utf8_lossy(value)) {
            Ok(duration) => Ok(Some(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))),
            Err(error) => Err(refused(parameter, &error.to_string())),
        }
    }

    /// The id of a lease.
    pub(super) fn lease(&self, parameter: &Parameter) -> Result<Option<LeaseId>, HttpError> {
        let Some(value) = self.get(parameter) else {
            return Ok(None);
        };
        match text(value).and_then(|text| text.parse().ok()) {
            Some(lease) => Ok(Some(lease)),
            None => Err(refused(
                parameter,
                "is not the id of a lease, which consists of hexadecimal digits",
            )),
        }
    }

    /// The first of these parameters that is given.
    pub(super) fn first_of(&self, parameters: &[&'static Parameter]) -> Option<&'static Parameter> {
        parameters
            .iter()
            .copied()
            .find(|parameter| self.get(parameter).is_some())
    }
}

/// The error for an invalid value.
pub(super) fn refused(parameter: &Parameter, problem: &str) -> HttpError {
    HttpError::bad_request(format!("{} {problem}", parameter.name))
}

fn unknown(name: &[u8], known: &[&'static Parameter]) -> HttpError {
    let name = String::from_utf8_lossy(name);
    if known.is_empty() {
        return HttpError::bad_request(format!("unknown query parameter {name:?}; this call has none"));
    }
    let known: Vec<&str> = known.iter().map(|parameter| parameter.name).collect();
    let known = known.join(", ");
    HttpError::bad_request(format!("unknown query parameter {name:?}; known: {known}"))
}

fn text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok()
}

/// Decodes a name or value of a query.
fn decode(text: &str) -> Result<Cow<'_, [u8]>, HttpError> {
    check_escapes(text, "query")?;
    let bytes = text.as_bytes();
    let spaced: Cow<'_, [u8]> = if bytes.contains(&b'+') {
        let space = |byte: &u8| if *byte == b'+' { b' ' } else { *byte };
        Cow::Owned(bytes.iter().map(space).collect())
    } else {
        Cow::Borrowed(bytes)
    };
    Ok(match spaced {
        Cow::Borrowed(bytes) => percent_encoding::percent_decode(bytes).into(),
        Cow::Owned(bytes) => Cow::Owned(percent_encoding::percent_decode(&bytes).collect()),
    })
}

/// Decodes a part of a path. Unlike in a query, `+` is a plus.
pub(super) fn decode_path(text: &str) -> Result<Cow<'_, [u8]>, HttpError> {
    check_escapes(text, "path")?;
    Ok(percent_encoding::percent_decode(text.as_bytes()).into())
}

fn check_escapes(text: &str, place: &str) -> Result<(), HttpError> {
    let is_escape =
        |rest: &[u8]| matches!(rest, [b'%', a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    let bytes = text.as_bytes();
    let broken = (0..bytes.len()).find(|&at| bytes[at] == b'%' && !is_escape(&bytes[at..]));
    let Some(at) = broken else {
        return Ok(());
    };
    let rest: String = text[at..].chars().take(3).collect();
    Err(HttpError::bad_request(format!(
        "invalid percent-escape {rest:?} in the {place} (byte {at}): '%' must be followed by two hex digits; \
         a literal % is %25"
    )))
}

#[cfg(test)]
mod tests {
    use super::super::parameter;
    use super::*;

    const KNOWN: &[&Parameter] = &[
        &parameter::KEY,
        &parameter::LIMIT,
        &parameter::REVERSE,
        &parameter::AGO,
        &parameter::LEASE,
    ];

    fn query(text: &str) -> Query<'_> {
        Query::parse(Some(text), KNOWN).expect(text)
    }

    fn key(text: &str) -> Bytes {
        query(text).required(&parameter::KEY).expect(text)
    }

    #[test]
    fn keys_are_decoded_to_bytes() {
        assert_eq!(key("key=a"), "a");
        assert_eq!(key("key=a%20b%2Bc%26d%3De"), "a b+c&d=e");
        assert_eq!(key("key=%00%ff%FE"), &b"\x00\xff\xfe"[..]);
        assert_eq!(key("key=a=b"), "a=b");
        assert_eq!(key("%6Bey=x"), "x");
        assert_eq!(key("key=%25"), "%");
        assert_eq!(decode_path("a+b%2fc").unwrap(), &b"a+b/c"[..]);
    }

    #[test]
    fn a_plus_is_a_space_as_libraries_write_it() {
        assert_eq!(key("key=a+b"), "a b");
        assert_eq!(key("key=a%2Bb"), "a+b");
        assert_eq!(key("key=+%00+"), &b" \x00 "[..]);
    }

    #[test]
    fn an_empty_key_is_left_to_the_one_place_that_checks_keys() {
        assert_eq!(key("key="), "");
        assert_eq!(key("key"), "");
    }

    #[test]
    fn refusals_name_the_parameter() {
        for (text, expected) in [
            ("key=a&key=b", "duplicate query parameter key"),
            (
                "key=a&prefix=b",
                "unknown query parameter \"prefix\"; known: key, limit, reverse",
            ),
            ("key=%4", "\"%4\""),
            ("key=%zz", "\"%zz\""),
            ("key=100%", "invalid percent-escape"),
        ] {
            let error = Query::parse(Some(text), KNOWN).expect_err(text);
            assert!(error.message().contains(expected), "{text}: {}", error.message());
        }
        let missing = query("").required(&parameter::KEY).expect_err("missing");
        assert!(missing.message().ends_with("key is missing: add ?key=K"));
        let none = Query::parse(Some("a=b"), &[]).expect_err("takes none");
        assert!(none.message().contains("this call has none"));
    }

    #[test]
    fn values_are_read_strictly() {
        for five in ["limit=5", "limit=5.0", "limit=50e-1"] {
            assert_eq!(query(five).whole(&parameter::LIMIT).ok(), Some(Some(5)), "{five}");
        }
        assert_eq!(query("").whole(&parameter::LIMIT).ok(), Some(None));
        for wrong in [
            "limit=",
            "limit=-1",
            "limit=x",
            "limit=%ff",
            "limit=18446744073709551616",
        ] {
            assert!(query(wrong).whole(&parameter::LIMIT).is_err(), "{wrong}");
        }
        let flag = |text| query(text).is_set(&parameter::REVERSE).ok();
        assert_eq!(
            ["", "reverse", "reverse=true", "reverse=false", "reverse=1"].map(flag),
            [Some(false), Some(true), Some(true), Some(false), None]
        );
        let lease = query("lease=ff").lease(&parameter::LEASE).unwrap();
        assert_eq!(lease, Some(LeaseId(255)));
        assert!(query("lease=x").lease(&parameter::LEASE).is_err());
    }
}
