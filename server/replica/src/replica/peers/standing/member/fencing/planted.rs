//! The planted bugs of fencing.

use raftkv_protocol::Address;
use raftkv_protocol::internal::FenceCause;
use raftkv_raft::Time;

use super::Said;
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::types::fence::Fence;

impl Peers {
    /// A member of several fences itself if any other cluster lists it, and the other members follow.
    pub(super) fn stop_for_any_cluster(&self, core: &mut Core, now: Time, out: &mut Outbox) {
        let (members, ours) = (core.members.current(), &core.config.introduction);
        let stops = |(_, said): &(&Address, &Said)| match said.cluster == Some(members.cluster) {
            true => said.is_fenced_by(FenceCause::Superseded),
            false => said.recent(now).is_some_and(|list| list.has_place_of(ours)),
        };
        if let Some((address, said)) = self.statements.fresh(now).find(stops)
            && let Some(other) = said.cluster.filter(|_| members.members.len() > 1)
        {
            let fence = Fence::superseded(members.cluster, other, address);
            core.fence(now, fence, out);
        }
    }
}
