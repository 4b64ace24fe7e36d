//! Chained hash of all applied effects. If it differs between two replicas at the same index, they have
//! diverged (R47).

/// Numbers that identify the kind of an effect. Replicas compare them, so existing numbers never change.
pub(super) mod kind {
    pub(in super::super) const ENTRY: u64 = 1;
    pub(in super::super) const PUT: u64 = 2;
    pub(in super::super) const DELETED: u64 = 3;
    pub(in super::super) const EXPIRED: u64 = 4;
    pub(in super::super) const OLDEST_KEPT: u64 = 5;
    /// Start of a transaction over several keys; all its effects have the same revision.
    pub(in super::super) const TXN: u64 = 6;
    /// The new record is attached to this lease.
    pub(in super::super) const ATTACHED: u64 = 7;
    /// A lease was granted or renewed.
    pub(in super::super) const LEASE_SET: u64 = 8;
    pub(in super::super) const LEASE_ENDED: u64 = 9;
    /// A session was opened, renewed or used by a write.
    pub(in super::super) const SESSION_SET: u64 = 10;
    pub(in super::super) const SESSION_ENDED: u64 = 11;
    /// The write with this sequence number was applied.
    pub(in super::super) const SESSION_WRITE: u64 = 12;
    pub(in super::super) const REMEMBERED: u64 = 13;
    pub(in super::super) const FORGOTTEN: u64 = 14;
    pub(in super::super) const VERSION_RAISED: u64 = 15;
    /// A client has compacted history.
    pub(in super::super) const LEASE_CALLER: u64 = 16;
    pub(in super::super) const RESULTS_DROPPED: u64 = 17;
    pub(in super::super) const COMPACTED: u64 = 30;
    /// A row of the users, roles and tokens was changed.
    pub(in super::super) const AUTH_ROW: u64 = 40;
    pub(in super::super) const HOLD: u64 = 50;
}

/// A hash over a chain of effects.
///
/// Each step takes sixteen bytes through one 64 x 64 -> 128 bit multiplication, which costs far less than the
/// memtable update that it describes. The hash detects divergence, not manipulation. Each step adds the old
/// state after the multiplication; otherwise an input equal to the constant would multiply by zero and erase
/// all earlier effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EffectsHash(u64);

/// Fractional digits of the square roots of 2 and 3: arbitrary odd numbers with about half of their bits set.
const FIRST: u64 = 0x6a09_e667_f3bc_c909;
const SECOND: u64 = 0xbb67_ae85_84ca_a73b;

impl EffectsHash {
    pub(super) const EMPTY: EffectsHash = EffectsHash(FIRST);

    /// Continues a chain from a stored value.
    pub(super) fn restored(value: u64) -> EffectsHash {
        EffectsHash(value)
    }

    pub(super) fn value(self) -> u64 {
        self.0
    }

    /// Adds two numbers to the chain.
    pub(super) fn add(&mut self, first: u64, second: u64) {
        let product = u128::from(first ^ self.0) * u128::from(second ^ SECOND);
        let folded = (product as u64) ^ ((product >> 64) as u64);
        self.0 = folded.wrapping_add(self.0.rotate_left(23));
    }

    /// Adds bytes and their length, so that ("ab", "c") differs from ("a", "bc").
    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.add(bytes.len() as u64, FIRST);
        let (blocks, rest) = bytes.as_chunks::<16>();
        for block in blocks {
            self.add_block(block);
        }
        if !rest.is_empty() {
            let mut block = [0; 16];
            block[..rest.len()].copy_from_slice(rest);
            self.add_block(&block);
        }
    }

    /// Reads the block as little-endian on every machine, because replicas with different processors compare
    /// hashes.
    fn add_block(&mut self, block: &[u8; 16]) {
        let number = u128::from_le_bytes(*block);
        self.add(number as u64, (number >> 64) as u64);
    }
}
