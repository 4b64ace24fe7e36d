//! The places of the leader and of the voters, for clusters with several sites.

use raftkv_protocol::{Answer, Member, MemberTableRequest, NodeName, Placement, Request};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

impl Client {
    /// Stores that one of these members should lead, or without names that any may. Returns all members.
    ///
    /// # Errors
    /// [`Error::Rejected`] if a name is no member's.
    pub async fn prefer_leaders(&self, names: Vec<NodeName>) -> Result<Vec<Member>, Error> {
        self.place(Placement::Prefer(names)).await
    }

    /// Makes exactly these members the voters, and all others learners, in one change. Returns all members.
    ///
    /// # Errors
    /// Like [`Client::prefer_leaders`], and if a new voter lags, or no majority of the listed members answers.
    pub async fn set_voters(&self, names: Vec<NodeName>) -> Result<Vec<Member>, Error> {
        self.place(Placement::Voters(names)).await
    }

    async fn place(&self, placement: Placement) -> Result<Vec<Member>, Error> {
        match self
            .execute(Request::MemberTable(MemberTableRequest::Place(placement).into()))
            .await?
        {
            Answer::Members(members) => Ok(members),
            other => Err(unexpected("the members", &other, Applied::Unknown)),
        }
    }
}
