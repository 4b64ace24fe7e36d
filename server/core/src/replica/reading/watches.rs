//! The start of a watch. After that the node is not involved: the watch follows the recorded events.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, Header, WatchRequest, WatchStart};
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::reads::{PendingRead, Wanted};
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::{Outbox, Ticket};
use crate::replica::{Output, WatchBegin};
use crate::watch::compacted;

/// Time without a known leader after which watches end. The node may be disconnected and miss all changes, so
/// clients should watch through another node.
const BLIND_AFTER: Duration = Duration::from_secs(5);
const BLIND: &str =
    "this node has had no leader for a while, and may miss changes; watch through another node";

/// Whether watches can start and continue.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    sight: Sight,
}

/// Whether this node would notice changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sight {
    #[default]
    Clear,
    /// No leader is known. From this time on, the node counts as disconnected.
    Fading(Time),
    Blind,
}

impl Watches {
    /// Accepts a watch. If it starts at a revision, it follows the local state, however old. Otherwise it
    /// starts with a state that contains everything that was acknowledged before: the returned read has to be
    /// confirmed first.
    pub(crate) fn take_request(
        &mut self,
        core: &Core,
        ticket: Ticket,
        request: WatchRequest,
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        if self.sight == Sight::Blind {
            out.answer(ticket, core.refusal(ErrorCode::NoLeader, BLIND));
            return None;
        }
        let epoch = core.header().epoch;
        if request.epoch.is_some_and(|other| other != epoch) {
            let message = format!(
                "the revision belongs to another history than this cluster's, whose epoch is {epoch}; the \
                 oldest kept is {}: start the watch again with a snapshot",
                core.store.oldest_kept()
            );
            out.answer(ticket, core.refusal(ErrorCode::Compacted, &message));
            return None;
        }
        if matches!(request.start, WatchStart::Revision(_)) {
            self.begin(core, ticket, request, out);
            return None;
        }
        Some(PendingRead::linearizable(
            ticket,
            Wanted::Watch(Box::new(request)),
        ))
    }

    /// The state after which a watch can begin without a confirmation, on a node that has caught up.
    pub(crate) fn local_start(&self, core: &Core, out: &Outbox) -> Option<Header> {
        let serves = core.mode().outage.is_none();
        // A follower can answer a write before it has applied it.
        let is_shown_applied = out.shown_revision() <= core.store.revision() && !core.store.is_within_entry();
        let has_leader = core.raft.leader().is_some() && self.sight == Sight::Clear;
        (serves && is_shown_applied && has_leader).then(|| core.header())
    }

    /// Ends all watches when no leader has been known for [`BLIND_AFTER`].
    pub(crate) fn poll(&mut self, core: &Core, now: Time, out: &mut Outbox) {
        self.sight = match self.sight {
            _ if core.has_leader(now) => Sight::Clear,
            Sight::Clear => Sight::Fading(now.after(BLIND_AFTER)),
            Sight::Fading(at) if now >= at => {
                mark("watches ended, no leader is known");
                out.push(Output::EndWatches(Failure::new(ErrorCode::NoLeader, BLIND)));
                Sight::Blind
            }
            same => same,
        };
    }

    /// Time at which [`Watches::poll`] may have something to do.
    pub(crate) fn next_deadline(&self) -> Time {
        match self.sight {
            Sight::Fading(at) => at,
            Sight::Clear | Sight::Blind => Time::NEVER,
        }
    }

    /// Starts a watch, now that the local state is recent enough. The watch thread decides about a start that
    /// only the leader has trimmed (`watch/resuming.rs`).
    pub(crate) fn begin(&self, core: &Core, ticket: Ticket, request: WatchRequest, out: &mut Outbox) {
        if let WatchStart::Revision(from) = request.start
            && from < core.store.compacted()
        {
            mark("watch refused, its begin is not kept");
            let failure = compacted(from, core.store.oldest_kept());
            out.answer(ticket, core.refusal(failure.code, &failure.message));
            return;
        }
        mark("watch begun");
        let snapshot = (request.start == WatchStart::Snapshot).then(|| core.store.pin());
        out.answer_by(ticket, |token| {
            Output::BeginWatch(Box::new(WatchBegin {
                token,
                header: core.header(),
                request,
                snapshot,
            }))
        });
    }
}
