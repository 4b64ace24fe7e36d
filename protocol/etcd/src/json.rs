//! The JSON form of messages, as etcd's gateway reads and writes it.
//!
//! Output has 64-bit numbers as strings, bytes in base64 and enums by name; fields with their default value
//! are left out. Input may also have plain numbers, names in camelCase, `null` and unknown fields.

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde_json::Value;

use crate::Layout;

/// Like etcd, it accepts any padding, and any spare bits in the last character.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Conversion of a `T` from and to JSON. `T` differs from `Self` for enums, which messages store as numbers.
pub trait Json<T = Self> {
    /// Appends the value as JSON text.
    fn write(value: &T, out: &mut String);

    /// Converts parsed JSON.
    ///
    /// # Errors
    /// The path to the wrong field, and the expected type.
    fn read(json: &Value) -> Result<T, String>;

    /// The structure of the value.
    #[must_use]
    fn layout() -> Layout {
        Layout::Scalar
    }
}

macro_rules! numbers {
    ($($number:ty: $quote:literal),*) => {$(
        impl Json for $number {
            fn write(value: &$number, out: &mut String) {
                out.extend([$quote, &value.to_string(), $quote]);
            }

            fn read(json: &Value) -> Result<$number, String> {
                let digits = json.as_str().map_or_else(|| json.to_string(), str::to_owned);
                let number = whole(&digits, json.is_f64()).and_then(|number| number.try_into().ok());
                number.ok_or_else(|| "expected a whole number".to_owned())
            }
        }
    )*};
}

/// Reads a whole number in any spelling: Lua and Python may write `5.0` or `1.0e+17`. `is_rounded`: the text
/// comes from a floating-point number, of which only 15 digits are certainly those that the client has sent.
fn whole(text: &str, is_rounded: bool) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    integer.parse::<i128>().ok()?;
    let digits = [integer, fraction].concat();
    let exponent = exponent
        .parse::<i32>()
        .ok()?
        .checked_sub(fraction.len().try_into().ok()?)?;
    let (number, scale) = (
        digits.parse::<i128>().ok()?,
        10_i128.checked_pow(exponent.unsigned_abs())?,
    );
    let number = match exponent {
        0.. => number.checked_mul(scale)?,
        _ => (number % scale == 0).then_some(number / scale)?,
    };
    let is_certain = number.unsigned_abs() < 1 << 53 || digits.trim_matches(['-', '0']).len() <= 15;
    (is_certain || !is_rounded).then_some(number)
}

numbers!(i64: "\"", u64: "\"", i32: "", u32: "");

impl Json for bool {
    fn write(value: &bool, out: &mut String) {
        out.push_str(if *value { "true" } else { "false" });
    }

    fn read(json: &Value) -> Result<bool, String> {
        Ok(json.as_bool().ok_or("expected true or false")?)
    }
}

impl Json for String {
    fn write(value: &String, out: &mut String) {
        out.push_str(&Value::from(value.as_str()).to_string());
    }

    fn read(json: &Value) -> Result<String, String> {
        Ok(json.as_str().ok_or("expected a string")?.to_owned())
    }
}

impl Json for Bytes {
    fn write(value: &Bytes, out: &mut String) {
        out.push('"');
        BASE64.encode_string(value, out);
        out.push('"');
    }

    fn read(json: &Value) -> Result<Bytes, String> {
        // The program `base64` wraps its output.
        let text = String::read(json)?.replace(['\r', '\n'], "");
        let bytes = BASE64.decode(&text).or_else(|_| BASE64_URL.decode(&text));
        Ok(bytes.map_err(|_| "expected bytes in base64")?.into())
    }
}

impl<T: Json> Json for Option<T> {
    fn write(value: &Option<T>, out: &mut String) {
        match value {
            Some(value) => T::write(value, out),
            None => out.push_str("null"),
        }
    }

    fn read(json: &Value) -> Result<Option<T>, String> {
        T::read(json).map(Some)
    }

    fn layout() -> Layout {
        T::layout()
    }
}

impl<T, Element: Json<T>> Json<Vec<T>> for Vec<Element> {
    fn write(values: &Vec<T>, out: &mut String) {
        out.push('[');
        for value in values {
            separate(out);
            Element::write(value, out);
        }
        out.push(']');
    }

    fn read(json: &Value) -> Result<Vec<T>, String> {
        json.as_array()
            .ok_or("expected a list")?
            .iter()
            .map(Element::read)
            .collect()
    }

    fn layout() -> Layout {
        Layout::List(Element::layout)
    }
}

fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

/// Appends a field to an open object, unless it has its default value.
pub(crate) fn write_field<T: Default + PartialEq, J: Json<T>>(name: &str, value: &T, out: &mut String) {
    if *value != T::default() {
        separate(out);
        out.extend(["\"", name, "\":"]);
        J::write(value, out);
    }
}

/// Returns whether `found` is a spelling of the name of a field.
pub(crate) fn is_spelling(found: &str, name: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| *byte != b'_')
            .map(|byte| byte.to_ascii_lowercase())
    }
    letters(found).eq(letters(name))
}

/// Reads a field of an object, in any spelling of its name.
pub(crate) fn read_field<T: Default, J: Json<T>>(object: &Value, name: &str) -> Result<T, String> {
    let mut fields = object.as_object().into_iter().flatten();
    match fields.find(|(found, _)| is_spelling(found, name)) {
        None | Some((_, Value::Null)) => Ok(T::default()),
        Some((found, json)) => J::read(json).map_err(|error| format!("{found}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::messages::{LeaseTimeToLiveResponse, TxnRequest};

    fn normalized<M: Json>(json: &Value) -> Result<String, String> {
        let mut out = String::new();
        M::write(&M::read(json)?, &mut out);
        Ok(out)
    }

    #[test]
    fn all_spellings_are_read_and_one_is_written() {
        let txn = json!({
            "compare": [{"target": 1, "result": "LESS", "key": "-_8", "createRevision": 5.0}],
            "success": [{"requestPut": {"key": "aw==", "lease": "0", "new": 1}}, {"request_txn": {}}],
            "failure": null,
        });
        let expected = concat!(
            r#"{"compare":[{"result":"LESS","target":"CREATE","key":"+/8=","create_revision":"5"}],"#,
            r#""success":[{"request_put":{"key":"aw=="}},{"request_txn":{}}]}"#,
        );
        assert_eq!(normalized::<TxnRequest>(&txn).unwrap(), expected);
        let lease = json!({"ID": i64::MAX, "ttl": -1, "grantedTTL": "9"});
        assert_eq!(
            normalized::<LeaseTimeToLiveResponse>(&lease).unwrap(),
            r#"{"ID":"9223372036854775807","TTL":"-1","grantedTTL":"9"}"#
        );
    }

    #[test]
    fn an_error_names_the_field() {
        let txn = json!({"success": [{"request_put": {"key": "not base64"}}]});
        let error = normalized::<TxnRequest>(&txn).unwrap_err();
        assert_eq!(error, "success: request_put: key: expected bytes in base64");
    }
}
