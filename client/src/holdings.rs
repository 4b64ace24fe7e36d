//! The requests of `kvctl quota`. They are no stable part of the library.

use raftkv_protocol::internal::{Holding, Holdings, HoldingsQuestion};
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, CheckedCommand, Command, ErrorCode, LeaseId, Owner, Request, SessionId,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

impl Client {
    /// Returns the numbers of the leases, sessions and idempotency keys of each client.
    #[doc(hidden)]
    pub async fn holdings(&self) -> Result<Vec<Holding>, Error> {
        match self.ask_holdings(HoldingsQuestion::Totals).await? {
            Holdings::Totals(rows) => Ok(rows),
            other => Err(wrong(other)),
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
        let request = Request::Auth(Box::new(AuthRequest::Holdings(question)));
        let other = match self.execute(request).await? {
            Answer::Auth(answer) => match *answer {
                AuthAnswer::Holdings(holdings) => return Ok(holdings),
                other => Answer::Auth(Box::new(other)),
            },
            other => other,
        };
        Err(unexpected("the holdings of clients", &other, Applied::No))
    }
}

fn wrong(holdings: Holdings) -> Error {
    let answer = Answer::Auth(Box::new(AuthAnswer::Holdings(holdings)));
    unexpected("other holdings", &answer, Applied::No)
}
