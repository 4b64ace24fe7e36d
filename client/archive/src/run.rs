//! `kvctl archive run`: copies changes, takes full backups, and reports its progress.
//!
//! The archiver has no state outside the archive, so it can be killed at any step. It reads no further page while a
//! segment waits for the storage: during an outage the history of the cluster is the buffer.
//!
//! A new archiver continues after the last segment. If another one creates the next segment first, this one waits
//! until the archive has been silent for some time.

mod backups;
mod checks;
mod forks;
mod space;
mod verdicts;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::archive::{ChangesRequest, Source};
use raftkv_protocol::{ErrorCode, OwnedPage, format_utc};
use raftkv_tls::encryption::PublicKeys;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::verdicts::End;
use super::catalog::list;
use super::clock::{Clock, Interval};
use super::cluster::{Cluster, ClusterError};
use super::error::{ArchiveError, failed};
use super::files::read_identity;
use super::format::{Claim, Folder, Header, Identity, Name, Segment, Trailer, encode_setbacks};
use super::observer::Observer;
use super::recorder::Recorder;
use super::storage::{Storage, is_full};

/// Number of intervals without changes after which an empty segment is written.
const HEARTBEAT_INTERVALS: u32 = 10;
/// Number of heartbeats without a new segment after which a waiting archiver takes over.
const SILENT_HEARTBEATS: u32 = 3;
/// Longest pause after a failed request, and between two reports.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Minimum time between two messages about a lasting failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Number of attempts to create or read `archive.json`.
const CLAIM_ATTEMPTS: usize = 5;
/// Maximum time for the last changes after a request to stop.
const STOP_TIME: Duration = Duration::from_secs(5);

/// The settings of an archiver.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    /// Time between two copies of the new changes.
    pub interval: Duration,
    /// Time between two full backups.
    pub full_every: Duration,
    /// Files are deleted if no time within this duration needs them; `None`: all files stay.
    pub keep: Option<Duration>,
    /// The keys to which new files are encrypted.
    pub keys: Option<&'a PublicKeys>,
    /// The arguments from which `keys` were parsed.
    pub key_texts: &'a [String],
    /// Gets the messages of the archiver.
    pub observer: &'a dyn Observer,
}

/// A request for a segment that reaches the present.
struct Demand {
    needs_all_tables: bool,
    answer: oneshot::Sender<Header>,
}

/// An archiver. Its activities share one task.
pub(crate) struct Archiver<'a, S, C> {
    storage: &'a S,
    cluster: &'a C,
    settings: Settings<'a>,
    source: Source,
    /// The last segment that this archiver has stored since it took over.
    written: watch::Sender<Option<Header>>,
    clock: RefCell<Clock>,
    /// The last full backup that has all its segments.
    backup: Cell<Option<Trailer>>,
    /// The newest time that can be restored, or the start of a new archive, in microseconds since 1970. It is 0 if
    /// the archive has files, but no restorable time.
    restorable_us: Cell<u64>,
    /// False while the check of the files fails. The restorable time does not advance then.
    is_checked: Cell<bool>,
    demands: RefCell<Vec<Demand>>,
    demanded: Notify,
    warned_at: Cell<Option<Instant>>,
}

impl<'a, S: Storage, C: Cluster> Archiver<'a, S, C> {
    /// Archives until `stop` is ready. Only failures at the start and final ones end it earlier.
    pub(crate) async fn run(
        (storage, cluster): (&'a S, &'a C),
        settings: Settings<'a>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), ArchiveError> {
        let page = cluster.changes(ChangesRequest::default()).await?.page;
        let archiver = Archiver {
            storage,
            cluster,
            settings,
            source: page.source,
            written: watch::Sender::new(None),
            clock: RefCell::default(),
            backup: Cell::new(None),
            restorable_us: Cell::new(page.present.map_or(0, |present| present.moment.time_us)),
            is_checked: Cell::new(true),
            demands: RefCell::default(),
            demanded: Notify::new(),
            warned_at: Cell::new(None),
        };
        storage.prepare().await.map_err(failed("create", "the folders"))?;
        let recorder = archiver.resume().await?;
        let stopped = async {
            stop.await;
            if archiver.written.borrow().is_some()
                && timeout(STOP_TIME, archiver.demand(false)).await.is_err()
            {
                archiver.say("the last changes are not archived; the next start continues with them");
            }
        };
        tokio::select! {
            error = archiver.keep_archiving(recorder) => Err(error),
            () = stopped => Ok(()),
        }
    }

    async fn keep_archiving(&self, mut recorder: Recorder) -> ArchiveError {
        // A write of a killed archiver can arrive after the listing, so the first conflict proves no live one.
        let mut is_first = true;
        loop {
            let Err(error) = tokio::select! {
                failed = self.copy_changes(recorder) => failed,
                error = self.check_files() => Err(error),
                never = self.take_backups() => match never {},
                never = self.keep_expiring() => match never {},
                never = self.report() => match never {},
            };
            if !matches!(error, ArchiveError::OtherWriter) {
                return error;
            }
            let has_written = self.written.send_replace(None).is_some();
            if !std::mem::take(&mut is_first) || has_written {
                self.say("another archiver writes to this archive; this one takes over if that one stops");
                self.wait_for_silence().await;
            }
            recorder = match self.persist(async || self.resume().await).await {
                Ok(recorder) => recorder,
                Err(error) => return error,
            };
        }
    }

    fn check_source(&self, archived: Source) -> Result<(), ArchiveError> {
        let found = self.source;
        match archived == found {
            true => Ok(()),
            false => Err(ArchiveError::OtherCluster { archived, found }),
        }
    }

    /// The content of `archive.json` for this archiver.
    fn own_claim(&self) -> Claim {
        Claim {
            source: self.source,
            is_encrypted: self.settings.keys.is_some(),
        }
    }

    /// Checks that this archiver may continue after a file.
    fn check_claim(&self, archived: Claim) -> Result<(), ArchiveError> {
        self.check_source(archived.source)?;
        match archived.is_encrypted && self.settings.keys.is_none() {
            true => Err(ArchiveError::Encrypted),
            false => Ok(()),
        }
    }

    /// Checks the content of `archive.json`. Marks a clear archive as encrypted, which ends archivers without keys.
    async fn adopt(&self, archived: Claim) -> Result<(), ArchiveError> {
        self.check_claim(archived)?;
        if archived != self.own_claim() {
            let replaced = self
                .storage
                .replace(Name::Identity, Identity::encode(self.own_claim()));
            replaced.await.map_err(failed("write", Name::Identity))?;
            self.say(
                "the archive is encrypted from here on; its older files stay clear until --keep deletes them",
            );
        }
        Ok(())
    }

    fn check_end(&self, End { catalog, last }: &End) -> Result<(), ArchiveError> {
        let backups = catalog.backups.iter().map(|backup| (backup.source, backup.seal));
        let mut files = backups.chain(last.map(|last| (last.source, last.seal)));
        files.try_for_each(|(source, seal)| {
            let is_encrypted = seal.is_some();
            self.check_claim(Claim { source, is_encrypted })
        })
    }

    /// Checks that the archive is new or belongs to this cluster, and finds its end.
    async fn resume(&self) -> Result<Recorder, ArchiveError> {
        if let Some(archived) = read_identity(self.storage).await? {
            self.check_claim(archived)?;
        }
        let end = self.end().await?;
        self.check_end(&end)?;
        let end = self.usable_end(end).await?;
        self.check_end(&end)?;
        let End { catalog, last } = end;
        self.check_inodes(&catalog).await;
        if let Err(error) = self.claim().await {
            if !error.lacks_space() {
                return Err(error);
            }
            self.tidy().await;
            self.delete_old_files().await;
            self.claim().await?;
        }
        for (name, reason) in &catalog.problems.0 {
            self.say(&format!("{name} is unusable: {reason}"));
        }
        if catalog.newest > 0 {
            self.rely_on(&catalog, catalog.newest);
        } else {
            self.backup.set(None);
        }
        self.clock.replace(Clock::after(last));
        let heartbeat_us = microseconds(self.settings.interval * HEARTBEAT_INTERVALS);
        let (writer, next) = ((self.source, fastrand::u64(..)), (catalog.newest + 1, last));
        Ok(Recorder::new(
            writer,
            next,
            heartbeat_us,
            self.settings.keys.map(PublicKeys::id),
        ))
    }

    /// Creates `archive.json`. A second attempt must fail, which shows that the storage can exclude other writers.
    async fn claim(&self) -> Result<(), ArchiveError> {
        let mut is_created = false;
        for _ in 0..CLAIM_ATTEMPTS {
            match self
                .storage
                .create(Name::Identity, Identity::encode(self.own_claim()))
                .await
            {
                Ok(()) if is_created => return Err(ArchiveError::NoConditionalWrites),
                Ok(()) => is_created = true,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    match read_identity(self.storage).await? {
                        Some(archived) => return self.adopt(archived).await,
                        // S3 also reports a conflict with a request that is still running, and that can fail.
                        None => sleep(self.settings.interval.min(LONGEST_PAUSE)).await,
                    }
                }
                Err(error) => return Err(failed("write", Name::Identity)(error)),
            }
        }
        let conflict = io::Error::other("the storage reports a conflict, but has no such file");
        Err(failed("write", Name::Identity)(conflict))
    }

    async fn wait_for_silence(&self) {
        let (mut newest, mut silent) = (0, 0);
        while silent < SILENT_HEARTBEATS {
            match list(self.storage, Folder::Changes, newest + 1).await {
                Ok(files) => {
                    (newest, silent) = files.last().map_or((newest, silent + 1), |last| (last.number, 0))
                }
                Err(error) => self.warn(&error),
            }
            sleep(self.settings.interval * HEARTBEAT_INTERVALS).await;
        }
    }

    async fn copy_changes(&self, mut recorder: Recorder) -> Result<Infallible, ArchiveError> {
        loop {
            let (next_at, demands) = (Instant::now() + self.settings.interval, self.demands.take());
            if demands.iter().any(|demand| demand.needs_all_tables) {
                recorder.forget_tables();
            }
            while !self.copy_page(&mut recorder, !demands.is_empty()).await? {}
            if self.warned_at.take().is_some() {
                self.say("the archive is up to date again");
            }
            for (demand, header) in demands.into_iter().zip(self.written.borrow().iter().cycle()) {
                // The activity that asked may have ended.
                let _ = demand.answer.send(*header);
            }
            tokio::select! {
                () = sleep_until(next_at) => {}
                () = self.demanded.notified() => {}
            }
        }
    }

    /// Reads a page from one node; `None`: it no longer has these changes.
    async fn changes(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, ArchiveError> {
        match self.cluster.changes(request).await {
            Err(ClusterError::Refused(failure)) if failure.code == ErrorCode::Compacted => Ok(None),
            Err(ClusterError::Refused(failure)) if failure.code == ErrorCode::FutureRevision => {
                Err(ArchiveError::Rewound(failure.message))
            }
            page => Ok(Some(page?)),
        }
    }

    /// Reads one page, and stores a segment if one is due. Returns whether the page has reached the present.
    async fn copy_page(&self, recorder: &mut Recorder, is_demanded: bool) -> Result<bool, ArchiveError> {
        let request = recorder.request();
        let (answer, is_from_elsewhere) = match self.persist(async || self.changes(request).await).await? {
            None => (self.changes_elsewhere(request).await, true),
            answer => (answer, false),
        };
        let Some(OwnedPage { page, leases }) = answer else {
            self.say(
                "the cluster no longer has the next changes: the archive gets a gap, and a new full backup",
            );
            self.store(recorder.skip_gap()).await?;
            return Ok(false);
        };
        if page.source != self.source {
            let (archived, found) = (self.source, page.source);
            return Err(ArchiveError::OtherCluster { archived, found });
        }
        if let Some(end) = recorder.end_before_outage(&page)
            && self
                .persist(async || {
                    self.was_rewritten(end, &page, is_from_elsewhere, request.known)
                        .await
                })
                .await?
        {
            self.say(&format!(
                "warning: the cluster's revision {} has another time than the archived one, so the cluster has probably lost writes by \
                 a start from older copies. The archive gets a gap, and a new full backup. To read the lost writes, extract --at {}",
                end.revision,
                format_utc(end.time_us)
            ));
            self.store(recorder.skip_gap()).await?;
            return Ok(false);
        }
        let now_us = page.present.as_ref().map(|present| present.moment.time_us);
        self.store(recorder.take(page, leases, is_demanded)).await?;
        if let Some((last, backup)) = self.written.borrow().zip(self.backup.get())
            && last.span == backup.span
            && self.is_checked.get()
        {
            self.restorable_us.set(now_us.unwrap_or(last.time_us));
        }
        Ok(now_us.is_some())
    }

    async fn store(&self, segment: Option<Segment>) -> Result<(), ArchiveError> {
        let Some(segment) = segment else { return Ok(()) };
        self.record_setbacks(&segment).await?;
        let (header, bytes) = (segment.header, segment.encode(self.settings.keys));
        drop(segment);
        let name = Folder::Changes.file(header.number);
        self.persist(async || self.create(name, &bytes).await).await?;
        if self.written.borrow().is_none() {
            let (cluster, revision) = (self.source.cluster, header.after.revision);
            let keys = header
                .seal
                .map(|seal| format!(", encrypted to the key set {:016x}", seal.keys));
            let keys = keys.unwrap_or_default();
            self.say(&format!(
                "archiving the changes of cluster {cluster} after revision {revision}{keys}"
            ));
            self.tidy().await;
        }
        self.written.send_replace(Some(header));
        Ok(())
    }

    /// The record precedes its segment, so readers never see a setback without it.
    async fn record_setbacks(&self, segment: &Segment) -> Result<(), ArchiveError> {
        let intervals = self.clock.borrow_mut().take(segment);
        let setbacks = Vec::from_iter(intervals.into_iter().filter_map(Interval::setback));
        if setbacks.is_empty() {
            return Ok(());
        }
        for setback in &setbacks {
            self.say(&format!(
                "warning: the leader's clock {setback}: check the clocks of the nodes"
            ));
        }
        let (name, bytes) = (
            Folder::Clock.file(segment.header.number),
            encode_setbacks(&setbacks),
        );
        let write = async || {
            self.storage
                .replace(name, bytes.clone())
                .await
                .map_err(failed("write", name))
        };
        self.persist(write).await
    }

    async fn create(&self, name: Name, bytes: &Bytes) -> Result<(), ArchiveError> {
        match self.storage.create(name, bytes.clone()).await {
            // An earlier attempt can have succeeded without an answer.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let stored = self.storage.read(name, 0..bytes.len() as u64 + 1).await;
                match stored.map_err(failed("read", name))? == *bytes {
                    true => Ok(()),
                    false => Err(ArchiveError::OtherWriter),
                }
            }
            // Until its first segment, no unfinished file is this archiver's own.
            Err(error) if is_full(&error) && self.last_number().is_none() => {
                self.tidy().await;
                Err(failed("write", name)(error))
            }
            created => created.map_err(failed("write", name)),
        }
    }

    /// Repeats an attempt until it succeeds, or its failure is final.
    async fn persist<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        loop {
            match attempt().await {
                Err(error) if error.ends_writer() => {
                    return Err(error);
                }
                Err(error) => self.warn(&error),
                done => return done,
            }
            sleep(self.settings.interval.min(LONGEST_PAUSE)).await;
        }
    }

    fn say(&self, message: &str) {
        self.settings.observer.say(message);
    }

    fn warn(&self, error: &ArchiveError) {
        if self
            .warned_at
            .get()
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned_at.set(Some(Instant::now()));
            self.say(&format!("{error}; the archiver keeps trying"));
        }
    }

    /// Returns the header of a new segment that has every change from before this call.
    async fn demand(&self, needs_all_tables: bool) -> Header {
        loop {
            let (answer, answered) = oneshot::channel();
            let demand = Demand {
                needs_all_tables,
                answer,
            };
            self.demands.borrow_mut().push(demand);
            self.demanded.notify_one();
            // A demand is dropped when another archiver takes over.
            if let Ok(header) = answered.await {
                return header;
            }
        }
    }

    async fn report(&self) -> Infallible {
        loop {
            self.cluster.report(self.source, self.restorable_us.get()).await;
            sleep(self.settings.interval.min(LONGEST_PAUSE)).await;
        }
    }
}

pub(crate) fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
