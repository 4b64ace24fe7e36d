//! Accepts requests for pages of ranges and of history.

use std::sync::Arc;

use raftkv_protocol::archive::ChangesRequest;
use raftkv_protocol::{Consistency, ErrorCode, Failure, HistoryRequest, RangeRequest, Revision};
use raftkv_raft::Time;
use raftkv_raft::simulation::{buggify, mark};
use raftkv_store::client::ClientKey;

use super::{MAX_RANGE_READS, Ranges};
use crate::reading::consistency::ReadConsistency;
use crate::reading::history_read::HistoryRead;
use crate::reading::page_read::{PageRead, check_epoch};
use crate::reading::queue::{PendingRead, Wanted};
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;

/// A request for a page, with its client.
#[derive(Debug)]
pub(crate) enum AskedPage {
    Range(RangeRequest, ClientKey),
    History(Box<HistoryRequest>, ClientKey),
    Archive(ChangesRequest, ClientKey),
}

impl Ranges {
    /// Accepts a request. Returns the read if it has to be confirmed first.
    pub(crate) fn take_request(
        &mut self,
        shared: &SharedState,
        now: Time,
        ticket: Ticket,
        asked: AskedPage,
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        let (revision, consistency, wanted) = match self.checked(shared, asked) {
            Ok(checked) => checked,
            Err(failure) => {
                out.answer(ticket, shared.refusal(failure.code, &failure.message));
                return None;
            }
        };
        // The content of a revision never changes. Only its existence has to be confirmed.
        let consistency = match revision {
            Some(_) => ReadConsistency::Linearizable,
            None => ReadConsistency::of(shared, now, consistency),
        };
        let is_here = revision.is_some_and(|at| at <= shared.store.revision());
        let read = PendingRead {
            ticket,
            wanted,
            consistency,
        };
        match consistency {
            ReadConsistency::Linearizable if is_here => self.push(read),
            ReadConsistency::Linearizable | ReadConsistency::ByReadIndex => {
                if revision.is_some() {
                    mark("page waits for its revision");
                }
                return Some(read);
            }
            ReadConsistency::Local { .. } | ReadConsistency::Leased(_) => self.push(read),
        }
        None
    }

    /// Checks a request. Returns the revision that it names, its consistency, and the page.
    fn checked(
        &mut self,
        shared: &SharedState,
        asked: AskedPage,
    ) -> Result<(Option<Revision>, Consistency, Wanted), Failure> {
        match asked {
            AskedPage::Range(range, client) => {
                range.check(&shared.config.limits)?;
                let (cursor, consistency) = (range.cursor()?, range.consistency);
                if let Some(cursor) = &cursor {
                    check_epoch(shared, cursor.epoch)?;
                }
                let page = Box::new(PageRead::new(range, cursor, self.place(client)?));
                Ok((page.target.revision(), consistency, Wanted::Page(page)))
            }
            AskedPage::Archive(changes, client) => {
                let page = Box::new(HistoryRead::for_archive(changes, self.place(client)?));
                Ok((page.revision(), page.consistency(), Wanted::History(page)))
            }
            AskedPage::History(history, client) => {
                let page = Box::new(HistoryRead::new(shared, *history, self.place(client)?)?);
                Ok((page.revision(), page.consistency(), Wanted::History(page)))
            }
        }
    }

    /// Takes one of the places for pending reads.
    fn place(&mut self, client: ClientKey) -> Result<Arc<ClientKey>, Failure> {
        let max = match buggify("few range reads at once") {
            true => 1,
            false => MAX_RANGE_READS,
        };
        if let Some(place) = self.turns.place(client, max) {
            return Ok(place);
        }
        mark("range read refused: too many wait");
        let message = format!(
            "{MAX_RANGE_READS} range reads are already pending on this node; nothing was read, retry later"
        );
        Err(Failure::new(ErrorCode::Overloaded, message))
    }
}
