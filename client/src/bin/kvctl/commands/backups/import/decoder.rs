//! Turns the objects of an input into records, and notes the data that is missing or unused.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::objects::{Object, Within, number};
use super::record::{Record, take_bytes};
use super::source::Source;
use crate::commands::backups::export::{END, START, TTL};
use crate::outcome::counted;

/// Maximum number of unused fields that are named.
const MAX_UNUSED_NAMES: usize = 20;

/// Fields of a listing of etcd that has no keys. Its other answers have a `header` too.
const EMPTY_LISTING: [&str; 3] = ["header", "count", "more"];

/// Beginnings of the names of fields that probably limit the life of a key.
const LIFETIME_NAMES: [&str; 4] = ["ttl", "expir", "remaining", "lease"];

const CHOOSE_FORMAT: &str = "use --format raftkv for plain text, --format consul for values in base64, or --format \
                             etcd for keys and values in base64";

/// Decoder of one input.
#[derive(Clone)]
pub(super) struct Decoder {
    source: Source,
    /// True if `--format` was not given.
    is_detected: bool,
    /// True if records that are read as text may be in base64.
    is_doubtful: bool,
    /// Number of records since the last start or end of an export or listing.
    records: u64,
    /// Line at which an export starts whose end is still to come.
    open_export: Option<u64>,
    /// The prefixes that the exports so far have recorded.
    pub(super) prefixes: Vec<Bytes>,
    /// The first sign that records are missing.
    gap: Option<String>,
    /// True if the last object shows that the input was not cut off.
    has_end: bool,
    /// True if the last listing has further pages.
    has_more: bool,
    /// Whether any record has a value; `None` before the first record.
    has_values: Option<bool>,
    unused: BTreeSet<String>,
    /// The first unused field that probably limits the life of its key, with its line.
    unused_lifetime: Option<(u64, String)>,
}

impl Decoder {
    /// Creates a decoder for the input that begins with `sample`, which may be a part of `listing`.
    pub(super) fn new(chosen: Option<Source>, sample: &[Object], listing: Option<&Object>) -> Decoder {
        Decoder {
            source: chosen.unwrap_or_else(|| Source::detect(sample, listing)),
            is_detected: chosen.is_none(),
            is_doubtful: Source::Consul.has_encoded(sample),
            records: 0,
            open_export: None,
            prefixes: Vec::new(),
            gap: None,
            has_end: false,
            has_more: false,
            has_values: None,
            unused: BTreeSet::new(),
            unused_lifetime: None,
        }
    }

    /// Returns the record, or `None` for the start or the end of an export or listing.
    pub(super) fn decode(&mut self, mut object: Object) -> Result<Option<Record>, String> {
        if !object.has_key() && self.take_mark(&object)? {
            return Ok(None);
        }
        self.records += 1;
        self.has_end = object.within != Within::Nothing;
        if self.is_detected && !self.source.fits(&object) {
            return Err(format!(
                "it seems to have another format than the records before it; split the input, or {CHOOSE_FORMAT}"
            ));
        }
        self.is_doubtful |= Source::marked(&object).is_some() || object.has_etcd_order;
        let record = Record::take(&mut object.fields, self.source).map_err(|reason| match object.within {
            Within::Nothing => reason,
            _ => format!("in record {}, {reason}", self.records),
        })?;
        *self.has_values.get_or_insert(false) |= !record.value.is_empty();
        for (name, _) in object.fields {
            let lowercase = name.to_lowercase();
            if LIFETIME_NAMES.iter().any(|start| lowercase.starts_with(start)) {
                self.unused_lifetime.get_or_insert((object.line, name));
            } else if self.unused.len() < MAX_UNUSED_NAMES {
                self.unused.insert(name);
            }
        }
        Ok(Some(record))
    }

    /// Reports whether an object without a key starts or ends an export or listing, and checks its counts.
    fn take_mark(&mut self, object: &Object) -> Result<bool, String> {
        if let Some(error) = object.field("error").as_str() {
            return Err(format!("the listing ends with the error {error:?}"));
        }
        let is_start = object.field(START).is_object();
        let gap = if let Some(start) = object.field(START).as_object() {
            let prefix = take_bytes(&mut start.clone(), "prefix", Source::Raftkv);
            self.prefixes.extend(prefix.unwrap_or_default());
            self.open_export.replace(object.line).map(lacks_end)
        } else if let Some(keys) = number(&object.field(END)["keys"]).map(|keys| keys as u64) {
            self.open_export = None;
            (self.records < keys).then(|| {
                let (line, keys, found) = (object.line, counted(keys, "key"), self.records);
                format!("the export that ends at line {line} had {keys}, but the input has only {found}")
            })
        } else if is_end_of_listing(object)? {
            self.has_more = *object.field("more") == true || object.field("cursor").is_string();
            (self.records == 0 && number(object.field("count")) > Some(0.0))
                .then(|| format!("the listing at line {} counts keys, but has none", object.line))
        } else {
            return Ok(false);
        };
        self.gap = self.gap.take().or(gap);
        match Source::declared(object) {
            Some(Source::Raftkv) => self.is_doubtful = false,
            Some(_) => self.is_doubtful |= self.records > 0,
            None => {}
        }
        (self.records, self.has_end) = (0, !is_start);
        Ok(true)
    }

    /// Reports whether the input ends like an export, a listing or an array, which shows that it was not cut off.
    pub(super) fn has_end(&self) -> bool {
        self.has_end
    }

    /// Returns the reason why the input is certainly incomplete.
    pub(super) fn gap(&self) -> Option<String> {
        let at_end = if let Some(line) = self.open_export {
            Some(lacks_end(line))
        } else if self.has_more {
            Some("the listing was cut off by a limit, and has more keys than the input".to_owned())
        } else if !self.has_end && self.records == 0 {
            Some("the input is empty, so the command that wrote it may have failed".to_owned())
        } else {
            None
        };
        self.gap.clone().or(at_end)
    }

    /// Returns the reason why only `--format` can say what the values are.
    pub(super) fn ambiguity(&self) -> Option<String> {
        match self.source {
            _ if !self.is_detected => None,
            Source::Raftkv if self.is_doubtful => Some(format!(
                "the values may be plain text, or base64 from another store; {CHOOSE_FORMAT}"
            )),
            Source::Etcd if self.has_values == Some(false) => Some(
                "no record has a value, as in the output of `etcdctl get --keys-only`; to set all these keys to \
                 empty values, use --format etcd"
                    .to_owned(),
            ),
            Source::Raftkv | Source::Consul | Source::Etcd => None,
        }
    }

    /// Describes a field whose loss would probably make a temporary key permanent.
    pub(super) fn lost_lifetime(&self) -> Option<String> {
        let (line, name) = self.unused_lifetime.as_ref()?;
        Some(format!(
            "the field {name:?} at line {line} would be ignored, because it is not a valid {TTL} or lease"
        ))
    }

    /// Returns messages about the way in which the input was read.
    pub(super) fn notes(&self) -> Vec<String> {
        let format = match self.source {
            Source::Consul => Some("the input has the format of Consul: values were decoded from base64"),
            Source::Etcd => {
                Some("the input has the format of etcd: keys and values were decoded from base64")
            }
            Source::Raftkv => None,
        };
        let mut notes = Vec::from_iter(format.filter(|_| self.is_detected).map(str::to_owned));
        if !self.unused.is_empty() {
            let names: Vec<String> = self.unused.iter().map(|name| format!("{name:?}")).collect();
            notes.push(format!("these fields were not used: {}", names.join(", ")));
        }
        notes
    }
}

fn lacks_end(start: u64) -> String {
    format!("the export that starts at line {start} has no end line, so its last part is missing")
}

/// Reports whether an object without a key is a listing. It fails if the object may hide records in another field.
fn is_end_of_listing(object: &Object) -> Result<bool, String> {
    let mut fields = object.fields.iter();
    let nested = fields.find(|(name, value)| *name != "header" && (value.is_array() || value.is_object()));
    if let Some((name, _)) = nested {
        return Err(format!(
            "it has no key; if its field {name:?} holds the records, select that with jq"
        ));
    }
    let mut names = object.fields.keys();
    Ok(object.has("kvs")
        || object.field("header").is_object() && names.all(|name| EMPTY_LISTING.contains(&name.as_str())))
}
