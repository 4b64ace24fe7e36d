//! Ranges of keys on the command line.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use raftkv_client::KeySpan;

use crate::outcome::CommandError;
use crate::output;
use crate::output::escape::escaped;

/// Flags that select a range: `--prefix`, or `--from` and `--to`.
#[derive(Args, Debug)]
pub(crate) struct SpanArguments {
    /// All keys with this prefix; "" selects all keys
    #[arg(short, long, value_name = "PREFIX", conflicts_with_all = ["from", "to"])]
    pub(crate) prefix: Option<OsString>,
    /// First key of the range. Default: the first key of the store
    #[arg(long, value_name = "KEY")]
    pub(crate) from: Option<OsString>,
    /// End of the range; this key is not included. Default: no end
    #[arg(long, value_name = "KEY")]
    pub(crate) to: Option<OsString>,
}

impl SpanArguments {
    /// Returns the range that the flags select.
    pub(crate) fn span(&self) -> Result<KeySpan, CommandError> {
        let bytes = |typed: &OsString| output::argument_bytes(typed);
        if let Some(prefix) = &self.prefix {
            return Ok(KeySpan::prefix(&bytes(prefix)));
        }
        let span = KeySpan {
            from: self.from.as_ref().map_or_else(Bytes::new, bytes),
            to: self.to.as_ref().map(bytes),
        };
        match span.is_empty() {
            true => Err(CommandError::NothingBetween),
            false => Ok(span),
        }
    }
}

/// Describes a range that begins with the first key of the store.
pub(crate) fn keys_up_to(span: &KeySpan) -> String {
    match &span.to {
        Some(end) => format!("all keys before \"{}\"", escaped(end)),
        None => "all keys".to_owned(),
    }
}
