//! Undo: stores the pages of differences, then takes them back in as few transactions as possible.

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    At, DiffPage, Difference, Failure, KeySpan, MAX_PAGE_CHANGES, Request, Revision, Revisions, UndoAction,
    UndoBatch, UndoCapacity, UndoEffect, UndoOptions, UndoReader, UndoStep, undo_permission_check,
};

use super::plan::{Plan, unusable};
use crate::client::Client;
use crate::delete_range::NEEDS_ALL;
use crate::error::Error;
use crate::request::NO_LIMITS;

/// Undo of changes; see [`Client::undo`] and [`Diff::undo`](super::Diff::undo).
///
/// An undo that fits into one transaction, of about 25,000 keys or 8 MiB, has one page and writes one revision. A
/// larger one has a page for each transaction, and other clients can see the state between them.
///
/// Before its first write the undo reads all differences into a plan, so it can finish whatever happens to
/// history. A plan above 16 MiB is a temporary file in [`std::env::temp_dir`]; see also [`Undo::plan_file`].
#[derive(Clone, Debug)]
#[must_use = "an undo is carried out by `next_page`"]
pub struct Undo<'a> {
    client: &'a Client,
    /// The position after the pages that are planned, or without a plan, after those that are taken back.
    reader: Result<UndoReader, Failure>,
    options: UndoOptions,
    allows_all: bool,
    /// `None` until the node was asked for its limits and for the rights of the client.
    capacity: Option<UndoCapacity>,
    file: Option<Arc<File>>,
    plan: Option<Plan>,
    /// Number of pages in the plan.
    planned: usize,
    /// Number of pages of the plan that are taken back.
    done: usize,
    is_first_page: bool,
    written: Revisions,
}

/// Result of one transaction of an undo.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndoPage {
    /// The revision before the first one that is taken back.
    pub to: Revision,
    /// Last revision that is taken back.
    pub until: Revision,
    /// The store's revision after the transaction.
    pub revision: Revision,
    /// The differences in key order, each with the effect on its key.
    pub keys: Vec<(Difference, UndoAction)>,
    /// The keys whose later change is overwritten because of [`Undo::force`], in order. Their differences do not
    /// show that change.
    pub forced: Vec<Bytes>,
    /// The keys that a client has changed and that are not put back, in order. The undo has fully succeeded only if
    /// no page has such keys. Keys that have merely expired, or come and gone with their leases, are not among them.
    pub unrestored: Vec<Bytes>,
    /// True if the whole undo fits into one transaction.
    pub is_atomic: bool,
    /// The ranges that the undo covers, if the client lacks the rights for the other requested keys.
    pub limited_to: Option<Vec<KeySpan>>,
}

impl<'a> Undo<'a> {
    pub(super) fn new(client: &'a Client, reader: Result<UndoReader, Failure>) -> Undo<'a> {
        Undo {
            client,
            reader,
            options: UndoOptions::default(),
            allows_all: false,
            capacity: None,
            file: None,
            plan: None,
            planned: 0,
            done: 0,
            is_first_page: true,
            written: Revisions::default(),
        }
    }

    /// Writes the keys. Default: a dry run, which only reports the effects.
    pub fn apply(mut self, apply: bool) -> Undo<'a> {
        self.options.apply = apply;
        self
    }

    /// Also overwrites keys that have changed again since. Default: they are skipped as [`UndoAction::Conflict`].
    pub fn force(mut self, force: bool) -> Undo<'a> {
        self.options.force = force;
        self
    }

    /// Confirms a diff whose prefix or start is empty. Without this call, only a dry run of it is allowed.
    pub fn all(mut self) -> Undo<'a> {
        self.allows_all = true;
        self
    }

    /// Keeps the plan in this file, which must be open for reading and writing. If the file contains the plan
    /// of the same undo, that replaces history. So another process can complete an undo that has stopped.
    /// It has no effect once the plan is started.
    pub fn plan_file(mut self, file: File) -> Undo<'a> {
        self.file = Some(Arc::new(file));
        self
    }

    /// The revisions that the undo has written so far. [`Client::undo`] takes them back. A write whose outcome is
    /// unknown is not among them.
    #[must_use]
    pub fn written(&self) -> &Revisions {
        &self.written
    }

    /// Adds up to 1,000 differences to the plan and returns them; `None` when the plan is complete. This changes no
    /// key. [`Undo::next_page`] completes the plan itself, so the call is only needed to report progress.
    ///
    /// # Errors
    /// The same as [`Diff::next_page`](super::Diff::next_page). [`Error::Rejected`] with `permission_denied` if the
    /// client may not write a key, with `no_space` if the plan cannot be stored, and with `bad_request` if the file
    /// of [`Undo::plan_file`] has other content, or the undo needs [`Undo::all`].
    pub async fn plan_page(&mut self) -> Result<Option<DiffPage>, Error> {
        let (mut reader, _) = self.prepare().await?;
        if reader.is_at_end() {
            return Ok(None);
        }
        let plan = self.open_plan(&reader).await?;
        let page = match plan.page(self.planned).await? {
            Some(page) => pass(&mut reader, page)?,
            None => {
                let mut advanced = reader.clone();
                let page = self.read(&mut advanced).await?;
                match plan.store(self.planned, page.clone()).await? {
                    Some(stored) => pass(&mut reader, stored)?,
                    None => {
                        reader = advanced;
                        page
                    }
                }
            }
        };
        // The first page is part of the first transaction, so it needs no check of permissions and no sync.
        if self.options.apply && self.planned > 0 {
            let check = undo_permission_check(&page.differences, &NO_LIMITS).map_err(Error::Rejected)?;
            self.client.ask_without_change(Request::Write(check)).await?;
            if page.cursor.is_none() {
                plan.sync().await?;
            }
        }
        self.reader = Ok(reader);
        self.planned += 1;
        Ok(Some(page))
    }

    /// Takes back the keys of the next transaction; `None` after the last one. After an error the call can be
    /// repeated, also after an unknown outcome.
    ///
    /// # Errors
    /// The same as [`Undo::plan_page`] and [`Client::transact`].
    pub async fn next_page(&mut self) -> Result<Option<UndoPage>, Error> {
        if self.options.apply || self.file.is_some() || self.plan.is_some() {
            while self.plan_page().await?.is_some() {}
        }
        let (mut reader, capacity) = self.prepare().await?;
        let batch = self.next_batch(&mut reader, capacity).await?;
        let (pages, Some(page)) = (batch.pages(), batch.finish()) else {
            return Ok(None);
        };
        let subject = reader.subject();
        let mut step = UndoStep::new(self.options, capacity, subject, &page.differences);
        let completed = self.client.complete(&mut step).await;
        self.written.extend(step.written().ranges());
        completed?;
        let keys_with = |has: fn(&UndoEffect) -> bool| {
            let keys = page.differences.iter().zip(step.effects());
            keys.filter(|(_, effect)| has(effect))
                .map(|(one, _)| one.key.clone())
                .collect()
        };
        let actions = Vec::from_iter(step.effects().iter().map(|effect| effect.action));
        let result = UndoPage {
            to: page.from,
            until: page.to,
            revision: step.revision(),
            forced: keys_with(|effect| effect.is_forced),
            unrestored: keys_with(|effect| effect.is_unrestored),
            is_atomic: self.is_first_page && page.cursor.is_none() && step.is_atomic(),
            limited_to: subject.is_limited().then(|| subject.spans().to_vec()),
            keys: page.differences.into_iter().zip(actions).collect(),
        };
        (self.reader, self.is_first_page) = (Ok(reader), false);
        if self.plan.is_some() {
            self.done += pages;
        }
        Ok(Some(result))
    }

    /// Returns a copy of the reader, which replaces the original only after a success, and the size of a transaction.
    async fn prepare(&mut self) -> Result<(UndoReader, UndoCapacity), Error> {
        let mut reader = self.reader.clone().map_err(Error::Rejected)?;
        if self.options.apply && reader.subject().is_wide() && !self.allows_all {
            return Err(Error::bad_request(NEEDS_ALL));
        }
        if let Some(capacity) = self.capacity {
            return Ok((reader, capacity));
        }
        if reader.subject().is_listed() {
            let own = self.client.identity().await?;
            reader.limit_to((&own.reads, &own.writes));
        }
        let mut capacity = self.client.undo_capacity().await?;
        if reader.limit < MAX_PAGE_CHANGES {
            capacity.keys = reader.limit as usize;
        }
        (self.reader, self.capacity) = (Ok(reader.clone()), Some(capacity));
        Ok((reader, capacity))
    }

    /// Joins the next pages of the plan, or without one, those of the reader.
    async fn next_batch(&self, reader: &mut UndoReader, capacity: UndoCapacity) -> Result<UndoBatch, Error> {
        let mut batch = UndoBatch::new(capacity);
        loop {
            let mut advanced = reader.clone();
            let page = match &self.plan {
                Some(plan) => plan.page(self.done + batch.pages()).await?,
                None if reader.is_at_end() => None,
                None => Some(self.read(&mut advanced).await?),
            };
            if !page.is_some_and(|page| batch.add(page)) {
                return Ok(batch);
            }
            *reader = advanced;
        }
    }

    async fn read(&self, reader: &mut UndoReader) -> Result<DiffPage, Error> {
        self.client.complete(reader).await?;
        reader.take_page().map_err(Error::Rejected)
    }

    async fn open_plan(&mut self, reader: &UndoReader) -> Result<Plan, Error> {
        if let Some(plan) = &self.plan {
            return Ok(plan.clone());
        }
        let cluster = match self.file {
            Some(_) => self.client.status().await?.cluster,
            None => None,
        };
        let plan = Plan::open(self.file.clone(), cluster, reader.subject().clone()).await?;
        Ok(self.plan.insert(plan).clone())
    }
}

/// Continues after a stored page, if it has the requested revisions.
fn pass(reader: &mut UndoReader, page: DiffPage) -> Result<DiffPage, Error> {
    let (subject, from, to) = (reader.subject(), page.from, page.to);
    let is_other = matches!(subject.from, At::Revision(wanted) if wanted != from)
        || subject.to.is_some_and(|wanted| wanted != to);
    if is_other {
        return Err(unusable(format_args!("it returns from revision {to} to {from}")));
    }
    reader.pass(&page).map_err(unusable)?;
    Ok(page)
}
