//! The load of the cluster by user, address or prefix.

use raftkv_protocol::{Answer, AuthAnswer, AuthRequest, Grouping, Request, Top};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

impl Client {
    /// Lets all nodes count the calls of their clients for a second, and returns the heaviest consumers. It needs an
    /// administrator, but no leader. The answer takes 3 s if a member does not answer.
    ///
    /// # Errors
    /// `bad_request` if the first endpoint that can be reached is too old for it.
    pub async fn top(&self, grouping: Grouping) -> Result<Top, Error> {
        let request = Request::Auth(Box::new(AuthRequest::Top(grouping)));
        let other = match self.execute(request).await? {
            Answer::Auth(answer) => match *answer {
                AuthAnswer::Top(top) => return Ok(*top),
                other => Answer::Auth(Box::new(other)),
            },
            other => other,
        };
        Err(unexpected("the load of the cluster", &other, Applied::No))
    }
}
