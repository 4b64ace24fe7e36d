//! Undo: stores the pages of a diff, then takes them back one by one.

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, CheckedCommand, DiffPage, Difference, HistorySubject, KeySpan, Request, Revision, UndoAction,
    UndoOptions, UndoStep, decode_command, undo_permission_check,
};

use super::Diff;
use super::plan::{Plan, unusable};
use crate::client::unexpected;
use crate::delete_range::NEEDS_ALL;
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

/// Undo of the differences between two revisions; see [`Diff::undo`].
///
/// Each page is one transaction, of up to 1,000 keys or 1 MiB. Other clients can see the state between pages.
///
/// Before its first write the undo reads all differences into a plan, so it can finish whatever happens to
/// history. A plan above 16 MiB is a temporary file in [`std::env::temp_dir`]; see also [`Undo::plan_file`].
#[derive(Clone, Debug)]
#[must_use = "an undo is carried out by `next_page`"]
pub struct Undo<'a> {
    diff: Diff<'a>,
    options: UndoOptions,
    allows_all: bool,
    file: Option<Arc<File>>,
    plan: Option<Plan>,
    /// Number of pages in the plan.
    planned: usize,
    /// Number of pages of the plan that are taken back.
    done: usize,
}

/// Result of one transaction of an undo.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndoPage {
    /// Revision whose state is restored.
    pub to: Revision,
    /// Last revision that is taken back.
    pub until: Revision,
    /// The store's revision after the transaction.
    pub revision: Revision,
    /// The differences in key order, each with the effect on its key.
    pub keys: Vec<(Difference, UndoAction)>,
    /// The keys whose change after `until` is overwritten because of [`Undo::force`], in order. Their
    /// differences do not show that change.
    pub forced: Vec<Bytes>,
}

impl<'a> Undo<'a> {
    pub(super) fn new(diff: Diff<'a>) -> Undo<'a> {
        Undo {
            diff,
            options: UndoOptions::default(),
            allows_all: false,
            file: None,
            plan: None,
            planned: 0,
            done: 0,
        }
    }

    /// Writes the keys. Default: a dry run, which only reports the effects.
    pub fn apply(mut self, apply: bool) -> Undo<'a> {
        self.options.apply = apply;
        self
    }

    /// Also overwrites keys that have changed again after the newer revision. Default: they are skipped as
    /// [`UndoAction::Conflict`].
    pub fn force(mut self, force: bool) -> Undo<'a> {
        self.options.force = force;
        self
    }

    /// Confirms a range whose prefix or start is empty. Without this call, only a dry run of it is allowed.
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

    /// Adds the next page to the plan and returns it; `None` when the plan is complete. This changes no key.
    /// [`Undo::next_page`] completes the plan itself, so the call is only needed to report progress.
    ///
    /// # Errors
    /// The same as [`Diff::next_page`]. [`Error::Rejected`] with `permission_denied` if the client may not write
    /// a key, with `no_space` if the plan cannot be stored, and with `bad_request` if the file of
    /// [`Undo::plan_file`] has other content, or the undo needs [`Undo::all`].
    pub async fn plan_page(&mut self) -> Result<Option<DiffPage>, Error> {
        if self.options.apply && self.subject().0.from.is_empty() && !self.allows_all {
            return Err(Error::bad_request(NEEDS_ALL));
        }
        if self.diff.0.is_at_end {
            return Ok(None);
        }
        let plan = self.open_plan().await?;
        let page = match plan.page(self.planned).await? {
            Some(page) => page,
            None => {
                let page = self.diff.peek().await?.expect("the diff is not at its end");
                plan.store(self.planned, page).await?
            }
        };
        self.check_revisions(&page)?;
        // A single page is atomic, so it needs no check of permissions and no sync.
        if self.options.apply && self.planned > 0 {
            let check = undo_permission_check(&page.differences, &NO_LIMITS).map_err(Error::Rejected)?;
            self.read(&check).await?;
            if page.cursor.is_none() {
                plan.sync().await?;
            }
        }
        self.diff.fix_revisions(&page);
        self.diff.0.continue_at(page.cursor.clone());
        self.planned += 1;
        Ok(Some(page))
    }

    /// Takes back the next page; `None` after the last one. After an error the call can be repeated, also
    /// after an unknown outcome.
    ///
    /// # Errors
    /// The same as [`Undo::plan_page`] and [`Client::transact`](crate::Client::transact).
    pub async fn next_page(&mut self) -> Result<Option<UndoPage>, Error> {
        if self.options.apply || self.file.is_some() || self.plan.is_some() {
            while self.plan_page().await?.is_some() {}
        }
        let page = match &self.plan {
            Some(plan) => plan.page(self.done).await?,
            None => self.diff.peek().await?,
        };
        let Some(page) = page else {
            return Ok(None);
        };
        let step = self.take_back(&page.differences).await?;
        let (revision, effects) = (step.revision(), step.into_effects());
        match self.plan {
            Some(_) => self.done += 1,
            None => self.diff.0.continue_at(page.cursor),
        }
        let (mut keys, mut forced) = (Vec::new(), Vec::new());
        for (difference, (action, is_forced)) in page.differences.into_iter().zip(effects) {
            forced.extend(is_forced.then(|| difference.key.clone()));
            keys.push((difference, action));
        }
        Ok(Some(UndoPage {
            to: page.from,
            until: page.to,
            revision,
            keys,
            forced,
        }))
    }

    async fn take_back<'d>(&self, differences: &'d [Difference]) -> Result<UndoStep<'d>, Error> {
        let client = self.diff.0.client;
        let mut step = UndoStep::new(self.options, differences);
        while let Some(request) = step.request(&NO_LIMITS).map_err(Error::Rejected)? {
            let (answer, applied) = match request {
                Request::Write(command) if step.is_writing() => {
                    (client.execute_write(command).await?, Applied::Unknown)
                }
                Request::Write(command) => (self.read(&command).await?, Applied::No),
                request => (client.execute(request).await?, Applied::No),
            };
            step.accept(&answer)
                .ok_or_else(|| unexpected("the result of an undo", &answer, applied))?;
        }
        Ok(step)
    }

    /// Executes a transaction that changes nothing. It needs no session, which only clients that may write can
    /// open.
    async fn read(&self, command: &CheckedCommand) -> Result<Answer, Error> {
        let command = decode_command(command.encoded()).expect("it was just encoded");
        self.diff.0.client.execute_read(&command).await
    }

    async fn open_plan(&mut self) -> Result<Plan, Error> {
        if let Some(plan) = &self.plan {
            return Ok(plan.clone());
        }
        let cluster = match self.file {
            Some(_) => self.diff.0.client.status().await?.cluster,
            None => None,
        };
        let plan = Plan::open(self.file.clone(), cluster, self.subject().0.clone()).await?;
        Ok(self.plan.insert(plan).clone())
    }

    /// Checks that a stored page has the requested revisions.
    fn check_revisions(&self, &DiffPage { from, to, .. }: &DiffPage) -> Result<(), Error> {
        let is_other = matches!(self.subject().1, At::Revision(wanted) if wanted != from)
            || self.diff.0.request.to.is_some_and(|wanted| wanted != to);
        match is_other {
            true => Err(unusable(format_args!("it returns from revision {to} to {from}"))),
            false => Ok(()),
        }
    }

    fn subject(&self) -> (&KeySpan, At) {
        match &self.diff.0.request.subject {
            HistorySubject::Diff { span, from } => (span, *from),
            HistorySubject::Key(_) | HistorySubject::Changes(_) => {
                unreachable!("an undo is made from a diff")
            }
        }
    }
}
