//! What a data directory remembers about damage to its state.

use raftkv_store::StoreNumber;

/// Maximum number of repairs within a day. More damage suggests a failing disk.
pub(crate) const MAX_REPAIRS: usize = 3;

/// The stored record of damage to the state; see `raftkv_node::data_directory::damage_record`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamageRecord {
    /// The stores up to this number are damaged; `None`: the last repair is complete.
    pub store: Option<StoreNumber>,
    /// Whether the limit of repairs was reached, so that the state is not fetched.
    pub is_stopped: bool,
    /// Starts of the last repairs in microseconds since 1970, oldest first; 0: none.
    pub began_us: [u64; MAX_REPAIRS],
    /// The latest damage.
    pub cause: String,
    /// Whether that was `EIO`. An outage of network storage gives that too, so it says nothing about the disk.
    pub is_read_error: bool,
}

/// What a reader of the state has met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Damage,
    /// See [`DamageRecord::is_read_error`].
    ReadError,
}

impl DamageRecord {
    /// Chooses the number of the empty store that takes the place of one that cannot be opened. `current` is the
    /// number of that one, if it is known, and `highest` the highest one on the disk. Stores from the result on are
    /// leftovers of this repair.
    pub fn stand_in(&mut self, current: Option<StoreNumber>, highest: Option<StoreNumber>) -> StoreNumber {
        let marked = self.store.filter(|marked| current <= Some(*marked));
        let damaged = marked.or(highest.max(current)).unwrap_or(StoreNumber::FIRST);
        let number = StoreNumber(damaged.0 + 1);
        // A repair that a restart has interrupted is not counted again.
        self.store = marked.map(|_| number);
        number
    }
}
