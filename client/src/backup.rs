//! Reading a backup in pieces, and the requests of `kvctl archive`.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::archive::{ArchiveRequest, ChangesRequest, Source};
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, ErrorCode, LeasePage, OwnedPage, Request};
use tokio::time::Instant;

use crate::client::{Asked, Client, unexpected};
use crate::endpoint::Endpoint;
use crate::error::{Applied, Error};
use crate::retry::Kind;

/// Backup that a node holds for this client; see [`Client::backup`]. All pieces come from the same node.
#[derive(Debug)]
pub struct Backup {
    client: Client,
    node: Arc<Endpoint>,
    ahead: Ahead,
}

#[derive(Clone, Debug)]
enum Ahead {
    Piece(BackupPiece),
    Place(Bytes),
    Nothing,
}

impl Backup {
    pub(crate) async fn begin(client: Client) -> Result<Backup, Error> {
        Backup::begin_with(client, BackupRequest::Begin).await
    }

    async fn begin_with(client: Client, request: BackupRequest) -> Result<Backup, Error> {
        let (piece, node) = ask(&client, &Asked::Anyone, request).await?;
        Ok(Backup {
            client,
            node,
            ahead: Ahead::Piece(piece),
        })
    }

    /// Returns the next piece, or `None` after the last one. After an error the call can be repeated and
    /// returns the same piece.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the node no longer has the backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = match self.ahead.clone() {
            Ahead::Nothing => return Ok(None),
            Ahead::Piece(first) => first,
            Ahead::Place(place) => {
                let asked = Asked::Node(Arc::clone(&self.node));
                ask(&self.client, &asked, BackupRequest::Continue(place)).await?.0
            }
        };
        self.ahead = piece.next.map_or(Ahead::Nothing, Ahead::Place);
        Ok(Some(piece.bytes))
    }

    /// Keeps the node from closing an idle backup: requests the next piece, and discards it.
    #[doc(hidden)]
    pub async fn keep_open(&self) -> Result<(), Error> {
        if let Ahead::Place(place) = &self.ahead {
            let asked = Asked::Node(Arc::clone(&self.node));
            ask(&self.client, &asked, BackupRequest::Continue(place.clone())).await?;
        }
        Ok(())
    }

    /// Ends a backup whose remaining pieces contain only history. The node counts it as complete.
    #[doc(hidden)]
    pub async fn skip_history(self) -> Result<(), Error> {
        if let Ahead::Place(place) = self.ahead {
            let request = BackupRequest::Archive(ArchiveRequest::SkipHistory(place));
            ask(&self.client, &Asked::Node(self.node), request).await?;
        }
        Ok(())
    }
}

impl Client {
    /// Like [`Client::backup`], but the node needs no majority: it sends what it has applied. The backup can
    /// therefore lack acknowledged writes.
    ///
    /// # Errors
    /// Those of [`Client::backup`].
    pub async fn stale_backup(&self) -> Result<Backup, Error> {
        Backup::begin_with(self.clone(), BackupRequest::Archive(ArchiveRequest::BeginStale)).await
    }
}

/// The requests of `kvctl archive`; see [`ArchiveRequest`]. They are no stable part of the library.
impl Client {
    /// Starts a backup of this history.
    #[doc(hidden)]
    pub async fn archive_backup(&self, source: Source) -> Result<Backup, Error> {
        let request = BackupRequest::Archive(ArchiveRequest::Begin(source));
        Backup::begin_with(self.clone(), request).await
    }

    /// Reads a page of changes with all its leases. Those beyond the first page of leases are from a later moment.
    #[doc(hidden)]
    pub async fn archive_changes(&self, request: ChangesRequest) -> Result<OwnedPage, Error> {
        self.archive_changes_at(&Asked::Anyone, request).await
    }

    /// Asks all nodes for a page of changes, because one can have a shorter history than the others. `None`: each has
    /// answered that it no longer has them.
    #[doc(hidden)]
    pub async fn archive_changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, Error> {
        // The answer names the members.
        let mut result = self.status().await.map(|_| None);
        for endpoint in self.endpoints(|endpoints| endpoints.all()) {
            match self.archive_changes_at(&Asked::Node(endpoint), request).await {
                Ok(page) => return Ok(Some(page)),
                Err(Error::Rejected(failure)) if failure.code == ErrorCode::Compacted => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn archive_changes_at(&self, asked: &Asked, request: ChangesRequest) -> Result<OwnedPage, Error> {
        let mut page = self
            .archive_page(asked, ArchiveRequest::Changes(request), OwnedPage::decode)
            .await?;
        while let Some(all) = page.leases.as_mut().filter(|all| all.has_more)
            && let Some(last) = all.leases.last()
        {
            let next = self.archive_page(asked, ArchiveRequest::LeasesAfter(last.id), LeasePage::decode);
            let next = next.await?;
            all.leases.extend(next.leases);
            all.has_more = next.has_more;
        }
        Ok(page)
    }

    async fn archive_page<T>(
        &self,
        asked: &Asked,
        request: ArchiveRequest,
        decode: fn(&[u8]) -> Option<T>,
    ) -> Result<T, Error> {
        let request = Request::Backup(BackupRequest::Archive(request));
        let deadline = Instant::now() + self.time_out();
        let (answer, _) = self.execute_at(asked, Kind::Read, request, deadline).await?;
        let page = match &answer {
            Answer::Backup(piece) => decode(&piece.bytes),
            _ => None,
        };
        page.ok_or_else(|| unexpected("a page of an archive", &answer, Applied::No))
    }

    /// Tells the first reachable endpoint the newest time that the archive can restore.
    #[doc(hidden)]
    pub async fn archive_report(&self, source: Source, time_us: u64) -> Result<(), Error> {
        let request = BackupRequest::Archive(ArchiveRequest::Report { source, time_us });
        ask(self, &Asked::Anyone, request).await.map(drop)
    }
}

async fn ask(
    client: &Client,
    asked: &Asked,
    request: BackupRequest,
) -> Result<(BackupPiece, Arc<Endpoint>), Error> {
    let request = Request::Backup(request);
    let deadline = Instant::now() + client.time_out();
    let answered = client.execute_at(asked, Kind::of(&request), request, deadline);
    match answered.await? {
        (Answer::Backup(piece), node) => Ok((piece, node)),
        (other, _) => Err(unexpected("a piece of a backup", &other, Applied::No)),
    }
}
