//! The hold during which clients cannot write, and the stored state of a replay (`apply/replay.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{
    Command, ErrorCode, Failure, Hold, KeyValue, OpResult, Record, ReplayedChange, Revision,
};

use super::context::Context;
use super::{ChangedRows, Table};
use crate::base::Row;
use crate::effects::kind;
use crate::records::rows;

/// Approximate memory of a changed row besides its value, in bytes.
const CHANGED_BYTES: u64 = 64;

pub(crate) const HOLD_ROW: &[u8] = &[rows::HOLD];
const NOTE_ROW: &[u8] = &[rows::HOLD, 0];
/// The number of the part follows, as u32 in big-endian.
const PART_ROWS: &[u8] = &[rows::HOLD, 1];

/// The table. It has rows only during a hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct HoldTable {
    hold: Option<Hold>,
    note: Bytes,
    /// The stored parts of the next revision, each with its encoded changes.
    parts: Vec<Bytes>,
    changed: BTreeMap<Bytes, Option<Bytes>>,
}

impl HoldTable {
    /// The reason why clients cannot write; `None`: they can.
    pub(crate) fn hold(&self) -> Option<Hold> {
        self.hold
    }

    /// Refuses a command that must wait for the end of the hold.
    pub(crate) fn check_hold(&self, command: &Command<'_>) -> Result<(), Failure> {
        match (self.hold(), command) {
            (None, _)
            | (
                Some(_),
                Command::Tick
                | Command::WallTime { .. }
                | Command::Authors { .. }
                | Command::KeepHistoryFrom { .. }
                | Command::Scrub { .. }
                | Command::Replay(_)
                | Command::RenewLeases { .. }
                | Command::OpenSession { .. }
                | Command::OpenSessionAs { .. }
                | Command::RenewSession { .. }
                | Command::CloseSession { .. },
            )
            | (Some(Hold::Replay), Command::Admin(_) | Command::Compact { .. }) => Ok(()),
            (Some(hold), _) => Err(Failure::new(ErrorCode::NotServing, explanation(hold))),
        }
    }

    /// Explains why clients cannot write; `None` if they can.
    pub(crate) fn hold_explanation(&self) -> Option<&'static str> {
        self.hold().map(explanation)
    }

    pub(crate) fn set_hold(&mut self, hold: Option<Hold>) {
        self.hold = hold;
        self.changed.insert(HOLD_ROW.into(), hold.as_ref().map(encoded));
        self.set_note(Bytes::new());
        self.take_parts();
    }

    pub(crate) fn set_note(&mut self, note: Bytes) {
        if note != self.note {
            self.changed
                .insert(NOTE_ROW.into(), (!note.is_empty()).then(|| note.clone()));
            self.note = note;
        }
    }

    pub(crate) fn read_note(&self, revision: Revision) -> OpResult {
        let record = Record {
            value: self.note.clone(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: None,
        };
        let key = Bytes::from_static(b"note");
        OpResult::Got {
            kvs: vec![KeyValue { key, record }],
            count: 1,
        }
    }

    /// Adds the next part, or replaces an earlier one.
    fn set_part(&mut self, number: usize, part: Bytes, max_bytes: u64) -> Result<(), Failure> {
        let Some(earlier) = self.parts.get(..number) else {
            return Err(missing_parts());
        };
        if (earlier.iter().map(Bytes::len).sum::<usize>() + part.len()) as u64 > max_bytes {
            let message = format!("the changes of one revision can have at most {max_bytes} bytes");
            return Err(Failure::new(ErrorCode::TooLarge, message));
        }
        self.changed.insert(part_row(number), Some(part.clone()));
        match self.parts.get_mut(number) {
            Some(stored) => *stored = part,
            None => self.parts.push(part),
        }
        Ok(())
    }

    /// Stores the changes of a part of the next revision.
    pub(crate) fn store_part(
        &mut self,
        number: u32,
        changes: &[ReplayedChange<'_>],
        context: &mut Context<'_>,
    ) -> Result<(), Failure> {
        let (part, max_bytes) = (encoded(&changes), context.rules.max_replayed_bytes);
        self.set_part(number as usize, part.clone(), max_bytes)?;
        context.effects.add(kind::HOLD, number.into());
        context.effects.add_bytes(&part);
        Ok(())
    }

    /// Takes the first `count` parts, and drops the others.
    pub(crate) fn take_first_parts(&mut self, count: usize) -> Result<Vec<Bytes>, Failure> {
        if self.parts.len() < count {
            return Err(missing_parts());
        }
        let mut parts = self.take_parts();
        parts.truncate(count);
        Ok(parts)
    }

    pub(crate) fn take_parts(&mut self) -> Vec<Bytes> {
        self.changed
            .extend((0..self.parts.len()).map(|number| (part_row(number), None)));
        std::mem::take(&mut self.parts)
    }
}

fn part_row(number: usize) -> Bytes {
    [PART_ROWS, &(number as u32).to_be_bytes()].concat().into()
}

fn encoded(data: &impl serde::Serialize) -> Bytes {
    postcard::to_allocvec(data)
        .expect("plain data always encodes")
        .into()
}

pub(crate) fn changes_in(part: &[u8]) -> Option<Vec<ReplayedChange<'_>>> {
    postcard::from_bytes(part).ok()
}

fn missing_parts() -> Failure {
    Failure::new(
        ErrorCode::BadRequest,
        "earlier parts of this revision are missing",
    )
}

fn explanation(hold: Hold) -> &'static str {
    match hold {
        Hold::Replay => {
            "this cluster follows etcd, and accepts writes after `kvctl migrate --finish` or `--abandon`"
        }
        _ => "this cluster accepts writes when a majority of its members has the data of etcd",
    }
}

impl Table for HoldTable {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::HOLD]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        match key {
            HOLD_ROW => {
                self.hold =
                    Some(postcard::from_bytes(value).map_err(|_| "the reason of the hold is unknown")?);
            }
            NOTE_ROW => self.note = Bytes::copy_from_slice(value),
            _ if part_row(self.parts.len()) == key && changes_in(value).is_some() => {
                self.parts.push(Bytes::copy_from_slice(value));
            }
            _ => return Err("a part of a replayed revision is invalid"),
        }
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        let values = self.changed.values().flatten().map(|value| value.len() as u64);
        self.changed.len() as u64 * CHANGED_BYTES + values.sum::<u64>()
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        Box::new(Vec::from_iter(changed.map(|(key, value)| Row { key, value })))
    }
}
