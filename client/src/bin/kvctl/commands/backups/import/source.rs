//! Detection of the store that wrote an input. All three use the fields `key` and `value`, but encode them
//! differently.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use serde_json::Value;

use super::objects::{Object, Within, number};
use crate::commands::backups::export::{END, START};

/// Store that wrote the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Source {
    /// kvctl export, or a listing: keys and values are text
    Raftkv,
    /// consul kv export: values are base64
    Consul,
    /// etcdctl get -w json: keys and values are base64
    Etcd,
}

impl Source {
    /// Detects the source from the first objects of the input, and from the `listing` that contains them.
    pub(super) fn detect(sample: &[Object], listing: Option<&Object>) -> Source {
        // An empty listing can precede the first records.
        let sample = &sample[sample.iter().take_while(|object| !object.has_key()).count()..];
        let end = sample.iter().chain(listing).find(|object| !object.has_key());
        let marked = sample
            .iter()
            .find_map(|object| Some((Source::marked(object)?, object.within)));
        let container = sample.first().map(|first| first.within);
        match (marked, end.and_then(Source::declared)) {
            // A filter that split the records into lines may have decoded them, too.
            (Some((source, within)), _) if within != Within::Nothing || source.has_encoded(sample) => source,
            (_, Some(Source::Etcd))
                if container == Some(Within::Listing) && Source::Etcd.is_valid(sample) =>
            {
                Source::Etcd
            }
            (_, None) if container != Some(Within::RaftkvListing) && has_records_of_etcd(sample) => {
                Source::Etcd
            }
            _ => Source::Raftkv,
        }
    }

    /// Returns whether only the end of the listing that begins with `sample` can tell the source.
    pub(super) fn needs_listing(sample: &[Object]) -> bool {
        let is_open = |object: &Object| object.within == Within::Listing && Source::marked(object).is_none();
        sample.iter().all(is_open) && Source::Etcd.is_valid(sample)
    }

    /// Returns the store that has written this start or end of a listing or export.
    pub(super) fn declared(mark: &Object) -> Option<Source> {
        match mark.has("header") {
            true => Some(Source::Etcd),
            false => (mark.has(START) || mark.has(END) || mark.has("revision")).then_some(Source::Raftkv),
        }
    }

    /// Returns the other store whose typical fields the record has.
    pub(super) fn marked(record: &Object) -> Option<Source> {
        let is_of_etcd = record.has("mod_revision") && record.field("lease").is_number();
        if is_of_etcd || record.within == Within::EtcdListing {
            return Some(Source::Etcd);
        }
        number(record.field("flags")).map(|_| Source::Consul)
    }

    /// Reports whether this source can have written the record.
    pub(super) fn fits(self, record: &Object) -> bool {
        let is_of_etcd = || {
            let has_order = record.within == Within::Array && record.has_etcd_order;
            has_order && Source::Etcd.has_encoded(std::slice::from_ref(record))
        };
        match self {
            Source::Raftkv => {
                record.within == Within::Nothing || Source::marked(record).is_none() && !is_of_etcd()
            }
            Source::Consul => record.has("flags"),
            Source::Etcd => {
                record.has("mod_revision") || matches!(record.within, Within::Listing | Within::EtcdListing)
            }
        }
    }

    /// Returns the fields that this source writes in base64.
    pub(super) fn encoded_fields(self) -> &'static [&'static str] {
        match self {
            Source::Raftkv => &[],
            Source::Consul => &["value"],
            Source::Etcd => &["key", "value"],
        }
    }

    /// Reports whether the sample evidently has the encoding of this source.
    pub(super) fn has_encoded(self, sample: &[Object]) -> bool {
        self.is_valid(sample) && texts(sample, self.encoded_fields()).any(is_evidently_base64)
    }

    /// Reports whether the sample can have the encoding of this source.
    fn is_valid(self, sample: &[Object]) -> bool {
        texts(sample, self.encoded_fields()).all(|text| STANDARD.decode(text).is_ok())
    }
}

/// Reports whether records without a listing are from etcd. Those of raftkv have the same fields, and a filter can
/// change their order. Then only the keys tell: a few in base64 can be chance, but not most of them.
fn has_records_of_etcd(sample: &[Object]) -> bool {
    let records = || sample.iter().filter(|object| object.has_key());
    let ordered = records().find(|record| record.has_etcd_order);
    let has_order =
        ordered.is_some_and(|record| record.within != Within::Nothing || Source::Etcd.has_encoded(sample));
    let encoded_keys = texts(sample, &["key"])
        .filter(|key| is_evidently_base64(key))
        .count();
    records().all(|record| record.has("mod_revision"))
        && Source::Etcd.is_valid(sample)
        && (has_order || 2 * encoded_keys > records().count())
}

fn texts<'a>(sample: &'a [Object], names: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
    let fields = sample
        .iter()
        .flat_map(move |object| names.iter().map(|name| object.field(name)));
    fields.filter_map(Value::as_str).filter(|text| !text.is_empty())
}

/// Words such as `true` and `8080` are valid base64 by chance, so a text must also have padding or decode to printable
/// text.
fn is_evidently_base64(text: &str) -> bool {
    let is_printable = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let decoded = STANDARD.decode(text);
    decoded.is_ok_and(|bytes| text.ends_with('=') || bytes.iter().all(is_printable))
}
