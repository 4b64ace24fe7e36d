//! The directory of an authority.
//!
//! An authority is created only where none of its files exists, and its key is never written again. A directory that an
//! earlier release has made lacks the index, and gets it with the next command. From then on the list says so, which tells
//! a lost index from one that never existed.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use raftkv_tls::internal::RevocationList;
use raftkv_tls::mint::{Authority, Minted};

use super::error::CertificateError;
use super::files::{PUBLIC, Pair, exists, read, replace};
use super::index::{Index, Serial};
use crate::outcome::CommandError;

/// Base name of the authority's own files.
pub(super) const AUTHORITY: &str = "ca";

/// The first line of a list that has an index. Readers of PEM skip it.
const HAS_INDEX: &str = "The file ca.index of the authority records all its certificates.\n";

/// The flags that name the directory.
#[derive(Args, Debug)]
pub(super) struct Directory {
    /// Directory of the files
    #[arg(long = "directory", value_name = "DIR", default_value = "certificates")]
    pub(super) path: PathBuf,
    /// Go on although ca.crl or ca.index is lost. The missing file is built from the other one
    #[arg(long)]
    new_list: bool,
}

impl Directory {
    pub(super) fn authority(&self) -> Pair {
        Pair::of(&self.path, AUTHORITY)
    }

    pub(super) fn list(&self) -> PathBuf {
        self.path.join("ca.crl")
    }

    pub(super) fn index(&self) -> PathBuf {
        self.path.join("ca.index")
    }

    fn has_authority(&self) -> bool {
        self.authority().existing().is_some() || exists(&self.list()) || exists(&self.index())
    }

    /// Waits for other commands in this directory, so that neither loses what the other has revoked.
    fn lock(&self) -> Result<File, CommandError> {
        let locked = std::fs::create_dir_all(&self.path)
            .and_then(|()| File::open(&self.path))
            .and_then(|directory| directory.lock().map(|()| directory));
        locked.map_err(|source| CommandError::WriteFile {
            path: self.path.clone(),
            source,
        })
    }

    /// Creates an authority, unless the directory has a file of one.
    pub(super) fn create_authority(&self) -> Result<(), CommandError> {
        let _lock = self.lock()?;
        if self.has_authority() {
            return Ok(());
        }
        let (authority, minted) = Authority::create()?;
        self.authority().write(&minted)?;
        replace(&self.list(), &authority.revoke_none()?, PUBLIC)
    }

    pub(super) fn open(&self) -> Result<Issuer<'_>, CommandError> {
        if !self.has_authority() {
            return Err(CertificateError::NoAuthority(self.path.clone()).into());
        }
        let (lock, files) = (self.lock()?, self.authority());
        if let Some(missing) = [&files.key, &files.certificate]
            .into_iter()
            .find(|path| !exists(path))
        {
            return Err(CertificateError::Incomplete(missing.clone()).into());
        }
        let authority = Authority::open(&files.read()?).map_err(|source| CertificateError::Unusable {
            path: self.path.clone(),
            source,
        })?;
        let (list, mut index) = (self.read_list(&authority)?, self.read_index()?);
        index
            .revoked
            .extend(list.iter().flat_map(RevocationList::serials).map(Serial::from));
        Ok(Issuer {
            directory: self,
            authority,
            list,
            index,
            _lock: lock,
        })
    }

    /// `None`: the list is unusable, and a new one is wanted.
    fn read_list(&self, authority: &Authority) -> Result<Option<RevocationList>, CertificateError> {
        let path = self.list();
        let text = std::fs::read(&path).and_then(|bytes| Ok(raftkv_tls::text::decode(&bytes)?));
        let text = text.map_err(|error| error.to_string());
        match text.and_then(|text| authority.read_list(&text).map_err(|error| error.to_string())) {
            Err(reason) if !self.new_list => Err(CertificateError::List { path, reason }),
            list => Ok(list.ok()),
        }
    }

    fn read_index(&self) -> Result<Index, CommandError> {
        let path = self.index();
        match exists(&path) {
            true => Index::parse(&read(&path)?).map_err(|line| CertificateError::Index { path, line }.into()),
            false if self.mentions_index() && !self.new_list => Err(CertificateError::LostIndex(path).into()),
            false => Ok(Index::default()),
        }
    }

    fn mentions_index(&self) -> bool {
        read(&self.list()).is_ok_and(|text| text.starts_with(HAS_INDEX))
    }
}

/// An authority with its records. No other command uses the directory meanwhile.
pub(super) struct Issuer<'a> {
    directory: &'a Directory,
    pub(super) authority: Authority,
    /// The content of ca.crl, if that is usable.
    list: Option<RevocationList>,
    index: Index,
    _lock: File,
}

impl Issuer<'_> {
    /// The serial numbers of all recorded certificates of a name.
    pub(super) fn issued(&self, name: &str) -> Option<&BTreeSet<Serial>> {
        self.index.issued.get(name)
    }

    /// The serial numbers in a file with certificates of this authority.
    pub(super) fn serials_in(&self, path: &Path) -> Result<Vec<Serial>, CommandError> {
        let serials = self.authority.serials(&read(path)?);
        let path = path.to_owned();
        serials.map_err(|source| CertificateError::Unusable { path, source }.into())
    }

    /// Records the present certificate of a name, which an earlier release may have issued. Returns whether it was unknown.
    pub(super) fn adopt(&mut self, name: &str) -> Result<bool, CommandError> {
        let mut was_unknown = false;
        for serial in self.serials_in(&Pair::of(&self.directory.path, name).certificate)? {
            was_unknown |= self.index.record(name, serial);
        }
        Ok(was_unknown)
    }

    /// Writes a new certificate. It is recorded first, so that a crash leaves none that cannot be revoked by its name.
    pub(super) fn deliver(mut self, name: &str, minted: &Minted) -> Result<(), CommandError> {
        for serial in self.authority.serials(&minted.certificate)? {
            self.index.record(name, serial);
        }
        self.save()?;
        Pair::of(&self.directory.path, name).write(minted)
    }

    pub(super) fn revoke(mut self, serials: &[Serial]) -> Result<(), CommandError> {
        self.index.revoked.extend(serials.iter().cloned());
        self.save()
    }

    /// Writes the index, and the list if it lacks a revocation.
    fn save(&mut self) -> Result<(), CommandError> {
        replace(&self.directory.index(), &self.index.to_string(), PUBLIC)?;
        let mut is_outdated = self.list.is_none() || !self.directory.mentions_index();
        let list = self.list.get_or_insert_default();
        for serial in &self.index.revoked {
            is_outdated |= list.revoke(serial);
        }
        if is_outdated {
            let text = HAS_INDEX.to_owned() + &self.authority.sign_list(list)?;
            replace(&self.directory.list(), &text, PUBLIC)?;
        }
        Ok(())
    }
}
