//! A node that waits beside damaged files sends rows of their state to the members that lack them (R123).
//!
//! Those members can lack the very records without which no leader admits this node. A flushed state holds only committed
//! entries, so the damage of the log does not matter.

use raftkv_protocol::internal::{FoundRows, NodeMessage, Pieces, WantedRows};

use super::Newcomer;
use crate::replica::Output;
use crate::replica::shared::outbox::Outbox;
use crate::replica::types::mend::MendJob;

impl Newcomer {
    pub(super) fn pieces_asked(&mut self, request: Pieces<WantedRows>, out: &mut Outbox) {
        let is_member = self.rejoining.remains().is_some_and(|remains| {
            let mut members = remains.membership.members.iter();
            remains.is_state_trusted
                && remains.membership.cluster == request.cluster
                && members.any(|member| member.identity == request.from)
        });
        if is_member && self.readers.insert(request.from) {
            let is_damaged = true;
            out.push(Output::Mend(Box::new(MendJob::Read { request, is_damaged })));
        }
    }

    /// Sends the rows under the identity of the files, which is the one that was asked.
    pub(super) fn pieces_read(&mut self, read: Pieces<Option<FoundRows>>, out: &mut Outbox) {
        self.readers.remove(&read.from);
        let Some(remains) = self.rejoining.remains() else {
            return;
        };
        let members = || remains.membership.members.iter();
        let asker = members().find(|member| member.identity == read.from);
        if let Some((asker, former)) = asker.zip(members().find(|member| member.name == self.ours.name)) {
            let from = former.identity;
            let pieces = Box::new(Pieces { from, ..read });
            out.send(&asker.address, NodeMessage::Pieces(pieces));
        }
    }
}
