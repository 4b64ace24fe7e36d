//! Format of records, in memory and on disk.
//!
//! ```text
//! offset  size
//!      0     1  format version (1)
//!      1     1  flags: 1 deadline present, 2 lineage is Over, 4 deleted, 8 lease present,
//!                      16 value stored apart, 32 value compressed, 64 value erased
//!      2     8  mod_revision
//!     10     8  create_revision            | Over: revision of the first blind put
//!     18     8  version                    | Over: number of blind puts
//!     26     8  deadline, log time in us   (flag 1)
//!      .     8  lease                      (flag 8)
//!      .     .  value, to the end          | flag 16: its number (8) and its length (4)
//!                                         | flag 32: its length (4) and a block of LZ4
//! ```
//! All numbers are little-endian. A tombstone ends after `mod_revision`. From cluster version 2 on, values can be
//! stored apart in the LSM store and in before-images (`values/`), and compressed in the files of events.
//! From version 5 on, a file of history can have erased values (`history/erasing.rs`).

use bytes::{Buf, BufMut, Bytes};
use raftkv_protocol::backup_file::rows::{
    FLAG_APART, FLAG_COMPRESSED, FLAG_DEADLINE, FLAG_DELETED, FLAG_LEASE, FLAG_OVER,
    RECORD_VERSION as FORMAT_VERSION,
};
use raftkv_protocol::{LeaseId, Record, Revision};

use crate::compression::decompress;

/// Size of an encoded [`ValueRef`].
pub(crate) const REFERENCE_BYTES: usize = 12;

/// The record has zeros in the place of its value.
const FLAG_ERASED: u8 = 64;

/// Lineage of a record: its `create_revision` and version, or how to compute them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// Both numbers are known.
    Known {
        /// Revision that created the key, or created it again after a delete.
        create_revision: Revision,
        /// Number of writes since then, from 1.
        version: u64,
    },
    /// Unresolved: the record results from blind puts, that is puts that did not read the older record. The
    /// older layers determine both numbers.
    Over {
        /// Revision of the first blind put.
        first: Revision,
        /// Number of blind puts.
        writes: u64,
    },
}

impl Lineage {
    /// Resolves the lineage, given the key's state right before the first blind put. A known lineage stays
    /// unchanged.
    ///
    /// # Panics
    /// If the lineage of `beneath` is itself unresolved.
    #[must_use]
    pub fn over(self, beneath: Option<&Stored>) -> Lineage {
        self.after(beneath.map(|stored| stored.lineage))
    }

    /// Like [`Lineage::over`], given only the lineage of that state.
    fn after(self, beneath: Option<Lineage>) -> Lineage {
        let Lineage::Over { first, writes } = self else {
            return self;
        };
        match beneath {
            None => Lineage::Known {
                create_revision: first,
                version: writes,
            },
            Some(Lineage::Known {
                create_revision,
                version,
            }) => Lineage::Known {
                create_revision,
                version: version + writes,
            },
            Some(Lineage::Over { .. }) => panic!("the record below {self:?} must be resolved first"),
        }
    }
}

/// Number and length of a value that is stored apart from its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueRef {
    pub(crate) number: u64,
    pub(crate) bytes: u32,
}

/// The value of a record on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// The value itself.
    Inline(Bytes),
    /// A value that needs another read.
    Apart(ValueRef),
}

#[allow(clippy::len_without_is_empty)]
impl Value {
    /// Length of the value, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Value::Inline(value) => value.len(),
            Value::Apart(reference) => reference.bytes as usize,
        }
    }

    /// Number of bytes that the value takes in its record.
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Value::Inline(value) => value.len(),
            Value::Apart(_) => REFERENCE_BYTES,
        }
    }
}

impl From<Bytes> for Value {
    fn from(value: Bytes) -> Value {
        Value::Inline(value)
    }
}

/// A record whose value may not have been read yet.
pub type LazyRecord = Stored<Value>;

/// A record of a key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<V = Bytes> {
    /// The value, in its own allocation or as a slice of a block of the LSM store.
    pub value: V,
    /// Revision that last changed the key.
    pub mod_revision: Revision,
    /// Creation revision and version.
    pub lineage: Lineage,
    /// Log time at which the key expires, in microseconds.
    pub deadline_us: Option<u64>,
    /// Lease that the key is attached to. Such a key has no deadline of its own.
    pub lease: Option<LeaseId>,
}

impl<V> Stored<V> {
    /// The same record with another form of its value.
    pub fn map<W>(self, change: impl FnOnce(V) -> W) -> Stored<W> {
        Stored {
            value: change(self.value),
            mod_revision: self.mod_revision,
            lineage: self.lineage,
            deadline_us: self.deadline_us,
            lease: self.lease,
        }
    }

    /// The record as a borrowed slot with another value.
    pub(crate) fn borrowed_with<'v>(&self, value: &'v [u8]) -> SlotRef<'v> {
        SlotRef::Live {
            value,
            mod_revision: self.mod_revision,
            lineage: self.lineage,
            deadline_us: self.deadline_us,
            lease: self.lease,
        }
    }

    /// Resolves the lineage by adding up the blind puts of older memtables. `before` returns the key's state
    /// at a revision.
    pub(crate) fn resolved_by<W, E>(
        mut self,
        mut before: impl FnMut(Revision) -> Result<Option<Slot<W>>, E>,
    ) -> Result<Stored<V>, E> {
        while let Lineage::Over { first, writes } = self.lineage {
            let beneath = match before(Revision(first.0 - 1))? {
                Some(Slot::Live(beneath)) => Some(beneath),
                Some(Slot::Deleted(_)) | None => None,
            };
            self.lineage = match beneath {
                Some(Stored {
                    lineage: Lineage::Over { first, writes: more },
                    ..
                }) => Lineage::Over {
                    first,
                    writes: writes + more,
                },
                known => self.lineage.after(known.map(|known| known.lineage)),
            };
        }
        Ok(self)
    }
}

impl From<Stored> for LazyRecord {
    fn from(stored: Stored) -> LazyRecord {
        stored.map(Value::Inline)
    }
}

impl LazyRecord {
    /// The record with its value; `None` if that is stored apart.
    #[must_use]
    pub fn into_inline(mut self) -> Option<Stored> {
        let Value::Inline(value) = &mut self.value else {
            return None;
        };
        let value = std::mem::take(value);
        Some(self.map(|_| value))
    }

    /// The reference to the value, if that is stored apart.
    pub(crate) fn reference(&self) -> Option<ValueRef> {
        match self.value {
            Value::Apart(reference) => Some(reference),
            Value::Inline(_) => None,
        }
    }

    /// Size of the encoding, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        self.borrowed_with(&[]).encoded_len() + self.value.encoded_len()
    }

    /// Appends the encoding described in the module documentation.
    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        match &self.value {
            Value::Inline(value) => self.borrowed_with(value).encode(out),
            Value::Apart(reference) => self.borrowed_with(&[]).encode_apart(*reference, out),
        }
    }
}

impl Stored {
    /// Size of the encoding with this compressed form of the value, in bytes.
    pub(crate) fn compressed_len(&self, compressed: &[u8]) -> usize {
        self.borrowed_with(compressed).encoded_len() + 4
    }

    /// Appends the encoding with this compressed form of the value.
    pub(crate) fn encode_compressed(&self, compressed: &[u8], out: &mut impl BufMut) {
        let length = u32::try_from(self.value.len()).expect("values are far below 4 GiB");
        self.borrowed_with(&length.to_le_bytes())
            .encode_with(FLAG_COMPRESSED, out);
        out.put_slice(compressed);
    }

    /// The record as a borrowed slot.
    #[must_use]
    pub fn borrowed(&self) -> SlotRef<'_> {
        self.borrowed_with(&self.value)
    }

    /// The record as returned by reads; `None` if the lineage is unresolved. Shares the value.
    #[must_use]
    pub fn record(&self) -> Option<Record> {
        let Lineage::Known {
            create_revision,
            version,
        } = self.lineage
        else {
            return None;
        };
        Some(Record {
            value: self.value.clone(),
            create_revision,
            mod_revision: self.mod_revision,
            version,
            lease: self.lease,
        })
    }
}

/// State of a key in a layer (memtable or history): a record or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Slot<V = Bytes> {
    /// The key has this record.
    Live(Stored<V>),
    /// The key was deleted or expired at this revision.
    Deleted(Revision),
}

impl<V> Slot<V> {
    /// Revision of the change.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        match self {
            Slot::Live(stored) => stored.mod_revision,
            Slot::Deleted(revision) => *revision,
        }
    }

    /// The record, if the key exists.
    #[must_use]
    pub fn live(&self) -> Option<&Stored<V>> {
        match self {
            Slot::Live(stored) => Some(stored),
            Slot::Deleted(_) => None,
        }
    }
}

impl From<Slot> for Slot<Value> {
    fn from(slot: Slot) -> Slot<Value> {
        match slot {
            Slot::Live(stored) => Slot::Live(stored.into()),
            Slot::Deleted(revision) => Slot::Deleted(revision),
        }
    }
}

impl Slot<Value> {
    /// Like [`Slot::decode`], but the value can be stored apart.
    pub(crate) fn decode_lazy(bytes: Bytes) -> Result<Slot<Value>, &'static str> {
        let is_apart = is_apart(&bytes);
        match Slot::decode_any(bytes)? {
            Slot::Live(stored) if is_apart && stored.value.len() != REFERENCE_BYTES => {
                Err("the reference to a value has the wrong length")
            }
            Slot::Live(stored) if is_apart => Ok(Slot::Live(stored.map(|mut reference| {
                Value::Apart(ValueRef {
                    number: reference.get_u64_le(),
                    bytes: reference.get_u32_le(),
                })
            }))),
            slot => Ok(slot.into()),
        }
    }
}

fn is_apart(encoded: &[u8]) -> bool {
    encoded.get(1).is_some_and(|flags| flags & FLAG_APART != 0)
}

pub(crate) fn is_erased(encoded: &[u8]) -> bool {
    encoded.get(1).is_some_and(|flags| flags & FLAG_ERASED != 0)
}

impl Slot {
    /// The key's state after adding this newer layer to `beneath`. If `beneath` already includes this layer,
    /// the state does not change.
    #[must_use]
    pub fn on_top_of<V: From<Bytes>>(&self, beneath: Option<Stored<V>>) -> Option<Stored<V>> {
        match self {
            _ if self.is_held_by(beneath.as_ref()) => beneath,
            Slot::Deleted(_) => None,
            Slot::Live(stored) => Some(Stored {
                lineage: stored.lineage.after(beneath.map(|beneath| beneath.lineage)),
                ..stored.clone().map(V::from)
            }),
        }
    }

    /// Like [`Slot::on_top_of`], but borrows, and `beneath` must be older; `None`: the key does not exist.
    pub(crate) fn over(&self, beneath: Option<&LazyRecord>) -> Option<SlotRef<'_>> {
        match self {
            Slot::Deleted(_) => None,
            Slot::Live(stored) => Some(SlotRef::Live {
                value: &stored.value,
                mod_revision: stored.mod_revision,
                lineage: stored.lineage.after(beneath.map(|beneath| beneath.lineage)),
                deadline_us: stored.deadline_us,
                lease: stored.lease,
            }),
        }
    }

    /// Returns whether `beneath` already includes this layer.
    pub(crate) fn is_held_by<V>(&self, beneath: Option<&Stored<V>>) -> bool {
        beneath.is_some_and(|beneath| self.mod_revision() <= beneath.mod_revision)
    }

    /// The slot in borrowed form.
    #[must_use]
    pub fn borrowed(&self) -> SlotRef<'_> {
        match self {
            Slot::Live(stored) => stored.borrowed(),
            Slot::Deleted(revision) => SlotRef::Deleted(*revision),
        }
    }

    /// Size of the encoding, in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        self.borrowed().encoded_len()
    }

    /// Appends the encoding described in the module documentation.
    pub fn encode(&self, out: &mut impl BufMut) {
        self.borrowed().encode(out);
    }

    /// Decodes a slot. The value is a slice of `bytes`, unless it was compressed.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub fn decode(bytes: Bytes) -> Result<Slot, &'static str> {
        if is_apart(&bytes) {
            return Err("a record has a reference in the place of its value");
        }
        Slot::decode_any(bytes)
    }

    /// Decodes a slot whose value can be an encoded reference.
    fn decode_any(mut bytes: Bytes) -> Result<Slot, &'static str> {
        if bytes.len() < 10 {
            return Err("a record has less than 10 bytes");
        }
        if bytes.get_u8() != FORMAT_VERSION {
            return Err("a record has an unknown format version");
        }
        let flags = bytes.get_u8();
        let mod_revision = Revision(bytes.get_u64_le());
        if flags & FLAG_DELETED != 0 {
            return Ok(Slot::Deleted(mod_revision));
        }
        let numbers =
            16 + usize::from(flags & FLAG_DEADLINE != 0) * 8 + usize::from(flags & FLAG_LEASE != 0) * 8;
        if bytes.len() < numbers {
            return Err("a record is truncated");
        }
        let (first, second) = (Revision(bytes.get_u64_le()), bytes.get_u64_le());
        let lineage = if flags & FLAG_OVER != 0 {
            Lineage::Over {
                first,
                writes: second,
            }
        } else {
            Lineage::Known {
                create_revision: first,
                version: second,
            }
        };
        let deadline_us = (flags & FLAG_DEADLINE != 0).then(|| bytes.get_u64_le());
        let lease = (flags & FLAG_LEASE != 0).then(|| LeaseId(bytes.get_u64_le()));
        if flags & FLAG_COMPRESSED != 0 {
            let length = bytes.try_get_u32_le().map_err(|_| "a record is truncated")?;
            bytes = decompress(&bytes, length as usize)?;
        }
        Ok(Slot::Live(Stored {
            value: bytes,
            mod_revision,
            lineage,
            deadline_us,
            lease,
        }))
    }
}

/// A [`Slot`] with borrowed parts, so that the hot path can encode it without an allocation.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum SlotRef<'a> {
    Live {
        value: &'a [u8],
        mod_revision: Revision,
        lineage: Lineage,
        deadline_us: Option<u64>,
        lease: Option<LeaseId>,
    },
    Deleted(Revision),
}

impl SlotRef<'_> {
    /// Revision of the change.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        match *self {
            SlotRef::Live { mod_revision, .. } | SlotRef::Deleted(mod_revision) => mod_revision,
        }
    }

    /// Size of the encoding, in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        match *self {
            SlotRef::Deleted(_) => 10,
            SlotRef::Live {
                value,
                deadline_us,
                lease,
                ..
            } => 26 + deadline_us.map_or(0, |_| 8) + lease.map_or(0, |_| 8) + value.len(),
        }
    }

    /// Appends the encoding described in the module documentation.
    pub fn encode(&self, out: &mut impl BufMut) {
        self.encode_with(0, out);
    }

    /// Like [`SlotRef::encode`] for a live record, with a reference in the place of the value.
    pub(crate) fn encode_apart(&self, reference: ValueRef, out: &mut impl BufMut) {
        let mut without_value = *self;
        if let SlotRef::Live { value, .. } = &mut without_value {
            *value = &[];
        }
        without_value.encode_with(FLAG_APART, out);
        out.put_u64_le(reference.number);
        out.put_u32_le(reference.bytes);
    }

    /// Like [`SlotRef::encode`] for a live record whose value consists of filler bytes.
    pub(crate) fn encode_erased(&self, out: &mut impl BufMut) {
        self.encode_with(FLAG_ERASED, out);
    }

    fn encode_with(&self, value_flag: u8, out: &mut impl BufMut) {
        match *self {
            SlotRef::Deleted(revision) => {
                out.put_u8(FORMAT_VERSION);
                out.put_u8(FLAG_DELETED);
                out.put_u64_le(revision.0);
            }
            SlotRef::Live {
                value,
                mod_revision,
                lineage,
                deadline_us,
                lease,
            } => {
                let (over, first, second) = match lineage {
                    Lineage::Known {
                        create_revision,
                        version,
                    } => (0, create_revision, version),
                    Lineage::Over { first, writes } => (FLAG_OVER, first, writes),
                };
                out.put_u8(FORMAT_VERSION);
                let deadline_flag = deadline_us.map_or(0, |_| FLAG_DEADLINE);
                let lease_flag = lease.map_or(0, |_| FLAG_LEASE);
                out.put_u8(over | deadline_flag | lease_flag | value_flag);
                out.put_u64_le(mod_revision.0);
                out.put_u64_le(first.0);
                out.put_u64_le(second);
                if let Some(deadline_us) = deadline_us {
                    out.put_u64_le(deadline_us);
                }
                if let Some(lease) = lease {
                    out.put_u64_le(lease.0);
                }
                out.put_slice(value);
            }
        }
    }
}

/// Number of a memtable, from 1. Memtables are flushed in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct MemtableNumber(pub u64);

impl MemtableNumber {
    /// Number of the next memtable.
    #[must_use]
    pub fn next(self) -> MemtableNumber {
        MemtableNumber(self.0 + 1)
    }
}

/// Number of a store in the data directory: 1 for the first one, plus 1 for each received snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreNumber(pub u64);

impl StoreNumber {
    /// Number of the store in a new data directory.
    pub const FIRST: StoreNumber = StoreNumber(1);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(slot: &Slot) {
        let mut bytes = Vec::new();
        slot.encode(&mut bytes);
        assert_eq!(bytes.len(), slot.encoded_len());
        assert_eq!(Slot::decode(bytes.into()).as_ref(), Ok(slot));
    }

    #[test]
    fn slots_come_back_as_they_were() {
        for (deadline_us, lease) in [(None, None), (Some(77), None), (None, Some(LeaseId(5)))] {
            for lineage in [
                Lineage::Known {
                    create_revision: Revision(3),
                    version: 9,
                },
                Lineage::Over {
                    first: Revision(4),
                    writes: 2,
                },
            ] {
                round_trip(&Slot::Live(Stored {
                    value: Bytes::from_static(b"value"),
                    mod_revision: Revision(12),
                    lineage,
                    deadline_us,
                    lease,
                }));
            }
        }
        round_trip(&Slot::Deleted(Revision(u64::MAX)));
    }

    #[test]
    fn what_is_no_record_is_an_error() {
        let slot = Slot::Live(Stored {
            value: Bytes::new(),
            mod_revision: Revision(1),
            lineage: Lineage::Known {
                create_revision: Revision(1),
                version: 1,
            },
            deadline_us: Some(1),
            lease: Some(LeaseId(1)),
        });
        let mut whole = Vec::new();
        slot.encode(&mut whole);
        for length in 0..whole.len() {
            let cut = Bytes::copy_from_slice(&whole[..length]);
            assert!(Slot::decode(cut).is_err(), "{length} bytes");
        }
        whole[0] = 2;
        assert!(Slot::decode(whole.into()).is_err());
    }

    #[test]
    fn blind_puts_count_on_from_what_is_beneath() {
        let blind = Lineage::Over {
            first: Revision(7),
            writes: 3,
        };
        let fresh = Lineage::Known {
            create_revision: Revision(7),
            version: 3,
        };
        assert_eq!(blind.over(None), fresh);
        let beneath = Stored {
            value: Bytes::new(),
            mod_revision: Revision(5),
            lineage: Lineage::Known {
                create_revision: Revision(2),
                version: 4,
            },
            deadline_us: None,
            lease: None,
        };
        let grown = Lineage::Known {
            create_revision: Revision(2),
            version: 7,
        };
        assert_eq!(blind.over(Some(&beneath)), grown);
        assert_eq!(fresh.over(Some(&beneath)), fresh);
    }
}
