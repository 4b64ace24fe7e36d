//! Requests that the released enums of the protocol have no variant for.

use raftkv_protocol::internal::ExtensionAnswer;
use raftkv_protocol::{Answer, AuthRequest, Request};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

impl Client {
    /// Sends an extension request or command.
    pub(crate) async fn ask_extension(&self, request: AuthRequest) -> Result<ExtensionAnswer, Error> {
        let other = match self.execute(Request::Auth(Box::new(request))).await? {
            Answer::Auth(answer) => match ExtensionAnswer::of(answer) {
                Ok(extension) => return Ok(extension),
                Err(other) => Answer::Auth(other),
            },
            other => other,
        };
        Err(unexpected("the answer to this request", &other, Applied::No))
    }
}

pub(crate) fn wrong_extension(expected: &'static str, answer: ExtensionAnswer) -> Error {
    unexpected(expected, &Answer::Auth(Box::new(answer.into())), Applied::No)
}
