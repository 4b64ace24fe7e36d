//! Checks of a JSON body before it is parsed. They recognize what editors, shells and HTTP clients often send
//! instead of plain JSON.

use std::borrow::Cow;

use raftkv_tls::text::follow_mark;

use super::error::HttpError;

/// The body in UTF-8, without a byte-order mark.
///
/// # Errors
/// If the body is empty, UTF-16 without a mark, or form data, which a parser would not name. `example` is a correct body for
/// the message.
pub(super) fn json_text<'b>(body: &'b [u8], example: &str) -> Result<Cow<'b, [u8]>, HttpError> {
    let cause = match follow_mark(body) {
        Err(_) => "the body is UTF-16 text; JSON is UTF-8 (in Windows PowerShell: -Encoding utf8)",
        Ok(text) if text.trim_ascii().is_empty() => "the body is empty",
        Ok(text) if is_form_data(text.trim_ascii()) => "the body is form data",
        Ok(text) => return Ok(text),
    };
    Err(HttpError::bad_request(format!(
        "{cause}: send JSON such as {example}"
    )))
}

/// Is it form data: `key=a&value=1`, or the parts that `curl -F` sends?
fn is_form_data(text: &[u8]) -> bool {
    let name = text.split(|byte| *byte == b'=').next().unwrap_or_default();
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.%+[]".contains(byte);
    let is_urlencoded = !name.is_empty() && name.len() < text.len() && name.iter().all(is_name);
    is_urlencoded || text.starts_with(b"--")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = r#"{"key":"k"}"#;

    #[test]
    fn a_byte_order_mark_is_followed() {
        for body in [
            &b"{}"[..],
            b"\xef\xbb\xbf{}",
            b"\xff\xfe{\0}\0",
            b"\xfe\xff\0{\0}",
        ] {
            assert_eq!(json_text(body, EXAMPLE).ok().as_deref(), Some(&b"{}"[..]));
        }
    }

    #[test]
    fn what_is_no_json_is_named() {
        for (body, expected) in [
            (&b""[..], "the body is empty"),
            (b"\xef\xbb\xbf \r\n", "the body is empty"),
            (b"{\0}\0", "UTF-16"),
            (b"\0{\0}", "UTF-16"),
            (b"key=a&value=1", "form data"),
            (b"key=a", "form data"),
            (
                b"--------------------------d74496d66958873e\r\nContent-Disposition: form-data; name=\"key\"",
                "form data",
            ),
        ] {
            let error = json_text(body, EXAMPLE).expect_err("is no JSON");
            assert!(error.message().contains(expected), "{}", error.message());
            assert!(error.message().ends_with(EXAMPLE), "{}", error.message());
        }
    }

    #[test]
    fn the_parser_judges_the_rest() {
        for body in [&b"{\"a=b\":1}"[..], b"[]", b"-5", b"\"a=b\"", b"{a:1}", b"tru"] {
            assert_eq!(json_text(body, EXAMPLE).ok().as_deref(), Some(body));
        }
    }
}
