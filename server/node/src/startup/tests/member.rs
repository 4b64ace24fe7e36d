//! The real directory of one of three members, with tables, value files, history and a log that was cut.

use std::path::Path;

use raftkv_log::disk::RealDisk;
use raftkv_log::membership::Membership;
use raftkv_log::{Log, LogConfig, LogOwner};
use raftkv_protocol::{
    Address, CheckedCommand, ClusterId, ClusterVersion, Command, Condition, Limits, NodeId, NodeName,
};
use raftkv_raft::{Entry, EntryId, EntryKind, HardState, Index, Stamp, Term, Write, WriteNumber};
use raftkv_store::base::BaseConfig;
use raftkv_store::{StoreConfig, StoreNumber, make_current};
use tempfile::TempDir;

use crate::recovery::{StateFiles, configuration_at, fold_log_into_base};
use crate::startup::{Fault, Left, Opened, Purpose, RealDirectory, Settings, start};

pub(super) const CLUSTER: ClusterId = ClusterId(7);
pub(super) const OWN: NodeId = NodeId(1);
/// The last index of the complete log.
pub(super) const ENTRIES: u64 = 24;

const LOG: LogConfig = LogConfig {
    segment_size_bytes: 16 << 10,
    spare_segments: 0,
    regrowth_bytes: 0,
    reserve_bytes: 0,
};

fn name(number: u64) -> NodeName {
    NodeName::from(format!("n{number}").as_str())
}

fn place(index: u64) -> EntryId {
    EntryId {
        term: Term(1),
        index: Index::new(index).unwrap(),
    }
}

fn committed(index: u64) -> HardState {
    HardState {
        term: Term(1),
        vote: None,
        commit: place(index).index,
    }
}

fn open_as(
    (number, fresh): (u64, NodeId),
    directory: &Path,
    purpose: Purpose,
    left: Option<Left>,
) -> Result<Opened<RealDirectory>, Fault> {
    let settings = Settings {
        name: name(number),
        log: LOG,
        purpose,
        has_contacts: false,
    };
    let directory = RealDirectory {
        disk: RealDisk::open(directory)?,
        base: BaseConfig::default(),
    };
    start(&directory, &settings, left, fresh)
}

/// Starts the first member, whose flags name no other.
pub(super) fn open(directory: &Path, purpose: Purpose) -> Result<Opened<RealDirectory>, Fault> {
    open_as((1, NodeId(50)), directory, purpose, None)
}

pub(super) fn open_after(directory: &Path, left: Option<Left>) -> Result<Opened<RealDirectory>, Fault> {
    open_as((1, NodeId(51)), directory, Purpose::RepairOrRejoin, left)
}

pub(super) struct Member {
    number: u64,
    directory: TempDir,
}

impl Member {
    pub(super) fn create(number: u64) -> Member {
        let directory = tempfile::tempdir().unwrap();
        let member = Member { number, directory };
        let disk = member.open().directory.disk;
        let members = (1..=3).map(|number| raftkv_protocol::Member {
            name: name(number),
            identity: NodeId(number),
            address: Address::from(format!("10.0.0.{number}:7000").as_str()),
            http: None,
            voter: true,
        });
        let membership = Membership::of(CLUSTER, members.collect());
        let mut bootstrap = configuration_at(place(1), &membership);
        bootstrap.payload = membership.encode_at(ClusterVersion::HIGHEST);
        let owner = LogOwner {
            cluster: CLUSTER,
            node: NodeId(number),
        };
        make_current(&disk, StoreNumber::FIRST).unwrap();
        Log::create(disk, LOG, owner, &bootstrap, committed(1)).unwrap();
        member
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    fn open(&self) -> Opened<RealDirectory> {
        open_as(
            (self.number, NodeId(self.number)),
            self.path(),
            Purpose::Repair,
            None,
        )
        .unwrap()
    }

    /// Appends puts of large values up to this index.
    pub(super) fn write_through(&self, last: u64) -> &Member {
        let opened = self.open();
        let mut log = opened.log.unwrap();
        for index in opened.restored.unwrap().log.last.index.get() + 1..=last {
            let key = format!("k{index}");
            let command = Command::Put {
                key: key.as_bytes(),
                value: &[index as u8; 600],
                condition: Condition::Always,
                ttl_ms: None,
            };
            let entry = Entry {
                id: place(index),
                kind: EntryKind::Command,
                stamp: Stamp::default(),
                payload: CheckedCommand::new(&command, &Limits::default())
                    .unwrap()
                    .encoded()
                    .clone(),
                configuration: None,
            };
            let write = Write {
                number: WriteNumber::default(),
                hard_state: committed(index),
                truncate_from: None,
                entries: vec![entry],
            };
            log.append(&[write]).unwrap();
            log.sync().unwrap();
            log.mark().unwrap();
        }
        self
    }

    /// Flushes the whole log, and cuts it as far as its segments allow.
    pub(super) fn flush(&self) -> &Member {
        let opened = self.open();
        let (mut log, restored) = (opened.log.unwrap(), opened.restored.unwrap());
        let last = restored.log.last.index;
        let files = StateFiles {
            base: &opened.base,
            history: &opened.history,
            store: StoreConfig::default(),
        };
        fold_log_into_base(&log.reader(), restored, &files).unwrap();
        log.compact(last).unwrap();
        self
    }
}
