//! `kvctl archive extract`: sorts a full backup and the changes after it, and writes the result.

use std::io;
use std::path::Path;
use std::time::Duration;

use raftkv_client::{KeyValue, Lifetime, Revision};
use raftkv_protocol::archive::{StatePart, StateRecord};
use raftkv_tls::encryption::{PublicKeys, SecretKeys};

use super::backup_file::{self, AsOf};
use super::catalog::{Catalog, Problems};
use super::cut::Cut;
use super::error::{ArchiveError, damage_in, damaged, lock_in};
use super::files::{Records, Segments};
use super::format::{Folder, Trailer};
use super::plan::{Chain, Point, Scope, Target};
use super::revocations;
use super::search;
use super::sorter::{Effect, Sorter};
use super::storage::{Listed, Storage};
use crate::commands::backups::export;
use crate::outcome::Trouble;
use crate::output::copy::Copy;
use crate::output::progress;

/// Size of the records in a part of a state file, in bytes, and the number of its leases.
const PART_BYTES: usize = 1 << 20;
const PART_LEASES: usize = 50_000;

/// A request for a state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extract<'a> {
    pub(super) target: Target,
    /// The keys of an export; `None`: the file is for `server restore`.
    pub(super) prefix: Option<&'a [u8]>,
    pub(super) file: &'a Path,
    pub(super) temporary: &'a Path,
    pub(super) keys: &'a SecretKeys,
    pub(super) encrypt_to: Option<&'a PublicKeys>,
    /// True if the users stay as they were at the target.
    pub(super) keeps_access: bool,
}

/// A state that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extracted {
    pub(super) point: Point,
    pub(super) counts: Counts,
}

/// The numbers of keys in a written state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) keys: u64,
    /// Number of keys that an export lacks, because their time to live is over.
    pub(super) left_out: u64,
}

impl Extract<'_> {
    /// Writes the state.
    pub(super) async fn run(&self, storage: &impl Storage) -> Result<Extracted, Trouble> {
        let Target::Time(time_us) = self.target else {
            return self.run_from(storage, None).await;
        };
        let shown = progress::activity("looking for the time");
        let found = search::find(storage, self.keys, time_us, self.scope()).await?;
        shown.finish_and_clear();
        let target = Target::Pass(found.pass);
        let extracted = Extract { target, ..*self }
            .run_from(storage, Some(found.catalog))
            .await?;
        if let Some(warning) = found.warning {
            eprintln!("kvctl: warning: {warning}");
        }
        Ok(extracted)
    }

    /// Writes the keys with the prefix from the file of a backup, and returns their revision.
    pub(super) fn run_on_file(&self, backup: &Path, prefix: &[u8]) -> Result<(Revision, Counts), Trouble> {
        let mut sorter = self.sorter();
        let as_of = backup_file::read(backup, self.keys, |record| self.sort(&mut sorter, record.into()))?;
        Ok((as_of.revision, self.write_export(prefix, as_of, sorter)?))
    }

    /// Begins with the `listed` files. After each damaged file it looks for other files that have the state.
    async fn run_from(
        &self,
        storage: &impl Storage,
        mut listed: Option<Catalog>,
    ) -> Result<Extracted, Trouble> {
        let (mut problems, mut near) = (Problems::default(), Some(self.target));
        let mut locked = None;
        loop {
            let shown = progress::activity("listing the archive");
            let catalog = match listed.take() {
                Some(catalog) => catalog,
                None => {
                    Catalog::open(storage, near.map_or(Scope::All, self.scope()), problems.clone()).await?
                }
            };
            shown.finish_and_clear();
            let chain = match catalog.choose(self.target) {
                Ok(chain) => chain,
                Err(_) if near.take().is_some() => continue,
                Err(unusable) => return Err(locked.unwrap_or(ArchiveError::Unusable(unusable)).into()),
            };
            let files = catalog.unbroken_from(chain.backup.number);
            let files = &files[..files.partition_point(|file| file.number <= chain.last.number)];
            let mut stored = catalog.backups.iter().copied();
            let stored = stored.find(|backup| backup.number == chain.backup.number);
            let mut sorter = self.sorter();
            let sources = (stored.unwrap_or(chain.backup), files);
            let cut = self.read(storage, (&chain, sources), &mut sorter).await;
            // The revision of a full backup can be older than its keys. No other target has files with older keys.
            if let Some((name, reason)) = lock_in(&cut)
                && name == Folder::Full.file(chain.backup.number)
                && self.target == Target::Revision(chain.backup.revision)
            {
                locked.get_or_insert(ArchiveError::Locked { name, reason });
                problems.0.insert(name, "it is encrypted");
                continue;
            }
            match damage_in(&cut) {
                Some((name, reason)) => {
                    eprintln!("kvctl: {name} is unusable: {reason}");
                    problems.0.insert(name, reason);
                }
                None => {
                    let mut cut = cut?;
                    if self.prefix.is_none() && self.target != Target::Newest && !self.keeps_access {
                        revocations::revoke(storage, (&catalog, self.keys), &mut cut).await?;
                    }
                    return self.write(cut, sorter);
                }
            }
        }
    }

    /// Passes the records of the full backup to the sorter, and then the changes up to the target.
    async fn read(
        &self,
        storage: &impl Storage,
        (chain, (backup, files)): (&Chain, (Trailer, &[Listed])),
        sorter: &mut Sorter,
    ) -> Result<Cut, Trouble> {
        let backup_bytes = chain.backup.size_bytes;
        let bar = progress::task(
            "reading",
            backup_bytes + files.iter().map(|file| file.size_bytes).sum::<u64>(),
        );
        let mut push = |effect: Effect| self.sort(sorter, effect);
        let mut records = Records::new(storage, backup, self.keys);
        while let Some(block) = records.next().await? {
            block.into_iter().map(Effect::from).try_for_each(&mut push)?;
            bar.set_position(records.read_bytes);
        }
        drop(records);
        let (mut cut, mut segments) = (
            Cut::new(chain, self.target),
            Segments::new(storage, files, self.keys),
        );
        while !cut.is_done()
            && let Some(segment) = segments.next().await
        {
            if (damage_in(&segment).is_some() || lock_in(&segment).is_some()) && cut.has_state() {
                break;
            }
            let segment = segment?;
            let name = Folder::Changes.file(segment.header.number);
            let changes = cut.take(segment).map_err(damaged(name))?;
            changes.into_iter().map(Effect::from).try_for_each(&mut push)?;
            bar.set_position(backup_bytes + segments.read_bytes);
        }
        Ok(cut)
    }

    /// An export has no users, so it needs none of the later revocations.
    fn scope(&self) -> fn(Target) -> Scope {
        match self.prefix {
            Some(_) => Scope::Around,
            None => Scope::From,
        }
    }

    fn sorter(&self) -> Sorter {
        let is_secret = !self.keys.is_empty() || self.encrypt_to.is_some();
        Sorter::new(self.temporary, is_secret)
    }

    /// Passes an effect to the sorter, if its key is wanted.
    fn sort(&self, sorter: &mut Sorter, effect: Effect) -> Result<(), Trouble> {
        match self.prefix.is_none_or(|prefix| effect.key.starts_with(prefix)) {
            true => sorter.push(effect).map_err(|error| self.temporary_failed(error)),
            false => Ok(()),
        }
    }

    /// Passes the records to `take`, in the order of their keys.
    fn drain(
        &self,
        sorter: Sorter,
        mut take: impl FnMut(StateRecord) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        let bar = progress::keys(None);
        for effect in sorter.finish().map_err(|error| self.temporary_failed(error))? {
            if let Some(state) = effect
                .map_err(|error| self.temporary_failed(error))?
                .into_record()
            {
                bar.inc(1);
                take(state)?;
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    fn write(&self, cut: Cut, sorter: Sorter) -> Result<Extracted, Trouble> {
        let point = cut.point();
        let as_of = AsOf {
            revision: point.revision,
            log_time_us: cut.log_time_us(),
        };
        let counts = match self.prefix {
            Some(prefix) => self.write_export(prefix, as_of, sorter)?,
            None => self.write_state(cut, sorter)?,
        };
        Ok(Extracted { point, counts })
    }

    fn write_export(&self, prefix: &[u8], as_of: AsOf, sorter: Sorter) -> Result<Counts, Trouble> {
        let (mut copy, mut counts) = (
            Copy::encrypted(Some(self.file), self.encrypt_to)?,
            Counts::default(),
        );
        copy.push(&export::first_line(as_of.revision, prefix))?;
        self.drain(
            sorter,
            |StateRecord {
                 key,
                 record,
                 deadline_us,
             }| {
                let lifetime = match deadline_us.map(|at_us| at_us.saturating_sub(as_of.log_time_us) / 1000) {
                    Some(0) => {
                        counts.left_out += 1;
                        return Ok(());
                    }
                    Some(ms) => Lifetime::Remaining(Duration::from_millis(ms)),
                    None => Lifetime::Unlimited,
                };
                counts.keys += 1;
                copy.push(&export::line(&KeyValue { key, record }, lifetime))
            },
        )?;
        copy.push(&export::last_line(counts.keys, as_of.revision))?;
        copy.finish().map(|()| counts)
    }

    fn write_state(&self, mut cut: Cut, sorter: Sorter) -> Result<Counts, Trouble> {
        let (mut copy, mut counts) = (
            Copy::encrypted(Some(self.file), self.encrypt_to)?,
            Counts::default(),
        );
        copy.push(&StatePart::header())?;
        let (mut part, mut part_bytes) = (Vec::new(), 0);
        self.drain(sorter, |state| {
            counts.keys += 1;
            if let Some(id) = state.record.lease {
                cut.need_lease(id);
            }
            part_bytes += state.key.len() + state.record.value.len() + size_of_val(&state);
            part.push(state);
            if part_bytes < PART_BYTES {
                return Ok(());
            }
            part_bytes = 0;
            copy.push(&StatePart::Records(std::mem::take(&mut part)).encode())
        })?;
        copy.push(&StatePart::Records(part).encode())?;
        let time_us = cut.point().time_us;
        let (leases, summary) = cut.finish(counts.keys);
        for part in leases.chunks(PART_LEASES) {
            copy.push(&StatePart::encode_leases(part))?;
        }
        copy.push(&summary.encode_at(time_us))?;
        copy.finish().map(|()| counts)
    }

    fn temporary_failed(&self, source: io::Error) -> Trouble {
        let directory = self.temporary.to_owned();
        ArchiveError::Temporary { directory, source }.into()
    }
}
