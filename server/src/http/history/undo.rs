//! `POST /v1/undo`

use std::sync::Arc;

use axum::extract::{Extension, Request as HttpRequest};
use raftkv_protocol::{
    At, DiffPage, ErrorCode, Exchange, Failure, Header, HistoryEpoch, HistoryRequest, HistorySubject,
    KeySpan, LastChange, Request, Revision, Revisions, UndoAction, UndoBatch, UndoCapacity, UndoEffect,
    UndoOptions, UndoReader, UndoStep, UndoSubject, undo_permission_check,
};

use super::cursor;
use super::plans::{Plan, Subject};
use crate::http::answer;
use crate::http::api::{Api, Outcome, Shared, unexpected};
use crate::http::documents::{Octets, Text, history as doc};
use crate::http::error::HttpError;
use crate::http::json::Parse;
use crate::http::list::{check_start, cursor_of};
use crate::runtime::Reservation;

/// A correct body, for error messages.
const EXAMPLE: &str = r#"{"revisions":"7,9-12"}"#;

/// Maximum number of ranges in `revisions`. Each takes at least one read of history.
const MAX_RANGES: usize = 10_000;

/// One call, which takes back one batch.
struct Call<'a> {
    api: &'a Api,
    /// The position of the call's first page.
    reader: UndoReader,
    capacity: UndoCapacity,
    epoch: HistoryEpoch,
    /// The memory of the batch.
    room: Reservation,
}

/// `POST /v1/undo`
pub(in crate::http) async fn undo(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, EXAMPLE).await?;
    if once.is_some() {
        let message =
            "an undo takes no Idempotency-Key; with revisions or until_revision it can be repeated safely";
        return Err(HttpError::bad_request(message));
    }
    let undo = doc::Undo::parse(&node, &api.limits)?;
    let options = UndoOptions {
        apply: undo.apply.unwrap_or(false),
        force: undo.force.unwrap_or(false),
    };
    let mut call = Call::start(&api, &undo).await?;
    let page = call.next_batch(options).await?;
    let subject = call.reader.subject();
    let mut step = UndoStep::new(options, call.capacity, subject, &page.differences);
    let header = match api.complete(&mut step).await {
        Ok(header) => header.expect("each step has a request"),
        Err(error) if step.written().is_empty() => return Err(error),
        Err(_) => {
            let message = format!(
                "the undo has stopped after it wrote revision {}; repeat the call",
                step.written()
            );
            return Err(HttpError::from_code(ErrorCode::OutcomeUnknown, message));
        }
    };
    if options.apply && page.cursor.is_none() {
        api.undo_plans.finish(&call.subject());
    }
    let count = |has: fn(&UndoEffect) -> bool| step.effects().iter().filter(|one| has(one)).count() as u64;
    let keys = page.differences.iter().zip(step.effects());
    let keys = keys.map(|(difference, effect)| doc::UndoneKey {
        key: Octets::of(&difference.key),
        action: Text(effect.action),
        forced: effect.is_forced.then_some(true),
        unrestored: effect.is_unrestored.then_some(true),
    });
    let body = doc::Undone {
        applied: options.apply,
        to_revision: page.from.0,
        until_revision: page.to.0,
        revision: step.revision().0,
        revisions_written: (!step.written().is_empty()).then(|| step.written().to_string()),
        restored: count(|effect| effect.action == UndoAction::Restore),
        deleted: count(|effect| effect.action == UndoAction::Delete),
        unrestored: count(|effect| effect.is_unrestored),
        atomic: undo.cursor.is_none() && page.cursor.is_none() && step.is_atomic(),
        limited: subject.is_limited(),
        keys: keys.collect(),
        cursor: cursor(page.cursor.as_ref()),
    };
    Ok(answer::json(&header, &body))
}

impl<'a> Call<'a> {
    async fn start(api: &'a Api, undo: &doc::Undo<'_>) -> Result<Call<'a>, HttpError> {
        let mut reader = UndoReader::new(api.undo_subject(undo).await?);
        if undo.apply == Some(true) && reader.subject().is_wide() {
            check_start(Some(b""), undo.all).map_err(HttpError::bad_request)?;
        }
        if let Some(text) = undo.cursor {
            reader.continue_at(Some(cursor_of(text.as_bytes())?))?;
        }
        if let Some(grants) = api.grants.as_ref().filter(|grants| !grants.is_administrator()) {
            reader.limit_to(grants.spans());
        }
        // The pages may come from the plan of another client.
        for span in reader.subject().spans() {
            let (span, from) = (span.clone(), At::Latest);
            let read = HistoryRequest::new(HistorySubject::Diff { span, from });
            api.admitted(Request::History(Box::new(read)))?;
        }
        let (header, _) = api.ask(Request::NodeInfo).await?;
        Ok(Call {
            api,
            reader,
            capacity: UndoCapacity::new(api.limits),
            epoch: header.epoch,
            room: api.reservation(),
        })
    }

    fn subject(&self) -> Subject {
        Subject {
            undo: self.reader.subject().clone(),
            epoch: self.epoch,
        }
    }

    /// Reads the differences of the call. Before the first write of several transactions, it stores all of them.
    async fn next_batch(&mut self, options: UndoOptions) -> Result<DiffPage, HttpError> {
        let plan = self.api.undo_plans.find(&self.subject(), self.reader.start());
        let mut page = self.join_pages(plan.as_ref()).await?;
        if options.apply && plan.is_none() && page.cursor.is_some() {
            drop(page);
            self.room.set(0);
            let plan = self.plan().await?;
            page = self.join_pages(Some(&plan)).await?;
        }
        if options.apply {
            self.api.check_writes(&page)?;
        }
        Ok(page)
    }

    /// Joins the pages that fit into one transaction, from a plan or from history. This fixes the revisions of the undo.
    async fn join_pages(&mut self, plan: Option<&Arc<Plan>>) -> Result<DiffPage, HttpError> {
        let (api, mut reader) = (self.api, self.reader.clone());
        let mut batch = UndoBatch::new(self.capacity);
        while !reader.is_at_end() {
            let read = || api.read_page(reader.clone(), plan);
            let (page, advanced) = self
                .room
                .add(read, |(page, _)| UndoBatch::memory_of(page))
                .await?;
            self.reader.fix_revisions(&page);
            if !batch.add(page) {
                break;
            }
            reader = advanced;
        }
        Ok(batch.finish().expect("the first page always fits"))
    }

    /// Stores all remaining pages, and checks that the client may write their keys.
    async fn plan(&self) -> Result<Arc<Plan>, HttpError> {
        let (plans, mut reader) = (&self.api.undo_plans, self.reader.clone());
        let owner = self.api.node_handle.client().share();
        let mut plan = plans.start(owner, self.subject()).await?;
        while !reader.is_at_end() {
            let start = reader.start().clone();
            let (page, advanced) = self.api.read_page(reader, None).await?;
            self.api.check_writes(&page)?;
            (plan, reader) = (plans.extend(plan, start, page).await?, advanced);
        }
        Ok(plans.keep(plan))
    }
}

impl Api {
    async fn undo_subject(&self, undo: &doc::Undo<'_>) -> Result<UndoSubject, HttpError> {
        let (key, until) = (undo.key.as_deref(), undo.until_revision.map(Revision));
        let span = || self.key_or_span(key, undo.prefix.clone());
        let between = |from, to| Ok(UndoSubject::between(span()?, At::Revision(Revision(from)), to));
        match (undo.revisions, undo.to_revision, key) {
            (Some(revisions), None, _) if until.is_none() => {
                let is_of_all = key.is_none() && undo.prefix.is_none();
                let span = if is_of_all { KeySpan::all() } else { span()? };
                Ok(UndoSubject::listed(span, parse_revisions(revisions)?)?)
            }
            (None, Some(from), _) => between(from, until),
            // If such a call could write, its repetition would take back its own write.
            (None, None, Some(_)) if undo.apply != Some(true) => {
                let mut search = LastChange::new(span()?.from, until);
                self.complete(&mut search).await?;
                let last = search.revision()?;
                between(last.0 - 1, Some(last))
            }
            _ => Err(HttpError::bad_request(
                "give either revisions, or to_revision with a key or prefix; a dry run with only a key finds the \
                 revisions of its last change",
            )),
        }
    }

    /// Reads the next page from a plan or from history, and returns it with the position after it.
    async fn read_page(
        &self,
        mut reader: UndoReader,
        plan: Option<&Arc<Plan>>,
    ) -> Result<(DiffPage, UndoReader), HttpError> {
        let Some(plan) = plan else {
            self.complete(&mut reader).await?;
            return Ok((reader.take_page()?, reader));
        };
        let page = Arc::clone(plan).page(reader.start().clone()).await?;
        reader.pass(&page)?;
        Ok((page, reader))
    }

    /// Sends requests until the exchange is complete. Returns the header of the last answer.
    async fn complete(&self, exchange: &mut impl Exchange) -> Result<Option<Header>, HttpError> {
        let mut last = None;
        while let Some(request) = exchange.request()? {
            let (header, answer) = match self.ask(request).await {
                Err(error) if error.is_denial() && exchange.accept_denial() => continue,
                answered => answered?,
            };
            exchange.accept(&answer).ok_or_else(|| unexpected(&answer))?;
            last = Some(header);
        }
        Ok(last)
    }

    fn check_writes(&self, page: &DiffPage) -> Result<(), HttpError> {
        let check = undo_permission_check(&page.differences, &self.limits)?;
        self.admitted(Request::Write(check)).map(drop)
    }
}

fn parse_revisions(text: &str) -> Result<Revisions, HttpError> {
    if text.split(',').nth(MAX_RANGES).is_some() {
        let message =
            format!("revisions has more than {MAX_RANGES} parts; split the list, or use kvctl undo");
        return Err(HttpError::from_code(ErrorCode::TooLarge, message));
    }
    let invalid =
        |failure: Failure| HttpError::bad_request(format!("invalid revisions: {}", failure.message));
    text.parse().map_err(invalid)
}
