//! The planted bugs of fencing.

use raftkv_protocol::{Address, FenceCause};
use raftkv_raft::Time;

use super::Said;
use crate::markers::fence::Fence;
use crate::membership::Peers;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

impl Peers {
    /// A member of several fences itself if any other cluster lists it, and the other members follow.
    pub(super) fn stop_for_any_cluster(&self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        let (members, ours) = (shared.members.current(), &shared.config.introduction);
        let stops = |(_, said): &(&Address, &Said)| match said.cluster == Some(members.cluster) {
            true => said.is_fenced_by(FenceCause::Superseded),
            false => said.recent(now).is_some_and(|list| list.has_place_of(ours)),
        };
        if let Some((address, said)) = self.node_reports.fresh(now).find(stops)
            && let Some(other) = said.cluster.filter(|_| members.members.len() > 1)
        {
            let fence = Fence::superseded(members.cluster, other, address);
            shared.fence(now, fence, out);
        }
    }
}
