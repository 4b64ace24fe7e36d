//! The requests of `kvctl quota`. They are no stable part of the library.

use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthRequest, CheckedCommand, Command, ErrorCode, Forgetting, Holding,
    Holdings, HoldingsQuestion, LeaseId, Occupied, Owner, Request, SessionId,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

impl Client {
    /// Returns the numbers of the leases, sessions and idempotency keys of each client, and their space.
    #[doc(hidden)]
    pub async fn holdings(&self) -> Result<Vec<(Holding, Occupied)>, Error> {
        match self.ask_holdings(HoldingsQuestion::Occupied).await? {
            Holdings::Occupied(rows) => Ok(rows),
            other => Err(wrong(other)),
        }
    }

    /// Drops the idempotency keys of a client, or else of those without a name. Returns their number.
    #[doc(hidden)]
    pub async fn forget_keys_of(&self, owner: Option<Owner>) -> Result<u64, Error> {
        let mut all = 0;
        loop {
            let forget = AuthRequest::Change(AdminCommand::Forget(Forgetting::KeysOf(owner)));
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
        self.holdings_after(AuthRequest::Holdings(question)).await
    }

    async fn holdings_after(&self, request: AuthRequest) -> Result<Holdings, Error> {
        const EXPECTED: &str = "the holdings of clients";
        match self.execute(Request::Auth(Box::new(request))).await? {
            Answer::Auth(answer) => match *answer {
                AuthAnswer::Holdings(holdings) => Ok(holdings),
                other => Err(unexpected(EXPECTED, &Answer::Auth(other.into()), Applied::No)),
            },
            other => Err(unexpected(EXPECTED, &other, Applied::No)),
        }
    }
}

fn wrong(holdings: Holdings) -> Error {
    let answer = Answer::Auth(AuthAnswer::Holdings(holdings).into());
    unexpected("other holdings", &answer, Applied::No)
}
