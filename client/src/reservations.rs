//! Reservations: members that were added through the etcd API, and whose nodes have not joined yet.

use raftkv_protocol::{
    Answer, ErrorCode, Failure, MemberId, MemberTableChange, MemberTableRequest, Request, Reservation,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};

const EXPECTED: &str = "the members and reservations";

impl Client {
    /// Returns the reservations that the first reachable endpoint knows.
    ///
    /// # Errors
    /// If no endpoint answers in time.
    pub async fn reservations(&self) -> Result<Vec<Reservation>, Error> {
        match self
            .execute(Request::MemberTable(MemberTableRequest::List.into()))
            .await?
        {
            Answer::MemberTable(list) => Ok(list.map(|list| list.reservations).unwrap_or_default()),
            other => Err(unexpected(EXPECTED, &other, Applied::No)),
        }
    }

    /// Removes a reservation. If a node has used it meanwhile, that member is removed.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the id is unknown, or the removal of the member would lose the majority.
    pub async fn remove_reservation(&self, id: MemberId) -> Result<(), Error> {
        let request = MemberTableRequest::Change(MemberTableChange::Remove(id));
        match self.execute(Request::MemberTable(request.into())).await? {
            Answer::MemberTable(outcome) => outcome.map(drop).map_err(|error| {
                Error::Rejected(Failure::new(ErrorCode::MembershipRefused, error.to_string()))
            }),
            other => Err(unexpected(EXPECTED, &other, Applied::Unknown)),
        }
    }
}
