//! The members whose disk or data needs an operator, as far as this node knows. The etcd API lists them as alarms.

use raftkv_protocol::MemberId;
use raftkv_raft::{NodeId, Time};

use super::RunningNode;

/// The alarms of a cluster. Each one ends with its cause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms {
    /// The members whose disks are nearly full.
    pub no_space: Vec<MemberId>,
    /// The members whose data differs. A node in quarantine names only itself.
    pub corrupt: Vec<MemberId>,
    /// Whether puts are refused, because no quorum has enough space.
    pub refuses_puts: bool,
}

impl RunningNode {
    pub(crate) fn alarms(&self, now: Time) -> Alarms {
        let shared = &self.shared;
        let is_quarantined = shared.quarantine.as_ref().is_some();
        let mut alarms = Alarms {
            refuses_puts: self.peers.lack_of_free_space(shared, now).is_some(),
            ..Alarms::default()
        };
        let mut note = |id: Option<MemberId>, is_low: bool, differs: bool| {
            alarms.no_space.extend(id.filter(|_| is_low));
            alarms.corrupt.extend(id.filter(|_| differs));
        };
        let own = shared.config.introduction.identity;
        let own_id = shared.member_id().unwrap_or_else(|| own.into());
        note(Some(own_id), shared.space.is_low(), is_quarantined);
        for member in shared.members.current().everyone() {
            let node = NodeId(member.identity.0);
            if member.identity != own {
                let differs = !is_quarantined && self.integrity.differs(node);
                note(
                    shared.members.id_of(member.identity),
                    self.peers.is_low(now, node),
                    differs,
                );
            }
        }
        alarms
    }
}
