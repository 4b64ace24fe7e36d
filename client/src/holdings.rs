//! The requests of `kvctl quota`. They are no stable part of the library.

use raftkv_protocol::internal::ExtensionCommand;
use raftkv_protocol::internal::{ExtensionAnswer, ExtensionRequest};
use raftkv_protocol::internal::{Forgetting, Holding, Holdings, HoldingsQuestion, Occupied};
use raftkv_protocol::{
    Answer, AuthRequest, CheckedCommand, Command, ErrorCode, LeaseId, Owner, Request, SessionId,
};

use crate::client::Client;
use crate::error::Error;
use crate::extension::wrong_extension;
use crate::request::NO_LIMITS;

impl Client {
    /// Returns the numbers of the leases, sessions and idempotency keys of each client, and their space, if the node
    /// reports it.
    #[doc(hidden)]
    pub async fn holdings(&self) -> Result<Vec<(Holding, Option<Occupied>)>, Error> {
        let holdings = match self.ask_holdings(HoldingsQuestion::Occupied).await {
            // The node is too old.
            Err(error) if error.code() == Some(ErrorCode::BadRequest) => {
                self.ask_holdings(HoldingsQuestion::Totals).await
            }
            holdings => holdings,
        };
        match holdings? {
            Holdings::Occupied(rows) => Ok(rows.into_iter().map(|(row, space)| (row, Some(space))).collect()),
            Holdings::Totals(rows) => Ok(rows.into_iter().map(|row| (row, None)).collect()),
            other => Err(wrong(other)),
        }
    }

    /// Drops the idempotency keys of a client, or else of those without a name. Returns their number.
    #[doc(hidden)]
    pub async fn forget_keys_of(&self, owner: Option<Owner>) -> Result<u64, Error> {
        let mut all = 0;
        loop {
            let forget = AuthRequest::Change(ExtensionCommand::Forget(Forgetting::KeysOf(owner)).into());
            match self.holdings_after(forget).await? {
                Holdings::Forgotten { keys, has_more: true } => all += keys,
                Holdings::Forgotten { keys, .. } => return Ok(all + keys),
                other => return Err(wrong(other)),
            }
        }
    }

    /// Returns the client that each of a page of leases is charged to.
    #[doc(hidden)]
    pub async fn holders_of(&self, leases: Vec<LeaseId>) -> Result<Vec<Option<Owner>>, Error> {
        match self.ask_holdings(HoldingsQuestion::HoldersOf(leases)).await? {
            Holdings::Holders(holders) => Ok(holders),
            other => Err(wrong(other)),
        }
    }

    /// Returns the sessions of a client.
    #[doc(hidden)]
    pub async fn sessions_of(&self, owner: Owner) -> Result<Vec<SessionId>, Error> {
        match self.ask_holdings(HoldingsQuestion::SessionsOf(owner)).await? {
            Holdings::Sessions(sessions) => Ok(sessions),
            other => Err(wrong(other)),
        }
    }

    /// Revokes a lease or closes a session, and returns the number of deleted keys. It needs no session of its own,
    /// because none may be left.
    #[doc(hidden)]
    pub async fn release(&self, command: Command<'static>) -> Result<u64, Error> {
        let command = CheckedCommand::new(&command, &NO_LIMITS).map_err(Error::Rejected)?;
        match self.execute(Request::Write(command)).await {
            Ok(Answer::LeaseRevoked { deleted, .. }) => Ok(deleted),
            Err(error) if error.code() != Some(ErrorCode::LeaseNotFound) => Err(error),
            Ok(_) | Err(_) => Ok(0),
        }
    }

    async fn ask_holdings(&self, question: HoldingsQuestion) -> Result<Holdings, Error> {
        self.holdings_after(ExtensionRequest::Holdings(question).into())
            .await
    }

    async fn holdings_after(&self, request: AuthRequest) -> Result<Holdings, Error> {
        match self.ask_extension(request).await? {
            ExtensionAnswer::Holdings(holdings) => Ok(holdings),
            other => Err(wrong_extension("the holdings of clients", other)),
        }
    }
}

fn wrong(holdings: Holdings) -> Error {
    wrong_extension("other holdings", ExtensionAnswer::Holdings(holdings))
}
