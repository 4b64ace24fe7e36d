//! Outputs of a replica.

use raftkv_protocol::internal::NodeMessage;
use raftkv_protocol::{Address, NodeId};

use super::restart::Restart;
use crate::replica::{DamageRecord, Effect};
use crate::store::StoreNumber;

/// Work for the driver of a replica, which starts it in this order. No output blocks the next one.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all outputs are effects")]
pub enum Output {
    /// One of the released effects.
    Effect(Effect),
    /// Like [`Effect::Send`], for the messages that it cannot carry.
    #[allow(missing_docs)]
    Send { to: Address, message: NodeMessage },
    /// Store this record durably. Records, switches and [`Effect::TakePart`] take effect in their order.
    RecordDamage(Box<DamageRecord>),
    /// Durably make this received store the current one, and keep the log; answered by `Input::StoreSwitched`.
    SwitchStore(StoreNumber),
    /// Call `life::release_aside` until this much disk space is free, or nothing is left. It has no answer.
    #[allow(missing_docs)]
    ReleaseAside { wanted_bytes: u64 },
    /// Survey the store that is current on the disk, and verify its whole state; answered by `Input::Rechecked`. An
    /// empty store can be open in its place.
    Recheck,
    /// Try a handshake with a silent member; answered by `Input::ProbeAnswered` if it succeeds.
    #[allow(missing_docs)]
    Probe { member: NodeId, address: Address },
    /// Log this line as a warning.
    LogWarning(String),
    /// Stop the node, and open its data directory again. It is given once, as the last output of its batch.
    Restart(Restart),
}

impl Output {
    /// The released effect, if this is one.
    #[must_use]
    pub fn effect(&self) -> Option<&Effect> {
        match self {
            Output::Effect(effect) => Some(effect),
            _ => None,
        }
    }
}
