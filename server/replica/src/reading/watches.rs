//! The start of a watch. After that the node is not involved: the watch follows the recorded events.

use raftkv_protocol::{ErrorCode, Header, WatchRequest, WatchStart};
use raftkv_raft::simulation::mark;
use raftkv_store::watch::compacted;

use super::queue::{PendingRead, Wanted};
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use crate::{Output, WatchBegin};

/// Accepts a watch. If it starts at a revision, it follows the local state, however old. Otherwise it
/// starts with a state that contains everything that was acknowledged before: the returned read has to be
/// confirmed first.
pub(crate) fn take_request(
    shared: &SharedState,
    ticket: Ticket,
    request: WatchRequest,
    out: &mut Outbox,
) -> Option<PendingRead> {
    let epoch = shared.header().epoch;
    if request.epoch.is_some_and(|other| other != epoch) {
        let message = format!(
            "the revision belongs to another history than this cluster's, whose epoch is {epoch}; the \
             oldest kept is {}: start the watch again with a snapshot",
            shared.store.oldest_kept()
        );
        out.answer(ticket, shared.refusal(ErrorCode::Compacted, &message));
        return None;
    }
    if matches!(request.start, WatchStart::Revision(_)) {
        begin(shared, ticket, request, out);
        return None;
    }
    Some(PendingRead::linearizable(
        ticket,
        Wanted::Watch(Box::new(request)),
    ))
}

/// The state after which a watch can begin without a confirmation, on a node that has caught up.
pub(crate) fn local_start(shared: &SharedState, out: &Outbox) -> Option<Header> {
    let serves = shared.mode().outage.is_none();
    // A follower can answer a write before it has applied it.
    let is_shown_applied = out.shown_revision() <= shared.store.revision() && !shared.store.is_within_entry();
    (serves && is_shown_applied).then(|| shared.header())
}

/// Starts a watch, now that the local state is recent enough. The watch thread decides about a start that
/// only the leader has trimmed (`watch/resuming.rs`).
pub(crate) fn begin(shared: &SharedState, ticket: Ticket, request: WatchRequest, out: &mut Outbox) {
    if let WatchStart::Revision(from) = request.start
        && from < shared.store.compacted()
    {
        mark("watch refused, its begin is not kept");
        let failure = compacted(from, shared.store.oldest_kept());
        out.answer(ticket, shared.refusal(failure.code, &failure.message));
        return;
    }
    mark("watch begun");
    let snapshot = (request.start == WatchStart::Snapshot).then(|| shared.store.pin());
    out.answer_by(ticket, |token| {
        Output::BeginWatch(Box::new(WatchBegin {
            token,
            header: shared.header(),
            request,
            snapshot,
        }))
    });
}
