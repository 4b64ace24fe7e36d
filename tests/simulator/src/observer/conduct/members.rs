//! A node uses the last configuration in its log (I24), also between an append and its next poll.

use std::collections::BTreeSet;

use raftkv_protocol::RaftBody;
use raftkv_raft::Time;
use raftkv_replica::{Input, Replica};

use super::{Verdict, received};

/// The kind of a configuration entry on the wire.
const CONFIGURATION: u8 = 2;

/// Returns whether the input can overwrite the node's last configuration, and brings no other one. A node reads a new
/// configuration only at its next poll, but it must stop using an overwritten one at once.
pub(super) fn may_overwrite(node: &Replica, now: Time, input: &Input) -> bool {
    let (Some(raft), Some(message)) = (node.raft(), received(input)) else {
        return false;
    };
    let RaftBody::Append { prev, entries, .. } = &message.body else {
        return false;
    };
    prev.index < raft.last().index.get()
        && entries.iter().all(|entry| entry.kind != CONFIGURATION)
        && shows_its_configuration(node, now) == Some(true)
}

pub(super) fn check(node: &Replica, now: Time) -> Verdict {
    match shows_its_configuration(node, now) {
        Some(false) => Err(("I24", "uses a configuration that was overwritten".to_owned())),
        Some(true) | None => Ok(()),
    }
}

/// `None`: the configuration is joint, so the members are not a plain list.
fn shows_its_configuration(node: &Replica, now: Time) -> Option<bool> {
    let configuration = node.raft()?.configuration();
    let shown = node.status(now).members;
    let shown = BTreeSet::from_iter(shown.iter().map(|member| member.identity.0));
    let is_same = shown
        .into_iter()
        .eq(configuration.members().iter().map(|member| member.0));
    configuration.outgoing.is_none().then_some(is_same)
}
