//! Transfer of leadership (thesis 3.10, R66, R67).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Leader;
use crate::progress::State;
use crate::shared::Shared;
use crate::simulation::{mark, planted};
use crate::{Message, NodeId, PeerProgress, Time, TransferError, Transition};

/// A transfer in progress.
#[derive(Debug)]
pub(super) struct Transfer {
    target: NodeId,
    /// Time at which the transfer is aborted.
    deadline: Time,
}

impl Leader {
    pub(crate) fn transfer(
        &mut self,
        shared: &mut Shared,
        now: Time,
        target: NodeId,
    ) -> Result<(), TransferError> {
        if target == shared.id {
            return Err(TransferError::LeadsAlready { target });
        }
        if !shared.configuration().voters.contains(&target) {
            mark("transfer refused, the target does not vote");
            return Err(TransferError::NotAVoter { target });
        }
        match self.transfer_target() {
            Some(known) if known == target => return Ok(()),
            Some(known) => return Err(TransferError::UnderWay { target: known }),
            None => {}
        }
        self.begin_transfer(shared, now, target);
        Ok(())
    }

    pub(crate) fn transfer_to_any(
        &mut self,
        shared: &mut Shared,
        now: Time,
        able: impl Fn(&PeerProgress) -> bool,
    ) -> Option<NodeId> {
        if self.transfer.is_some() {
            return None;
        }
        let target = self.any_successor(shared, now, able)?;
        self.begin_transfer(shared, now, target);
        Some(target)
    }

    fn begin_transfer(&mut self, shared: &mut Shared, now: Time, target: NodeId) {
        self.transfer = Some(Transfer {
            target,
            deadline: now.after(shared.config.election_timeout),
        });
        shared.report(Transition::TransferStarted { target });
        self.hand_over_if_level(shared);
    }

    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        self.transfer.as_ref().map(|transfer| transfer.target)
    }

    pub(super) fn transfer_deadline(&self) -> Time {
        planted!("transfer_never_given_up" => return Time::NEVER);
        self.transfer
            .as_ref()
            .map_or(Time::NEVER, |transfer| transfer.deadline)
    }

    /// Aborts a transfer whose target did not take over in time (R67).
    pub(super) fn abort_late_transfer(&mut self, shared: &mut Shared, now: Time) {
        if now >= self.transfer_deadline()
            && let Some(Transfer { target, .. }) = self.transfer.take()
        {
            mark("transfer aborted");
            shared.report(Transition::TransferAborted { target });
        }
    }

    /// Makes the target campaign, if it holds the leader's whole log. Repeated with each heartbeat, because
    /// the message may be lost. A target that campaigns already is in a newer term, and ignores it.
    pub(super) fn hand_over_if_level(&mut self, shared: &mut Shared) {
        let Some(target) = self.transfer_target() else {
            return;
        };
        let matched = self.peers.get(&target).and_then(|progress| progress.matched());
        if matched == Some(shared.log.last().index) {
            self.send_timeout_now(shared, target);
        } else {
            mark("transfer waits for its target");
        }
    }

    pub(super) fn send_timeout_now(&mut self, shared: &mut Shared, target: NodeId) {
        planted!("X24_lease_kept_over_a_transfer" => return shared.send(target, Message::TimeoutNow));
        self.lease.give_up();
        shared.send(target, Message::TimeoutNow);
    }

    pub(crate) fn best_successor(
        &self,
        shared: &Shared,
        now: Time,
        able: impl Fn(&PeerProgress) -> bool,
    ) -> Option<NodeId> {
        self.best_among(shared, now, &shared.configuration().voters, able)
    }

    pub(crate) fn any_successor(
        &self,
        shared: &Shared,
        now: Time,
        able: impl Fn(&PeerProgress) -> bool,
    ) -> Option<NodeId> {
        self.best_successor(shared, now, &able)
            .or_else(|| self.best_among(shared, now, shared.configuration().outgoing.as_ref()?, &able))
    }

    fn best_among(
        &self,
        shared: &Shared,
        now: Time,
        voters: &BTreeSet<NodeId>,
        able: impl Fn(&PeerProgress) -> bool,
    ) -> Option<NodeId> {
        let able = voters.iter().filter_map(|&voter| {
            let progress = self.peers.get(&voter)?;
            let is_steady = matches!(progress.state(), State::Replicate(_));
            let is_able = able(&PeerProgress::of(voter, progress));
            (is_able && is_steady && self.is_alive(shared, now, voter))
                .then(|| (progress.matched(), Reverse(voter)))
        });
        able.max().map(|(_, Reverse(voter))| voter)
    }
}
