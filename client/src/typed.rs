//! Values as types of the program.

use std::any::type_name;
use std::fmt::Display;
use std::str::FromStr;

use raftkv_protocol::Record;
use thiserror::Error;

use crate::mirror::OutOfRange;

/// A value that is not of the expected type, or that a mirror cannot know.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub struct ValueError(String);

impl From<OutOfRange> for ValueError {
    fn from(error: OutOfRange) -> ValueError {
        ValueError(error.to_string())
    }
}

/// Conversions of the value of a [`Record`], in addition to [`Record::text`].
pub trait TypedValue {
    /// Parses the text of the value, for example as a number or a socket address.
    ///
    /// # Errors
    /// If the value is not UTF-8, or `T` rejects it.
    fn parse<T: FromStr<Err: Display>>(&self) -> Result<T, ValueError>;

    /// Decodes the value as JSON. Needs the cargo feature `json`.
    ///
    /// # Errors
    /// If the value is not JSON of this type.
    #[cfg(feature = "json")]
    fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, ValueError>;
}

impl TypedValue for Record {
    fn parse<T: FromStr<Err: Display>>(&self) -> Result<T, ValueError> {
        let text = self.text().map_err(|error| invalid::<T>(self, &error))?;
        text.parse().map_err(|error| invalid::<T>(self, &error))
    }

    #[cfg(feature = "json")]
    fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, ValueError> {
        serde_json::from_slice(&self.value).map_err(|error| invalid::<T>(self, &error))
    }
}

/// Encodes a value as JSON, as in `client.set(key, to_json(&value)?)`. Needs the cargo feature `json`.
///
/// # Errors
/// If JSON can not represent the value, such as a map with tuples as keys.
#[cfg(feature = "json")]
pub fn to_json(value: &(impl serde::Serialize + ?Sized)) -> Result<bytes::Bytes, serde_json::Error> {
    serde_json::to_vec(value).map(bytes::Bytes::from)
}

fn invalid<T>(record: &Record, reason: &dyn Display) -> ValueError {
    let (revision, expected) = (record.mod_revision, type_name::<T>());
    ValueError(format!(
        "the value of revision {revision} is not a valid {expected}: {reason}"
    ))
}
