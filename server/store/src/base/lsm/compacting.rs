//! Control of a running compaction, called for each row. Stops the compaction before it uses disk space that
//! log and flushes need (it writes new tables completely before the old ones are deleted), and syncs its
//! output in small portions. While a compaction merges, ingestions can change the list of tables.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use raftkv_log::disk::free_bytes_of;

use super::commits::Turn;
use super::config::BaseConfig;
use super::growing::GrowingTables;
use super::tombstones::Pacing;

/// Interval between two checks of the free disk space, in bytes of merged rows. The first check is before the
/// first row.
const BYTES_A_LOOK: usize = 1 << 20;

/// Multiple of its reserve below which a compaction and a flush take turns. If the flush ended the compaction instead, a stream
/// of deletes would prevent each merge, and fill the disk with tombstones.
pub(super) const RESERVES_BESIDE_A_FLUSH: u64 = 4;

/// Creates a [`Compaction`] filter for each compaction. The filter keeps every row.
pub(super) struct Compactions {
    directory: PathBuf,
    config: BaseConfig,
    /// Locked during an ingestion.
    ingesting: Arc<Mutex<()>>,
    turn: Arc<Turn>,
    pacing: Arc<Pacing>,
}

impl Compactions {
    /// Creates the factory. Compactions leave their reserve free on the disk of `directory`.
    pub(super) fn new(
        directory: &Path,
        config: &BaseConfig,
        ingesting: Arc<Mutex<()>>,
        turn: Arc<Turn>,
        pacing: Arc<Pacing>,
    ) -> Compactions {
        Compactions {
            directory: directory.to_owned(),
            config: config.clone(),
            ingesting,
            turn,
            pacing,
        }
    }
}

/// Free space on the disk of `directory`, in bytes.
pub(super) fn free_bytes(directory: &Path) -> io::Result<u64> {
    Ok(free_bytes_of(&rustix::fs::statvfs(directory)?))
}

impl Factory for Compactions {
    fn name(&self) -> &str {
        "disk space and syncs"
    }

    /// Called only for compactions that merge tables, not for those that only move them.
    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        self.turn.end();
        Box::new(Compaction {
            turn: Arc::clone(&self.turn),
            directory: self.directory.clone(),
            growing: GrowingTables::new(&self.directory).ok(),
            config: self.config.clone(),
            ingesting: Arc::clone(&self.ingesting),
            merged_bytes: 0,
            index_bytes: 0,
            pacing: Arc::clone(&self.pacing),
            unlooked_bytes: BYTES_A_LOOK,
        })
    }
}

struct Compaction {
    directory: PathBuf,
    /// Tables to sync while they grow; `None` if they could not be listed. Each table is then synced only
    /// once, at its end.
    growing: Option<GrowingTables>,
    config: BaseConfig,
    ingesting: Arc<Mutex<()>>,
    merged_bytes: u64,
    /// Estimate for the index of a table, which is written at once at its end. It has a key for each block.
    index_bytes: u64,
    pacing: Arc<Pacing>,
    unlooked_bytes: usize,
    turn: Arc<Turn>,
}

impl Compaction {
    /// Fails if there is not enough free disk space. On a tight disk it first lets a running ingestion end.
    fn check(&self) -> io::Result<()> {
        let has_room = |reserves: u64| {
            let free_bytes = free_bytes(&self.directory)?.saturating_sub(self.index_bytes);
            io::Result::Ok(free_bytes >= self.config.compaction_reserve_bytes.saturating_mul(reserves))
        };
        if has_room(RESERVES_BESIDE_A_FLUSH)? {
            return Ok(());
        }
        let _alone = self.ingesting.lock();
        has_room(1)?
            .then_some(())
            .ok_or(io::ErrorKind::StorageFull.into())
    }
}

impl CompactionFilter for Compaction {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.unlooked_bytes >= BYTES_A_LOOK {
            let bytes = std::mem::take(&mut self.unlooked_bytes);
            self.check()?;
            if self.pacing.merged(bytes as u64).is_break() {
                // Reported like a full disk, so that the compaction can be retried later.
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
        }
        let bytes = item.key().len() + item.value()?.len();
        self.unlooked_bytes += bytes;
        self.merged_bytes += bytes as u64;
        if self.merged_bytes <= self.config.table_size_bytes {
            let block_bytes = bytes.max(self.config.block_size_bytes as usize);
            self.index_bytes += (item.key().len() * bytes / block_bytes) as u64;
        }
        if let Some(growing) = &mut self.growing {
            growing.wrote(bytes)?;
        }
        Ok(Verdict::Keep)
    }

    /// Called after all rows are merged. The engine holds no lock at this point and changes the list of
    /// tables next.
    fn finish(self: Box<Self>) {
        self.turn.begin_or_unwind();
    }
}
