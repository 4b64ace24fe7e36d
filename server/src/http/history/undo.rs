//! `POST /v1/undo`

use axum::extract::{Extension, Request as HttpRequest};
use raftkv_protocol::{
    At, DiffPage, HistoryRequest, HistorySubject, KeySpan, Request, Revision, UndoAction, UndoOptions,
    UndoStep, undo_permission_check,
};

use super::cursor;
use super::plans::Subject;
use crate::http::answer;
use crate::http::api::{Api, Outcome, Shared, unexpected};
use crate::http::documents::{Octets, Text, history as doc};
use crate::http::error::HttpError;
use crate::http::json::Parse;
use crate::http::list::{check_start, cursor_of};

/// A correct body, for error messages.
const EXAMPLE: &str = r#"{"prefix":"app/","to_revision":7}"#;

/// `POST /v1/undo`
pub(in crate::http) async fn undo(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, EXAMPLE).await?;
    if once.is_some() {
        let message = "an undo takes no Idempotency-Key; with until_revision it can be repeated safely";
        return Err(HttpError::bad_request(message));
    }
    let undo = doc::Undo::parse(&node, &api.limits)?;
    let span = api.key_or_span(undo.key.as_deref(), undo.prefix)?;
    let from = Revision(undo.to_revision);
    let request = HistoryRequest {
        to: undo.until_revision.map(Revision),
        cursor: undo.cursor.map(|text| cursor_of(text.as_bytes())).transpose()?,
        ..HistoryRequest::new(HistorySubject::Diff {
            span: span.clone(),
            from: At::Revision(from),
        })
    };
    let options = UndoOptions {
        apply: undo.apply.unwrap_or(false),
        force: undo.force.unwrap_or(false),
    };
    if options.apply {
        check_start(Some(&span.from), undo.all).map_err(HttpError::bad_request)?;
    }
    let page = match api.planned_page(&request, span.clone(), from).await? {
        Some(page) => page,
        None if options.apply => api.plan(request, span.clone()).await?,
        None => api.diff(request).await?.1,
    };
    if options.apply {
        api.check_writes(&page)?;
    }
    let (mut step, mut last_header) = (UndoStep::new(options, &page.differences), None);
    while let Some(request) = step.request(&api.limits)? {
        let (header, answer) = api.ask(request).await?;
        step.accept(&answer).ok_or_else(|| unexpected(&answer))?;
        last_header = Some(header);
    }
    if options.apply && page.cursor.is_none() {
        api.undo_plans.finish(&subject(span, &page));
    }
    let (revision, effects) = (step.revision(), step.into_effects());
    let count = |wanted| effects.iter().filter(|(action, _)| *action == wanted).count() as u64;
    let keys = page.differences.iter().zip(&effects);
    let keys = keys.map(|(difference, &(action, is_forced))| doc::UndoneKey {
        key: Octets::of(&difference.key),
        action: Text(action),
        forced: is_forced.then_some(true),
    });
    let body = doc::Undone {
        applied: options.apply,
        to_revision: page.from.0,
        until_revision: page.to.0,
        revision: revision.0,
        restored: count(UndoAction::Restore),
        deleted: count(UndoAction::Delete),
        keys: keys.collect(),
        cursor: cursor(page.cursor.as_ref()),
    };
    Ok(answer::json(
        &last_header.expect("each step has a request"),
        &body,
    ))
}

impl Api {
    /// The requested page, if a plan of this node contains it.
    async fn planned_page(
        &self,
        request: &HistoryRequest,
        span: KeySpan,
        from: Revision,
    ) -> Result<Option<DiffPage>, HttpError> {
        // The plan may be that of another client.
        self.admitted(Request::History(Box::new(request.clone())))?;
        let cursor = request.cursor()?;
        let (from, to) = match (&cursor, request.to) {
            (Some(cursor), _) => (cursor.from, cursor.to),
            (None, Some(to)) => (from, to),
            (None, None) => return Ok(None),
        };
        let Some(plan) = self.undo_plans.find(&Subject { span, from, to }, cursor.as_ref()) else {
            return Ok(None);
        };
        Ok(Some(plan.page(cursor).await?))
    }

    /// Reads the requested page. If more pages follow, stores all of them and checks that the client may write
    /// their keys.
    async fn plan(&self, mut request: HistoryRequest, span: KeySpan) -> Result<DiffPage, HttpError> {
        let (header, mut page) = self.diff(request.clone()).await?;
        if page.cursor.is_none() {
            return Ok(page);
        }
        let first = request.cursor()?;
        let owner = self.node_handle.client().share();
        let mut plan = self
            .undo_plans
            .start(owner, subject(span, &page), header.epoch)
            .await?;
        loop {
            self.check_writes(&page)?;
            let next = page.cursor.clone();
            plan = self.undo_plans.extend(plan, request.cursor()?, page).await?;
            if next.is_none() {
                return Ok(self.undo_plans.keep(plan).page(first).await?);
            }
            request.cursor = next;
            page = self.diff(request.clone()).await?.1;
        }
    }

    fn check_writes(&self, page: &DiffPage) -> Result<(), HttpError> {
        self.admitted(Request::Write(undo_permission_check(
            &page.differences,
            &self.limits,
        )?))?;
        Ok(())
    }
}

fn subject(span: KeySpan, page: &DiffPage) -> Subject {
    let (from, to) = (page.from, page.to);
    Subject { span, from, to }
}
