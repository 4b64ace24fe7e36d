//! The load of the cluster by user, address or prefix.

use raftkv_protocol::internal::{ExtensionAnswer, ExtensionRequest};
use raftkv_protocol::{Grouping, Top};

use crate::client::Client;
use crate::error::Error;
use crate::extension::wrong_extension;

impl Client {
    /// Lets all nodes count the calls of their clients for a second, and returns the heaviest consumers. It needs an
    /// administrator, but no leader. The answer takes 3 s if a member does not answer.
    ///
    /// # Errors
    /// `bad_request` if the first endpoint that can be reached is too old for it.
    pub async fn top(&self, grouping: Grouping) -> Result<Top, Error> {
        match self.ask_extension(ExtensionRequest::Top(grouping).into()).await? {
            ExtensionAnswer::Top(top) => Ok(*top),
            other => Err(wrong_extension("the load of the cluster", other)),
        }
    }
}
