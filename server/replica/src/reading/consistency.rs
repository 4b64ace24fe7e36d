//! Consistency levels of reads. The answer reports the one that was used.
//!
//! - *Linearizable*: see `reads`.
//! - *Leader lease*: served at once while this node leads and holds a lease (thesis 6.4.1). The lease is
//!   checked again, at a later time, after the record was read: a pause in between would make the answer
//!   stale (R70). If anything prevents that (leases are off, no lease, not the leader, members with different
//!   limits of clock drift), a majority confirms the read instead, and the answer says so.
//! - *Stale*: served from the present local state.
//! - *Stale within a limit*: served from the local state, if this node can prove that it contains everything
//!   that was acknowledged before the limit: a read index that was requested after that, and is applied.
//!   Without the proof, a new read index is requested.

use std::time::Duration;

use raftkv_protocol::{Consistency, NodeId};
use raftkv_raft::{LeaderLease, RoleName, Time};

use crate::state::participation::lease_drift_ppm;
use crate::state::shared::SharedState;

/// Consistency level that a read is served with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadConsistency {
    /// A read index, the default level.
    Linearizable,
    /// A read index, which the answer reports.
    ByReadIndex,
    /// The local state, with the time since the last contact with a leader.
    Local { leader_contact_ms: Option<u64> },
    /// A lease that was valid when the read started.
    Leased(LeaderLease),
}

impl ReadConsistency {
    /// Consistency level with which a read can be served now.
    pub(crate) fn of(shared: &SharedState, now: Time, consistency: Consistency) -> ReadConsistency {
        let contact = shared.raft.leader_contact(now);
        let local = ReadConsistency::Local {
            leader_contact_ms: contact.map(milliseconds),
        };
        match consistency {
            Consistency::Linearizable => ReadConsistency::Linearizable,
            Consistency::Stale => local,
            Consistency::StaleWithin { max_staleness_ms } => {
                let age = shared.state_age(now);
                match age.is_some_and(|age| age <= Duration::from_millis(max_staleness_ms)) {
                    true => local,
                    false => ReadConsistency::ByReadIndex,
                }
            }
            Consistency::LeaderLease => {
                lease_for_reads(shared, now).map_or(ReadConsistency::ByReadIndex, ReadConsistency::Leased)
            }
        }
    }
}

/// A valid lease for reads of the present state.
fn lease_for_reads(shared: &SharedState, now: Time) -> Option<LeaderLease> {
    if shared.raft.role() != RoleName::Leader {
        return None;
    }
    let lease = shared.raft.lease(now)?;
    let configuration = shared.raft.configuration();
    let others = configuration
        .members()
        .into_iter()
        .filter(|member| *member != shared.raft.id() && configuration.is_voter(*member));
    let ours = lease_drift_ppm(shared.config.raft.leader_leases);
    let agree = shared
        .participation
        .leases_agree(ours, others.map(|member| NodeId(member.0)));
    (agree && lease.index <= shared.applied()).then_some(lease)
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
