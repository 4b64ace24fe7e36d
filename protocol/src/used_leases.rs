//! The leases that a command renews, revokes or attaches keys to.

use crate::{Command, LeaseId, Lifetime, Op, Txn, decode_command};

impl Command<'_> {
    /// The leases that the command can renew, revoke or attach keys to, in either branch. They can repeat.
    #[must_use]
    pub fn used_leases(&self) -> Vec<LeaseId> {
        match self {
            Command::RevokeLease { id } => vec![*id],
            Command::RenewLeases { ids } => ids.clone(),
            Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. } => of_txn(txn),
            Command::Once { command, .. } => {
                decode_command(command).map_or(Vec::new(), |inner| inner.used_leases())
            }
            _ => Vec::new(),
        }
    }
}

fn of_txn(txn: &Txn<'_>) -> Vec<LeaseId> {
    let mut leases = Vec::new();
    for op in txn.then.iter().chain(&txn.otherwise) {
        match op {
            Op::Put {
                lifetime: Lifetime::Lease(id),
                ..
            }
            | Op::Update {
                lifetime: Lifetime::Lease(id),
                ..
            } => leases.push(*id),
            Op::Txn(nested) => leases.extend(Txn::decode(nested).iter().flat_map(of_txn)),
            _ => {}
        }
    }
    leases
}
