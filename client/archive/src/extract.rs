//! Finds the files of a state, and sorts a full backup and the changes after it.

use std::io;
use std::path::Path;

use raftkv_protocol::archive::StateRecord;
use raftkv_tls::encryption::SecretKeys;

use super::backup_file;
use super::catalog::{Catalog, Problems};
use super::cut::Cut;
use super::error::{ArchiveError, damage_in, damaged, lock_in};
use super::files::{Records, Segments};
use super::format::{Folder, Trailer};
use super::observer::{Observer, Work};
use super::plan::{Chain, Scope, Target};
use super::revocations;
use super::search;
use super::sorter::{Effect, Sorter};
use super::state::{SortedKeys, State};
use super::storage::{Listed, Storage};

/// A request for a state.
#[derive(Clone, Copy, Debug)]
pub struct Extract<'a> {
    /// The state that is wanted.
    pub target: Target,
    /// The keys of an export; `None`: the whole state, for `server restore`.
    pub prefix: Option<&'a [u8]>,
    /// The directory in which the keys are sorted.
    pub temporary: &'a Path,
    /// The keys that open encrypted files.
    pub keys: &'a SecretKeys,
    /// True if the result will be encrypted, so that the temporary files must be too.
    pub is_secret: bool,
    /// True if the users stay as they were at the target.
    pub keeps_access: bool,
    /// Gets the warnings and the progress.
    pub observer: &'a dyn Observer,
}

impl<'a> Extract<'a> {
    /// Reads the state.
    pub(crate) async fn run(&self, storage: &impl Storage) -> Result<State<'a>, ArchiveError> {
        let Target::Time(time_us) = self.target else {
            return self.run_from(storage, None).await;
        };
        let shown = self.observer.progress(Work::Activity("looking for the time"));
        let found = search::find(storage, self.keys, time_us, self.scope()).await?;
        shown.finish_and_clear();
        let target = Target::Pass(found.pass);
        let state = Extract { target, ..*self }
            .run_from(storage, Some(found.catalog))
            .await?;
        if let Some(warning) = found.warning {
            self.observer.say(&format!("warning: {warning}"));
        }
        Ok(state)
    }

    /// Reads the keys from the file of a backup or of another extract, which has only one state.
    ///
    /// # Errors
    /// If the file or the temporary directory is unusable.
    pub fn read_file(&self, backup: &Path) -> Result<SortedKeys<'a>, ArchiveError> {
        let mut sorter = self.sorter();
        let sort = |record: StateRecord| self.sort(&mut sorter, record.into());
        let as_of = backup_file::read(backup, self.keys, self.observer, sort)?;
        Ok(SortedKeys::new(*self, sorter, as_of))
    }

    /// Begins with the `listed` files. After each damaged file it looks for other files that have the state.
    async fn run_from(
        &self,
        storage: &impl Storage,
        mut listed: Option<Catalog>,
    ) -> Result<State<'a>, ArchiveError> {
        let (mut problems, mut near) = (Problems::default(), Some(self.target));
        let mut locked = None;
        loop {
            let shown = self.observer.progress(Work::Activity("listing the archive"));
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
                Err(unusable) => return Err(locked.unwrap_or(ArchiveError::Unusable(unusable))),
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
                    self.observer.say(&format!("{name} is unusable: {reason}"));
                    problems.0.insert(name, reason);
                }
                None => {
                    let mut cut = cut?;
                    if self.prefix.is_none() && self.target != Target::Newest && !self.keeps_access {
                        revocations::revoke(storage, (&catalog, self.keys), &mut cut, self.observer).await?;
                    }
                    return Ok(State::new(*self, sorter, cut));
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
    ) -> Result<Cut, ArchiveError> {
        let backup_bytes = chain.backup.size_bytes;
        let total_bytes = backup_bytes + files.iter().map(|file| file.size_bytes).sum::<u64>();
        let bar = self.observer.progress(Work::Task("reading", total_bytes));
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
        let is_secret = !self.keys.is_empty() || self.is_secret;
        Sorter::new(self.temporary, is_secret)
    }

    /// Passes an effect to the sorter, if its key is wanted.
    fn sort(&self, sorter: &mut Sorter, effect: Effect) -> Result<(), ArchiveError> {
        match self.prefix.is_none_or(|prefix| effect.key.starts_with(prefix)) {
            true => sorter.push(effect).map_err(|error| self.temporary_failed(error)),
            false => Ok(()),
        }
    }

    pub(crate) fn temporary_failed(&self, source: io::Error) -> ArchiveError {
        let directory = self.temporary.to_owned();
        ArchiveError::Temporary { directory, source }
    }
}
