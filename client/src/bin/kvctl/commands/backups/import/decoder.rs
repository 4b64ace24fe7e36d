//! Turns the objects of an input into records, and notes the data that is missing or unused.

use std::collections::BTreeSet;

use super::objects::{Object, Within, number};
use super::record::Record;
use super::source::Source;
use crate::commands::backups::export::{END, START};

/// Maximum number of unused fields that are named.
const MAX_UNUSED_NAMES: usize = 20;

/// Decoder of one input.
pub(super) struct Decoder {
    source: Source,
    /// True if `--format` was not given.
    is_detected: bool,
    /// True if records that are read as text may be in base64.
    is_doubtful: bool,
    /// Number of records since the end of the last export or listing.
    records: u64,
    /// Number of records that exports count but do not contain.
    missing: u64,
    /// True if the last object shows that the input was not cut off.
    has_end: bool,
    /// True if the last listing has further pages.
    has_more: bool,
    without_value: u64,
    unused: BTreeSet<String>,
}

impl Decoder {
    /// Creates a decoder for the input that begins with `sample`, which may be a part of `listing`.
    pub(super) fn new(chosen: Option<Source>, sample: &[Object], listing: Option<&Object>) -> Decoder {
        Decoder {
            source: chosen.unwrap_or_else(|| Source::detect(sample, listing)),
            is_detected: chosen.is_none(),
            is_doubtful: Source::Consul.has_encoded(sample),
            records: 0,
            missing: 0,
            has_end: false,
            has_more: false,
            without_value: 0,
            unused: BTreeSet::new(),
        }
    }

    /// Returns the record, or `None` for the end of an export or listing.
    pub(super) fn decode(&mut self, mut object: Object) -> Result<Option<Record>, String> {
        if !object.has_key() && (object.has(START) || self.take_end(&object)?) {
            return Ok(None);
        }
        self.records += 1;
        self.has_end = object.within != Within::Nothing;
        if self.is_detected && !self.source.fits(&object) {
            return Err(
                "the input mixes the formats of several stores; split it, or use --format".to_owned(),
            );
        }
        self.is_doubtful |= Source::marked(&object).is_some() || object.has_etcd_order;
        self.without_value += u64::from(self.source == Source::Etcd && !object.has("value"));
        let record = Record::take(&mut object.fields, self.source).map_err(|reason| match object.within {
            Within::Nothing => reason,
            _ => format!("in record {}, {reason}", self.records),
        })?;
        for (name, _) in object.fields {
            if self.unused.len() < MAX_UNUSED_NAMES {
                self.unused.insert(name);
            }
        }
        Ok(Some(record))
    }

    /// Reports whether the object ends an export or listing, and notes its counts.
    fn take_end(&mut self, object: &Object) -> Result<bool, String> {
        if let Some(error) = object.field("error").as_str() {
            return Err(format!("the listing ends with the error {error:?}"));
        }
        if let Some(keys) = number(&object.field(END)["keys"]).map(|keys| keys as u64) {
            self.missing = self.missing.saturating_add(keys.saturating_sub(self.records));
        } else if object.has("kvs") || object.has("header") {
            self.has_more = *object.field("more") == true || object.field("cursor").is_string();
        } else {
            return Ok(false);
        }
        match Source::declared(object) {
            Some(Source::Raftkv) => self.is_doubtful = false,
            Some(_) => self.is_doubtful |= self.records > 0,
            None => {}
        }
        (self.records, self.has_end) = (0, true);
        Ok(true)
    }

    /// Returns the reason why the input is or may be incomplete.
    pub(super) fn gap(&self) -> Option<String> {
        if self.missing > 0 {
            Some(format!(
                "{} records of the export are missing from the input",
                self.missing
            ))
        } else if self.has_more {
            Some("the listing has more keys than the input: list them without a limit".to_owned())
        } else if !self.has_end && self.records == 0 {
            Some(
                "the input is empty: if it comes from a pipe, the command before it may have failed"
                    .to_owned(),
            )
        } else if !self.has_end {
            Some("the input has no end line: if it is an export, its last part may be missing".to_owned())
        } else {
            None
        }
    }

    /// Returns messages about the way in which the input was read.
    pub(super) fn notes(&self) -> Vec<String> {
        let format = match self.source {
            Source::Consul => Some("the input has the format of Consul: values were decoded from base64"),
            Source::Etcd => {
                Some("the input has the format of etcd: keys and values were decoded from base64")
            }
            Source::Raftkv => self.is_doubtful.then_some(
                "the input was stored as plain text; if it is base64 from another store, import it with \
                 --format consul or --format etcd",
            ),
        };
        let mut notes = Vec::from_iter(format.filter(|_| self.is_detected).map(str::to_owned));
        if self.without_value > 0 {
            notes.push(format!(
                "{} records have no value and were read as empty",
                self.without_value
            ));
        }
        if !self.unused.is_empty() {
            let names: Vec<String> = self.unused.iter().map(|name| format!("{name:?}")).collect();
            notes.push(format!("these fields were not used: {}", names.join(", ")));
        }
        notes
    }
}
