//! The load of the cluster by user, address or prefix.

use raftkv_protocol::{Answer, AuthAnswer, AuthRequest, Grouping, Request, Top};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

const EXPECTED: &str = "the load of the cluster";

impl Client {
    /// Lets all nodes count the calls of their clients for a second, and returns the heaviest consumers. It needs an
    /// administrator, but no leader. The answer takes 3 s if a member does not answer.
    ///
    /// # Errors
    /// If the client is no administrator, or no endpoint answers in time.
    pub async fn top(&self, grouping: Grouping) -> Result<Top, Error> {
        match self
            .execute(Request::Auth(AuthRequest::Top(grouping).into()))
            .await?
        {
            Answer::Auth(answer) => match *answer {
                AuthAnswer::Top(top) => Ok(*top),
                other => Err(unexpected(EXPECTED, &Answer::Auth(other.into()), Applied::No)),
            },
            other => Err(unexpected(EXPECTED, &other, Applied::No)),
        }
    }
}
