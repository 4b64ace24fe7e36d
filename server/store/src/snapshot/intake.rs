//! Receives a snapshot in the way that the free disk space allows.
//!
//! 1. A complete copy with history, if it leaves the reserve free (`receiver.rs`).
//! 2. Otherwise only the difference from the current store, without history (`difference.rs`).
//! 3. Otherwise nothing: the result is [`NO_FREE_SPACE`].
//!
//! Both ways fill a new store and never change the current one, so a crash or a full disk costs only the new
//! store. The sender need not know the way: the receiver chooses each position.

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_raft::EntryId;

use super::difference::Difference;
use super::free_space::{self, Shortage};
use super::metadata_copy::copy_flush;
use super::part::{Position, positions_of};
use super::receiver::{Receiver, Taken};
use super::size::announced_bytes;
use crate::base::Base;
use crate::{StoreError, StoreNumber};

/// Reason in [`Taken::Broken`] for a valid snapshot that does not fit on the disk.
pub const NO_FREE_SPACE: &str = raftkv_protocol::Reason::NoFreeSpace.text();

/// A difference can always take this fraction of the free space, also of the reserve: it may bring the deletes
/// that a nearly full disk needs. Below half of the reserve it must do so, or a series of them would fill the disk.
const MIN_OF_FREE: u64 = 8;

/// The same for a node that is below its reserve already. The leader's last deletes, of up to a quarter of the reserve, are not in its
/// snapshot yet. A node that has stopped at half of its reserve must be able to store those keys, or it would not get the earlier
/// deletes either.
const MIN_OF_FREE_IF_LOW: u64 = 2;

/// The stores in a data directory.
pub trait Stores {
    /// Type of their LSM stores.
    type Base: Base;

    /// Creates the empty LSM store of `store`.
    ///
    /// # Errors
    /// If the disk fails.
    fn create(&self, store: StoreNumber) -> Result<Self::Base, StoreError>;

    /// Creates the LSM store of `store` with the rows of the current one, as far as that takes no disk space.
    /// Later changes of one store do not affect the other.
    ///
    /// # Errors
    /// If the disk fails.
    fn fork(&self, store: StoreNumber) -> Result<Self::Base, StoreError>;

    /// Deletes all files of `store`, which is not the current one.
    fn remove(&self, store: StoreNumber);
}

enum Way<B: Base, D: Disk> {
    Complete(Box<Receiver<B, D>>),
    Difference(Box<Difference<B, D>>),
}

/// A snapshot that is being received.
pub struct Intake<B: Base, D: Disk> {
    disk: D,
    store: StoreNumber,
    last: EntryId,
    reserve_bytes: u64,
    size_bytes: Option<u64>,
    /// Set once a complete copy is known not to fit.
    is_tight: bool,
    /// `None` until the first part.
    way: Option<Way<B, D>>,
}

impl<B: Base, D: Disk> Intake<B, D> {
    /// Prepares to fill store `store` with a snapshot that ends with the entry `last`.
    pub fn new(disk: D, store: StoreNumber, last: EntryId, reserve_bytes: u64) -> Intake<B, D> {
        Intake {
            disk,
            store,
            last,
            reserve_bytes,
            size_bytes: None,
            is_tight: false,
            way: None,
        }
    }

    /// Returns whether the snapshot is received as a difference, without history.
    #[must_use]
    pub fn omits_history(&self) -> bool {
        self.is_tight
    }

    /// The missing space, after [`NO_FREE_SPACE`].
    #[must_use]
    pub fn shortage(&self) -> Shortage {
        Shortage {
            free_bytes: free_space::free_bytes(&self.disk),
            reserve_bytes: self.reserve_bytes,
            size_bytes: self.size_bytes,
        }
    }

    /// Processes a part, like [`Receiver::take`]. The next position can be the start again. After [`NO_FREE_SPACE`]
    /// the new store is removed.
    ///
    /// # Errors
    /// If the disk or an LSM store fails for another reason than a lack of space.
    pub fn take(&mut self, stores: &impl Stores<Base = B>, part: &Bytes) -> Result<Taken<B, D>, StoreError> {
        Ok(self
            .take_if_it_fits(stores, part)?
            .unwrap_or(Taken::Broken(NO_FREE_SPACE)))
    }

    /// Like [`Intake::take`]; `None`: the snapshot does not fit on the disk.
    pub fn take_if_it_fits(
        &mut self,
        stores: &impl Stores<Base = B>,
        part: &Bytes,
    ) -> Result<Option<Taken<B, D>>, StoreError> {
        loop {
            match self.try_take(stores, part) {
                // The content of the failed file is unknown (R37), but nothing reads it again.
                Err(error) if error.is_full() => {
                    self.way = None;
                    stores.remove(self.store);
                    if std::mem::replace(&mut self.is_tight, true) {
                        return Ok(None);
                    }
                }
                taken => return taken.map(Some),
            }
        }
    }

    fn try_take(&mut self, stores: &impl Stores<Base = B>, part: &Bytes) -> Result<Taken<B, D>, StoreError> {
        if self.way.is_none() && positions_of(part).is_some_and(|(position, _)| position == Position::START) {
            self.size_bytes = announced_bytes(part);
            self.way = Some(self.begin(stores)?);
        }
        let taken = match &mut self.way {
            None => Ok(Taken::Next(Position::START)),
            Some(Way::Complete(receiver)) => receiver.take(part.clone()),
            Some(Way::Difference(difference)) => difference.take(part.clone()),
        }?;
        if let Taken::Whole(received) = &taken {
            copy_flush(&self.disk, (self.store, &received.base), &received.checkpoint)?;
        }
        Ok(taken)
    }

    fn begin(&self, stores: &impl Stores<Base = B>) -> Result<Way<B, D>, StoreError> {
        let (disk, store) = (self.disk.clone(), self.store);
        if !self.is_tight {
            free_space::check(&disk, self.reserve_bytes, self.size_bytes.unwrap_or(0))?;
            let receiver = Receiver::begin(stores.create(store)?, disk, store, self.last)?;
            return Ok(Way::Complete(Box::new(receiver.leaving_free(self.reserve_bytes))));
        }
        let free_bytes = free_space::free_bytes(&disk);
        let parts = match free_bytes < self.reserve_bytes {
            true => MIN_OF_FREE_IF_LOW,
            false => MIN_OF_FREE,
        };
        let floor_bytes = self.reserve_bytes.min(free_bytes - free_bytes / parts);
        let receiver = Receiver::begin(stores.fork(store)?, disk, store, self.last)?;
        let must_shrink = free_bytes < self.reserve_bytes / 2;
        let difference = Difference::begin(receiver.leaving_free(floor_bytes), must_shrink)?;
        Ok(Way::Difference(Box::new(difference)))
    }
}

impl<B: Base, D: Disk> std::fmt::Debug for Intake<B, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Intake")
            .field("store", &self.store)
            .field("is_tight", &self.is_tight)
            .finish_non_exhaustive()
    }
}
