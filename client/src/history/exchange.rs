//! Sends the requests of the parts of an undo.

use raftkv_protocol::{Answer, ErrorCode, Exchange, Limits, Request, UndoCapacity, decode_command};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

impl Client {
    /// Sends requests until the exchange is complete.
    pub(super) async fn complete(&self, exchange: &mut impl Exchange) -> Result<(), Error> {
        while let Some(request) = exchange.request().map_err(Error::Rejected)? {
            let applied = match &request {
                Request::Write(command) if !command.only_reads() => Applied::Unknown,
                _ => Applied::No,
            };
            let answer = match request {
                Request::Write(command) if applied == Applied::Unknown => self.execute_write(command).await,
                request => self.ask_without_change(request).await,
            };
            match answer {
                Err(error)
                    if error.code() == Some(ErrorCode::PermissionDenied) && exchange.accept_denial() => {}
                Err(error) => return Err(error),
                Ok(answer) => exchange
                    .accept(&answer)
                    .ok_or_else(|| unexpected("the answer to a request of an undo", &answer, applied))?,
            }
        }
        Ok(())
    }

    /// Executes a request that changes nothing. Such a transaction needs no session, which only clients that may
    /// write can open.
    pub(super) async fn ask_without_change(&self, request: Request) -> Result<Answer, Error> {
        match &request {
            Request::Write(command) => {
                let command = decode_command(command.encoded()).expect("it was just encoded");
                return self.execute_read(&command).await;
            }
            Request::History(history) => history.check(&NO_LIMITS).map_err(Error::Rejected)?,
            _ => {}
        }
        self.execute(request).await
    }

    /// The largest transaction that the node accepts. It checks the sizes of keys and values itself.
    pub(super) async fn undo_capacity(&self) -> Result<UndoCapacity, Error> {
        let limits = Limits {
            request_bytes: self.node_info().await?.limits().request_bytes,
            ..NO_LIMITS
        };
        Ok(UndoCapacity::new(limits))
    }
}
