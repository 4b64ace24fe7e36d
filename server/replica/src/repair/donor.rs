//! A node that waits beside damaged files sends rows of their state to the members that lack them (R123).
//!
//! Those members can lack the very records without which no leader admits this node. A flushed state holds only committed
//! entries, so the damage of the log does not matter.

use std::collections::BTreeSet;

use raftkv_protocol::{FoundRows, NodeId, NodeMessage, NodeName, Pieces, WantedRows};

use crate::Output;
use crate::io::partial_repair::PartialRepairJob;
use crate::membership::rejoin::loss::RemainingFiles;
use crate::state::outbox::Outbox;

/// The members for which the worker reads rows.
#[derive(Debug, Default)]
pub(crate) struct Donor(BTreeSet<NodeId>);

impl Donor {
    pub(crate) fn asked(&mut self, remains: &RemainingFiles, request: Pieces<WantedRows>, out: &mut Outbox) {
        let mut members = remains.membership.members.iter();
        let is_member = remains.membership.cluster == request.cluster
            && members.any(|member| member.identity == request.from);
        if remains.is_state_trusted && is_member && self.0.insert(request.from) {
            let is_damaged = true;
            out.push(Output::PartialRepair(Box::new(PartialRepairJob::Read {
                request,
                is_damaged,
            })));
        }
    }

    /// Sends the rows under the identity of the files, which is the one that was asked.
    pub(crate) fn send(
        &mut self,
        remains: &RemainingFiles,
        own: &NodeName,
        read: Pieces<Option<FoundRows>>,
        out: &mut Outbox,
    ) {
        self.0.remove(&read.from);
        let members = || remains.membership.members.iter();
        let asker = members().find(|member| member.identity == read.from);
        if let Some((asker, former)) = asker.zip(members().find(|member| member.name == *own)) {
            let from = former.identity;
            let pieces = Box::new(Pieces { from, ..read });
            out.send(&asker.address, NodeMessage::Pieces(pieces));
        }
    }
}
