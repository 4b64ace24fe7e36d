//! The hold until enough members have the data: clients cannot write, and no lease expires. Runs draw no other
//! step of a replay.

use raftkv_protocol::{Answer, Branch, Command, Hold, Replay, Revision, TxnResult};
use raftkv_raft::simulation::mark;

use super::{Model, Outcome};

impl Model {
    pub(in super::super) fn is_held_at(&self, index: u64) -> bool {
        self.hold.at_of(index, &()).is_some()
    }

    pub(super) fn is_held(&self) -> bool {
        self.hold.now(&()).is_some()
    }

    /// Returns whether a command is executed. A refused one has no result, as if it had never been proposed.
    pub(super) fn passes_hold(&self, command: &Command<'_>) -> bool {
        let is_write = matches!(
            command,
            Command::Put { .. }
                | Command::Delete { .. }
                | Command::Txn(_)
                | Command::EtcdTxn(_)
                | Command::Import { .. }
                | Command::Once { .. }
                | Command::Auth(_)
                | Command::Compact { .. }
                | Command::GrantLease { .. }
                | Command::RevokeLease { .. }
        );
        let is_refused = is_write && self.is_held();
        if is_refused {
            mark("tenants: a write was refused during a hold");
        }
        !is_refused
    }

    pub(super) fn replay(&mut self, step: &Replay<'_>) -> Outcome {
        let is_held = match step {
            Replay::Hold(Hold::Members) => true,
            Replay::Release(Hold::Members) => false,
            other => unreachable!("no run draws {other:?}"),
        };
        if is_held != self.is_held() {
            self.hold.set(self.index(), &(), is_held.then_some(()));
            let leases = Vec::from_iter(self.leases.all_now().map(|(id, _)| *id));
            if !leases.is_empty() && !is_held {
                mark("tenants: the end of a hold renewed leases");
            }
            self.renew_leases(&leases)?;
        }
        Ok(Answer::Txn(TxnResult {
            revision: Revision(self.revision),
            branch: Branch::Then,
            results: Vec::new(),
        }))
    }
}
