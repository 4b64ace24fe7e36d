//! A cluster and a storage in memory, with faults. The cluster keeps the state at each revision as the model.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use fastrand::Rng;
use raftkv_protocol::archive::{
    ArchivedChange, ArchivedPut, ChangeCursor, ChangePage, ChangesRequest, Digests, Moment, Present, Source,
    StateRecord,
};
use raftkv_protocol::backup_file::{self as file, Content, Head, Position, Title};
use raftkv_protocol::{
    ClusterId, ClusterVersion, ErrorCode, Failure, HistoryEpoch, LeaseId, OwnedPage, Record, Revision,
};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::cluster::{Cluster, ClusterError};
use crate::format::{Folder, Name};
use crate::storage::{Listed, Storage, Upload};

/// The time of revision 1.
pub(super) const START_US: u64 = 1_700_000_000_000_000;
pub(super) const LEASE_MS: u64 = 7000;

pub(super) type Keys = BTreeMap<Bytes, StateRecord>;

/// A page as a node sends it, with leases that have no callers.
fn owned(mut page: ChangePage) -> OwnedPage {
    let leases = page.present.as_mut().and_then(|present| present.leases.take());
    let leases = leases.map(|leases| raftkv_protocol::LeasePage {
        leases: raftkv_protocol::ArchivedLease::joined(leases, Vec::new()),
        has_more: false,
    });
    OwnedPage { page, leases }
}

/// Decides which calls fail.
#[derive(Debug)]
pub(super) struct Faults {
    rng: RefCell<Rng>,
    pub(super) percent: Cell<u32>,
}

impl Faults {
    fn new(seed: u64) -> Faults {
        Faults {
            rng: RefCell::new(Rng::with_seed(seed)),
            percent: Cell::new(0),
        }
    }

    /// Also lets the test kill the caller at this step.
    async fn strike(&self) -> bool {
        yield_now().await;
        self.rng.borrow_mut().u32(..100) < self.percent.get()
    }
}

/// Files in memory. A call can fail before or after its effect.
#[derive(Clone, Debug)]
pub(super) struct Memory {
    pub(super) files: Rc<RefCell<BTreeMap<Name, Bytes>>>,
    pub(super) faults: Rc<Faults>,
    pub(super) overwrites: bool,
    /// Number of files in each listing.
    pub(super) listings: Rc<RefCell<Vec<usize>>>,
    pub(super) refuses_listings: Rc<Cell<bool>>,
    /// While this is true, no part of an upload arrives.
    pub(super) holds_uploads: Rc<Cell<bool>>,
    /// A file, and the number of its next reads that are refused.
    pub(super) withheld: Rc<Cell<Option<(Name, u32)>>>,
    /// The number of files from which all writes fail.
    pub(super) max_files: Rc<Cell<Option<usize>>>,
}

impl Memory {
    pub(super) fn new(seed: u64) -> Memory {
        Memory {
            files: Rc::default(),
            faults: Rc::new(Faults::new(seed)),
            overwrites: false,
            listings: Rc::default(),
            refuses_listings: Rc::default(),
            holds_uploads: Rc::default(),
            withheld: Rc::default(),
            max_files: Rc::default(),
        }
    }

    async fn step(&self) -> io::Result<()> {
        match self.faults.strike().await {
            true => Err(ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        }
    }
}

impl Storage for Memory {
    type Upload = (Memory, Name, Vec<u8>);

    async fn create(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        self.step().await?;
        if self
            .max_files
            .get()
            .is_some_and(|max| self.files.borrow().len() >= max)
        {
            return Err(ErrorKind::StorageFull.into());
        }
        if !self.overwrites && self.files.borrow().contains_key(&name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.files.borrow_mut().insert(name, bytes);
        self.step().await
    }

    async fn replace(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        self.step().await?;
        self.files.borrow_mut().insert(name, bytes);
        self.step().await
    }

    async fn upload(&self, name: Name) -> io::Result<Self::Upload> {
        Ok((self.clone(), name, Vec::new()))
    }

    async fn read(&self, name: Name, range: Range<u64>) -> io::Result<Bytes> {
        self.step().await?;
        if let Some((withheld, left @ 1..)) = self.withheld.get()
            && withheld == name
        {
            self.withheld.set(Some((name, left - 1)));
            return Err(ErrorKind::PermissionDenied.into());
        }
        let file = self
            .files
            .borrow()
            .get(&name)
            .cloned()
            .ok_or(ErrorKind::NotFound)?;
        let [start, end] = [range.start, range.end].map(|offset| file.len().min(offset as usize));
        Ok(file.slice(start..end))
    }

    async fn list(&self, folder: Folder, numbers: Range<u64>) -> io::Result<Vec<Listed>> {
        self.step().await?;
        if self.refuses_listings.get() {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let files = self.files.borrow();
        let listed = |(name, file): (&Name, &Bytes)| match *name {
            Name::Numbered(_, number) => Listed {
                number,
                size_bytes: file.len() as u64,
            },
            Name::Identity | Name::Keys(_) => unreachable!("the range has numbers"),
        };
        let files = Vec::from_iter(
            files
                .range(folder.file(numbers.start)..folder.file(numbers.end))
                .map(listed),
        );
        self.listings.borrow_mut().push(files.len());
        Ok(files)
    }

    async fn delete(&self, folder: Folder, numbers: Vec<u64>) -> io::Result<()> {
        for number in numbers {
            self.step().await?;
            self.files.borrow_mut().remove(&folder.file(number));
        }
        Ok(())
    }
}

impl Upload for (Memory, Name, Vec<u8>) {
    async fn push(&mut self, part: Bytes) -> io::Result<()> {
        yield_now().await;
        while self.0.holds_uploads.get() {
            sleep(Duration::from_millis(1)).await;
        }
        self.2.extend(part);
        Ok(())
    }

    async fn complete(&mut self) -> io::Result<()> {
        self.0.create(self.1, self.2.clone().into()).await
    }

    async fn abort(self) {}
}

/// The state of the model cluster. Time passes with each change and each page.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) source: Source,
    /// Time and keys of each revision, from 1.
    pub(super) states: Vec<(u64, Keys)>,
    /// The true time, its step, and its part without a leader.
    pub(super) now_us: u64,
    pub(super) tick_us: u64,
    pub(super) paused_us: u64,
    /// The amount by which the leader's clock is ahead.
    pub(super) error_us: i64,
    /// The true time and that of the leader's clock at each step.
    pub(super) ticks: Vec<(u64, u64)>,
    pub(super) leases: Vec<(LeaseId, u64)>,
    pub(super) users: u64,
    /// History has the changes after this revision.
    pub(super) trimmed: Revision,
    pub(super) reported_us: u64,
    changes: Vec<ArchivedChange>,
    rng: Rng,
}

impl Model {
    pub(super) fn revision(&self) -> Revision {
        Revision(self.states.len() as u64)
    }

    pub(super) fn keys_at(&self, revision: Revision) -> &Keys {
        &self.states[revision.0 as usize - 1].1
    }

    pub(super) fn revision_at(&self, time_us: u64) -> Revision {
        Revision(self.states.partition_point(|(at_us, _)| *at_us <= time_us) as u64)
    }

    pub(super) fn user_rows(&self) -> Vec<(Bytes, Bytes)> {
        vec![("users".into(), self.users.to_string().into())]
    }

    fn tick(&mut self) -> Moment {
        self.now_us += self.tick_us;
        let time_us = self.now_us.saturating_add_signed(self.error_us);
        self.ticks.push((self.now_us, time_us));
        Moment {
            time_us,
            log_time_us: self.now_us - START_US - self.paused_us,
        }
    }

    /// Starts again from a copy of this revision, after an outage of this length.
    pub(super) fn rewind(&mut self, revision: Revision, outage_us: u64) {
        self.states.truncate(revision.0 as usize);
        self.changes.retain(|change| change.revision <= revision);
        self.leases.retain(|(id, _)| id.0 <= revision.0);
        self.now_us += outage_us;
        self.paused_us += outage_us;
    }

    /// Makes a random transaction, and sometimes changes a lease or the users.
    pub(super) fn write(&mut self) {
        let (moment, revision) = (self.tick(), Revision(self.revision().0 + 1));
        let mut keys = self.keys_at(self.revision()).clone();
        self.users += u64::from(self.rng.u8(..8) == 0);
        if self.rng.u8(..4) == 0 {
            self.leases.push((LeaseId(revision.0), LEASE_MS));
        }
        let count = if self.rng.u8(..6) == 0 { 12 } else { 2 };
        for _ in 0..self.rng.usize(1..=count) {
            let key = Bytes::from(format!("{}/{}", self.rng.u8(..2), self.rng.u8(..8)));
            let (old, new) = (keys.remove(&key), self.rng.u8(..4) > 0);
            let state = new.then(|| self.put(&key, old, moment));
            self.changes.push(ArchivedChange {
                revision,
                moment,
                author: Some("alice".to_owned()),
                key: key.clone(),
                put: state.as_ref().map(|state| ArchivedPut {
                    value: state.record.value.clone(),
                    lineage: Some((state.record.create_revision, state.record.version))
                        .filter(|_| self.rng.bool()),
                    deadline_us: state.deadline_us,
                    lease: state.record.lease,
                }),
            });
            keys.extend(state.map(|state| (key, state)));
        }
        let is_used = |id: LeaseId| keys.values().any(|state| state.record.lease == Some(id));
        self.leases.retain(|(id, _)| is_used(*id) || self.rng.u8(..8) > 0);
        self.states.push((self.now_us, keys));
    }

    fn put(&mut self, key: &Bytes, old: Option<StateRecord>, moment: Moment) -> StateRecord {
        let revision = Revision(self.revision().0 + 1);
        let lease = self
            .leases
            .last()
            .map(|(id, _)| *id)
            .filter(|_| self.rng.u8(..4) == 0);
        let record = Record {
            value: vec![self.rng.u8(..); self.rng.usize(..40)].into(),
            create_revision: old.as_ref().map_or(revision, |old| old.record.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.record.version + 1),
            lease,
        };
        StateRecord {
            key: key.clone(),
            record,
            deadline_us: (lease.is_none() && self.rng.u8(..4) == 0)
                .then_some(moment.log_time_us + 90_000_000),
        }
    }

    fn page(&mut self, request: ChangesRequest) -> Result<ChangePage, ClusterError> {
        let end = ChangeCursor::after(self.revision());
        let after = request.after.filter(|(source, _)| *source == self.source);
        let after = after.map_or(end, |(_, after)| after);
        let refused = |code| Err(ClusterError::Refused(Failure::new(code, "refused")));
        if after.revision < self.trimmed {
            return refused(ErrorCode::Compacted);
        } else if after.revision > end.revision {
            return refused(ErrorCode::FutureRevision);
        }
        let first_after = |revision| self.changes.partition_point(|change| change.revision <= revision);
        let from = first_after(after.revision) + after.partial as usize;
        let to = self.changes.len().min(from + self.rng.usize(1..10));
        let next = self.changes.get(to).map(|next| {
            let revision = Revision(next.revision.0 - 1);
            let partial = (to - first_after(revision)) as u64;
            ChangeCursor { revision, partial }
        });
        Ok(ChangePage {
            source: self.source,
            changes: self.changes[from..to].to_vec(),
            next: next.unwrap_or(end),
            present: next.is_none().then(|| self.present(request.known)),
        })
    }

    fn present(&mut self, known: Option<Digests>) -> Present {
        let digests = Digests {
            leases: self
                .leases
                .iter()
                .fold(0, |hash: u64, (id, _)| hash.wrapping_mul(1_000_003) ^ id.0),
            users: self.users,
        };
        Present {
            moment: self.tick(),
            cluster_version: ClusterVersion::V2,
            last_id: self.revision().0,
            digests,
            leases: Some(self.leases.clone())
                .filter(|_| known.is_none_or(|known| known.leases != digests.leases)),
            users: Some(self.user_rows()).filter(|_| known.is_none_or(|known| known.users != digests.users)),
        }
    }

    /// The pieces of a backup, with one row in each part.
    fn backup(&self) -> VecDeque<Bytes> {
        let metadata = postcard::to_allocvec(&(1_u8, [1_u64; 3], self.revision())).expect("plain data");
        let rows = self.keys_at(self.revision()).values().map(row);
        let title = Title {
            version: ClusterVersion::V2,
            term: 1,
            index: 1,
        };
        let (mut pieces, mut position) = (VecDeque::from([title.encode()]), Position::START);
        for (key, value) in rows.chain([(vec![3], metadata)]) {
            let mut body = BytesMut::new();
            file::put_row(&mut body, &key, &value);
            let next = if key == [3] {
                Position::End
            } else {
                Position::Rows { after: key }
            };
            let head = Head {
                position: std::mem::replace(&mut position, next.clone()),
                next,
                content: Content::Rows,
            };
            pieces.push_back(file::encode(&head, &body));
        }
        pieces
    }
}

fn row(state: &StateRecord) -> (Vec<u8>, Vec<u8>) {
    let record = &state.record;
    let mut value = vec![
        1,
        u8::from(state.deadline_us.is_some()) | u8::from(record.lease.is_some()) << 3,
    ];
    let numbers = [record.mod_revision.0, record.create_revision.0, record.version].into_iter();
    for number in numbers
        .chain(state.deadline_us)
        .chain(record.lease.map(|id| id.0))
    {
        value.put_u64_le(number);
    }
    value.put_slice(&record.value);
    ([&[1], &state.key[..]].concat(), value)
}

/// The model as a cluster.
#[derive(Debug)]
pub(super) struct World {
    pub(super) model: RefCell<Model>,
    pub(super) faults: Faults,
    /// While this is true, no backup gets its next piece.
    pub(super) holds_backups: Cell<bool>,
    /// Time of the last request to keep a backup open.
    pub(super) backup_asked_us: Cell<u64>,
    /// While this is true, the node that is asked first has no history.
    pub(super) first_lacks_history: Cell<bool>,
    /// The number of further requests to all nodes that fail. Every second one does while the first node has no history.
    pub(super) outage: Cell<u32>,
    /// While this is true, a request to all nodes never ends.
    pub(super) one_node_hangs: Cell<bool>,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let model = Model {
            source: Source {
                cluster: ClusterId(seed),
                epoch: HistoryEpoch::of(ClusterId(seed)),
            },
            states: vec![(START_US, Keys::new())],
            now_us: START_US,
            tick_us: 1000,
            paused_us: 0,
            error_us: 0,
            ticks: Vec::new(),
            leases: Vec::new(),
            users: 0,
            trimmed: Revision(1),
            reported_us: 0,
            changes: Vec::new(),
            rng: Rng::with_seed(seed),
        };
        World {
            model: RefCell::new(model),
            faults: Faults::new(!seed),
            holds_backups: Cell::new(false),
            first_lacks_history: Cell::new(false),
            outage: Cell::new(0),
            one_node_hangs: Cell::new(false),
            backup_asked_us: Cell::new(0),
        }
    }

    async fn step(&self) -> Result<(), ClusterError> {
        match self.faults.strike().await {
            true => Err(ClusterError::Unanswered("no leader".into())),
            false => Ok(()),
        }
    }
}

impl Cluster for World {
    type Backup = VecDeque<Bytes>;

    async fn changes(&self, request: ChangesRequest) -> Result<OwnedPage, ClusterError> {
        self.step().await?;
        if self.first_lacks_history.get() && request.after.is_some() {
            return Err(ClusterError::Refused(Failure::new(
                ErrorCode::Compacted,
                "damaged",
            )));
        }
        self.model.borrow_mut().page(request).map(owned)
    }

    async fn changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, ClusterError> {
        self.step().await?;
        if self.one_node_hangs.get() {
            std::future::pending::<()>().await;
        }
        if self.outage.replace(self.outage.get().saturating_sub(1)) > 0 {
            return Err(ClusterError::Unanswered("no leader".into()));
        }
        self.outage.set(self.first_lacks_history.get().into());
        Ok(self.model.borrow_mut().page(request).ok().map(owned))
    }

    async fn begin_backup(&self, _: Source) -> Result<Self::Backup, ClusterError> {
        self.step().await?;
        Ok(self.model.borrow().backup())
    }

    async fn piece(&self, backup: &mut Self::Backup) -> Result<Option<Bytes>, ClusterError> {
        yield_now().await;
        while self.holds_backups.get() {
            sleep(Duration::from_millis(1)).await;
        }
        Ok(backup.pop_front())
    }

    async fn keep_open(&self, _: &Self::Backup) {
        self.backup_asked_us.set(self.model.borrow().now_us);
    }

    async fn end_backup(&self, _: Self::Backup) {}

    async fn report(&self, _: Source, time_us: u64) {
        self.model.borrow_mut().reported_us = time_us;
    }
}
