//! Replay of the history of another store, which `kvctl migrate` uses.

use raftkv_protocol::{Answer, Command, Replay, Revision, TxnResult};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::write;

impl Client {
    /// Executes a step of a replay. The result has the revision of the store after it.
    ///
    /// # Errors
    /// [`Error::ConditionFailed`] if the store is not at the revision that the step follows. [`Error::Rejected`] if
    /// the client is no administrator, or if the step is not possible now.
    pub async fn replay(&self, step: Replay<'_>) -> Result<TxnResult, Error> {
        match write(self, &Command::Replay(step)).await? {
            Answer::Txn(result) => Ok(result),
            other => Err(unexpected("the result of a replay", &other, Applied::Unknown)),
        }
    }

    /// Discards the history before `oldest`, as the other store has done.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the client is no administrator, or if the revision is compacted or does not exist yet.
    pub async fn replay_compaction(&self, oldest: Revision) -> Result<(), Error> {
        write(self, &Command::Compact { oldest }).await.map(drop)
    }
}
