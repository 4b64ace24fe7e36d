//! Ends the hold of a cluster that began with the data of one member. Until a majority of all members has the
//! data, a write would be lost with a single disk.

use raftkv_protocol::{CheckedCommand, Command, Hold, Limits, Promotion, Replay};
use raftkv_raft::{EntryId, RoleName, Time};

use crate::state::shared::SharedState;

/// The release that this node has proposed.
#[derive(Debug, Default)]
pub(crate) struct HoldRelease(Option<EntryId>);

impl HoldRelease {
    /// Proposes the release, if this node leads and it is due.
    pub(crate) fn propose(&mut self, shared: &mut SharedState, now: Time) {
        if shared.store.hold() != Some(Hold::Members) {
            self.0 = None;
            return;
        }
        let Some(applied) = shared.store.applied() else {
            return;
        };
        // A hold that exists after the release was applied is a new one.
        let is_pending = |release: EntryId| release.term == shared.raft.term() && release.index > applied;
        if shared.raft.role() != RoleName::Leader || self.0.is_some_and(is_pending) {
            return;
        }
        let list = shared
            .members
            .member_table_as_of(applied)
            .list(shared.members.as_of(applied));
        let voters = list.members.iter().filter(|listed| listed.member.voter).count();
        let learners = list.members.iter().filter(|listed| !listed.member.voter);
        let reserved = list.reservations.iter().map(|reservation| reservation.promotion);
        let future = learners.map(|listed| listed.promotion).chain(reserved);
        if voters
            > future
                .filter(|promotion| *promotion == Promotion::CaughtUp)
                .count()
        {
            let release = Command::Replay(Replay::Release(Hold::Members));
            let release = CheckedCommand::new(&release, &Limits::default()).expect("it has no arguments");
            self.0 = shared
                .propose_own(now, &release)
                .ok()
                .map(|()| shared.raft.last());
        }
    }
}
