//! `Snapshot`: a backup of the node, converted to the format of etcd.
//!
//! etcd sends what the member has, without asking the others, and its runbooks rely on that after the loss of a
//! majority. This node does so only if no leader confirms its state.

mod allowance;

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream, TryStreamExt};
use raftkv_etcd::Code;
use raftkv_etcd::messages::{Empty, KeyValue, SnapshotResponse};
use raftkv_etcd_data::{SnapshotContent, SnapshotRecords};
use raftkv_log::disk::is_full;
use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{
    self as native, Answer, BackupPiece, BackupRequest, ImportedUser, LeaseId, Request, Role,
};
use raftkv_replica::{place_after_history, place_to_abandon};
use raftkv_store::snapshot::Contents;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use self::allowance::Allowance;
use super::session::Session;
use super::{CLUSTER_VERSION, Result, errors, last_deletes, records};
use crate::logging::BoundedLines;
use crate::runtime::Scratch;

/// Time-out of a piece of the backup. The first one waits until the node has flushed its memory to disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum size of the data in a response.
const BLOB_BYTES: usize = 256 << 10;

/// Maximum size of a record in the sorted copy, apart from its key and its value.
const RECORD_BYTES: usize = 64;

static LINES: BoundedLines = BoundedLines::new("snapshots that have failed");

pub(super) fn stream(session: Session, _: Empty) -> impl Stream<Item = Result<SnapshotResponse>> {
    let begin = async move {
        session.check(Request::Backup(BackupRequest::Begin))?;
        let permit = session
            .service
            .snapshots
            .clone()
            .try_acquire_owned()
            .map_err(|_| {
                errors::own(
                    Code::Unavailable,
                    "this node sends as many snapshots as it can: retry later, or use another node",
                )
            })?;
        let conversion = with_last_deletes(&session, read_backup(&session).await?).await?;
        let (sender, responses) = mpsc::channel(2);
        spawn_blocking(move || {
            if let Err(error) = conversion.write(&sender) {
                // Fails if the client has gone.
                drop(sender.blocking_send(Err(failed(&error))));
            }
            drop(permit);
        });
        Result::Ok(stream::unfold(responses, |mut responses| async {
            Some((responses.recv().await?, responses))
        }))
    };
    stream::once(begin).try_flatten()
}

async fn read_backup(session: &Session) -> Result<Conversion> {
    let scratch = session.service.settings.scratch.clone();
    let disk = session
        .service
        .statistics()
        .await?
        .node
        .running
        .map(|initialized| initialized.disk);
    let allowance = Allowance::new(scratch.clone(), disk);
    let mut conversion = blocking(move || Conversion::new(scratch, allowance)).await?;
    let (BackupPiece { mut next, .. }, version) = begin_backup(session).await?;
    conversion.version = version;
    while let Some(place) = next {
        if conversion.contents.is_complete() {
            // The last piece closes the backup.
            piece(session, BackupRequest::Continue(place_after_history(&place))).await?;
            break;
        }
        let read = piece(session, BackupRequest::Continue(place.clone())).await?;
        next = read.next;
        conversion = match blocking(move || conversion.add(read.bytes).map(|()| conversion)).await {
            Ok(conversion) => conversion,
            // An open backup would keep files, and one of the node's few places for backups.
            Err(status) => {
                drop(piece(session, BackupRequest::Continue(place_to_abandon(&place))).await);
                return Err(status);
            }
        };
    }
    Ok(conversion)
}

/// Returns the first piece, and the version for the responses. That is the only field that `etcdctl` prints.
async fn begin_backup(session: &Session) -> Result<(BackupPiece, String)> {
    let is_cut_off = || !session.requires_leader && session.service.node.state().leader_term().is_none();
    match piece(session, BackupRequest::Begin).await {
        Err(status) if status == errors::NO_LEADER && is_cut_off() => {
            let first = piece(session, BackupRequest::Archive(ArchiveRequest::BeginStale)).await?;
            tracing::warn!("a client receives a snapshot that may be old, because this node has no leader");
            Ok((first, format!("{CLUSTER_VERSION}+may-be-old")))
        }
        current => Ok((current?, CLUSTER_VERSION.to_owned())),
    }
}

async fn piece(session: &Session, request: BackupRequest) -> Result<BackupPiece> {
    let request = session.admit(Request::Backup(request))?;
    let response = session.service.node.call(request, PIECE_TIMEOUT).await;
    match response
        .and_then(|response| response.outcome)
        .map_err(errors::of_read)?
    {
        Answer::Backup(piece) => Ok(piece),
        other => Err(errors::unexpected(&other)),
    }
}

async fn with_last_deletes(session: &Session, mut conversion: Conversion) -> Result<Conversion> {
    let Some(revision) = conversion.contents.revision().filter(|revision| revision.0 > 1) else {
        return Ok(conversion);
    };
    let mut keys = last_deletes::at(&session.service, revision).await.into_iter();
    blocking(move || {
        keys.try_for_each(|key| conversion.records.add_delete(key, revision))?;
        Ok(conversion)
    })
    .await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    let done = spawn_blocking(work).await.map_err(|_| errors::defect())?;
    done.map_err(|error| failed(&error))
}

/// These causes last, so the code must not be `Unavailable`, after which `etcdctl` repeats the call without end.
fn failed(error: &io::Error) -> raftkv_etcd::Status {
    let message = format!(
        "this node cannot prepare a snapshot: {error}; use another node, or `kvctl backup`, which needs no temporary file"
    );
    if error.kind() != io::ErrorKind::BrokenPipe && LINES.admits(()) {
        tracing::warn!("{message}");
    }
    let code = if is_full(error) {
        Code::ResourceExhausted
    } else {
        Code::Internal
    };
    errors::own(code, &message)
}

/// A backup that is being converted.
struct Conversion {
    scratch: Scratch,
    allowance: Allowance,
    version: String,
    contents: Contents,
    records: SnapshotRecords,
    /// In etcd a key expires only with a lease. These are the new leases, by the second of log time at which
    /// their keys expire.
    invented: BTreeMap<u64, LeaseId>,
}

impl Conversion {
    fn new(scratch: Scratch, allowance: Allowance) -> io::Result<Conversion> {
        Ok(Conversion {
            records: SnapshotRecords::new(scratch.create()?),
            allowance,
            scratch,
            version: String::new(),
            contents: Contents::default(),
            invented: BTreeMap::new(),
        })
    }

    fn add(&mut self, part: Bytes) -> io::Result<()> {
        let stored = self.contents.read(part).map_err(io::Error::other)?;
        let records = Vec::from_iter(stored.into_iter().map(|(key, stored)| {
            let record = stored.record().expect("a flushed record is complete");
            (key, record, stored.deadline_us)
        }));
        let sizes = records
            .iter()
            .map(|(key, record, _)| key.len() + record.value.len() + RECORD_BYTES);
        self.allowance.take(sizes.sum::<usize>() as u64)?;
        for (key, record, deadline_us) in records {
            let invented = deadline_us.map(|deadline_us| {
                let lease = self.invented.entry(deadline_us.div_ceil(1_000_000));
                *lease.or_insert_with(|| LeaseId(fastrand::u64(1..1 << 63)))
            });
            let kv = records::key_value(native::KeyValue { key, record });
            let added = self.records.add(&KeyValue {
                lease: invented.map_or(kv.lease, |id| id.0.cast_signed()),
                ..kv
            });
            added.map_err(|error| self.scratch.explain(error))?;
        }
        Ok(())
    }

    fn write(self, sender: &mpsc::Sender<Result<SnapshotResponse>>) -> io::Result<()> {
        let (state, tables) = self.contents.finish().map_err(io::Error::other)?;
        let mut content = SnapshotContent::default();
        content.revision = state.revision;
        content.leases = tables.leases().map(|(id, ttl_ms, _)| (id, ttl_ms)).collect();
        for (second, id) in self.invented {
            let ttl_ms = (second * 1000).saturating_sub(state.log_time_us / 1000).max(1);
            if content.leases.insert(id, ttl_ms).is_some() {
                return Err(io::Error::other("a random lease id is in use"));
            }
        }
        let auth = tables.auth();
        (content.is_auth_enabled, content.auth_revision) = (auth.is_enabled(), auth.revision());
        for (name, user) in auth.users() {
            content.users.users.push(ImportedUser {
                name: name.to_owned(),
                password: user.password.clone(),
                roles: user.roles.clone(),
            });
        }
        let roles = auth
            .roles()
            .map(|(name, permissions)| Role::new(name.to_owned(), permissions.to_vec()));
        content.users.roles = roles.collect();
        self.records.write(&content, |remaining_bytes| {
            BufWriter::with_capacity(
                BLOB_BYTES,
                Responses {
                    sender,
                    version: &self.version,
                    remaining_bytes,
                },
            )
        })
    }
}

/// Sends each write as a response, and waits while the client does not read.
struct Responses<'a> {
    sender: &'a mpsc::Sender<Result<SnapshotResponse>>,
    version: &'a str,
    remaining_bytes: u64,
}

impl Write for Responses<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let blob = Bytes::copy_from_slice(&bytes[..bytes.len().min(BLOB_BYTES)]);
        let count = blob.len();
        self.remaining_bytes = self.remaining_bytes.saturating_sub(count as u64);
        let response = SnapshotResponse {
            remaining_bytes: self.remaining_bytes,
            blob,
            version: self.version.to_owned(),
        };
        self.sender
            .blocking_send(Ok(response))
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
