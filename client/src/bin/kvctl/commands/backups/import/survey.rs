//! Reads a whole input without writing anything, and finds what it needs from the cluster.

use std::collections::BTreeMap;

use raftkv_client::LeaseId;
use serde_json::Value;

use super::decoder::Decoder;
use super::input::Input;
use super::objects::Unreadable;
use super::record::Record;
use super::source::Source;
use super::writer::{BATCH_BYTES, BATCH_KEYS};

/// The length of the longest key or value, and its line.
#[derive(Clone, Copy, Default)]
pub(super) struct Longest {
    pub(super) bytes: usize,
    pub(super) line: u64,
}

/// Totals of an input in which every record is valid.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) records: u64,
    pub(super) key: Longest,
    pub(super) value: Longest,
    /// Leases of the records that have no time to live instead, each with its first line.
    pub(super) leases: BTreeMap<LeaseId, u64>,
}

impl Survey {
    pub(super) fn take(input: &mut Input, decoder: &mut Decoder) -> Result<Survey, Unreadable> {
        let mut survey = Survey::default();
        read_records(input, decoder, |line, record| {
            survey.add(line, &record);
            true
        })?;
        Ok(survey)
    }

    fn add(&mut self, line: u64, record: &Record) {
        self.records += 1;
        for (longest, bytes) in [
            (&mut self.key, record.key.len()),
            (&mut self.value, record.value.len()),
        ] {
            if bytes > longest.bytes {
                *longest = Longest { bytes, line };
            }
        }
        if let (Some(lease), None) = (record.lease, record.ttl) {
            self.leases.entry(lease).or_insert(line);
        }
    }
}

/// Returns the decoder for an input. It detects the format from about one batch of objects, and from the end of
/// their listing if they do not tell.
pub(super) fn decoder_for(input: &mut Input, chosen: Option<Source>) -> Result<Decoder, Unreadable> {
    let (mut sample, mut bytes, mut listing) = (Vec::new(), 0, None);
    input.read(|object| {
        let texts = object.fields.values().filter_map(Value::as_str);
        bytes += texts.map(str::len).sum::<usize>();
        sample.push(object);
        sample.len() < BATCH_KEYS && bytes < BATCH_BYTES
    })?;
    if chosen.is_none() && Source::needs_listing(&sample) {
        input.read(|object| {
            listing = object.is_listing().then_some(object);
            listing.is_none()
        })?;
    }
    Ok(Decoder::new(chosen, &sample, listing.as_ref()))
}

/// Passes each record with its line to `take`, until that returns false.
pub(super) fn read_records(
    input: &mut Input,
    decoder: &mut Decoder,
    mut take: impl FnMut(u64, Record) -> bool,
) -> Result<(), Unreadable> {
    let mut invalid = None;
    input.read(|object| {
        let line = object.line;
        match decoder.decode(object) {
            Ok(record) => record.is_none_or(|record| take(line, record)),
            Err(reason) => {
                invalid = Some(Unreadable::Invalid { line, reason });
                false
            }
        }
    })?;
    invalid.map_or(Ok(()), Err)
}
