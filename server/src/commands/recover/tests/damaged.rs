//! Data directories with a model of their content, and the comparison of a salvaged one with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use raftkv_protocol::{
    AdminCommand, ClusterVersion, Compare, Guard, Keys, LeaseId, Lifetime, Op, Password, Previous, ROOT,
    Relation, SigningKey, Test, Txn,
};
use raftkv_store::{AuthState, record_in};

use super::*;

const LEASE: LeaseId = LeaseId(77);

/// Value, revision and version of each key.
pub(super) type Records = BTreeMap<String, (String, u64, u64)>;

/// The directory of a single node, to which entries are written.
pub(super) struct Node {
    pub(super) directory: tempfile::TempDir,
    pub(super) records: Records,
    /// All keys that were ever written.
    pub(super) keys: BTreeSet<String>,
    pub(super) revision: u64,
    pub(super) has_users: bool,
    /// The guard of the next entries.
    pub(super) guard: Guard,
    /// The last entry of each flush.
    flushes: Vec<u64>,
    last: u64,
    log_time_us: u64,
    batch: Vec<Entry>,
    log: Option<Log<RealDisk>>,
}

impl Node {
    pub(super) fn new() -> Node {
        let directory = in_memory();
        let disk = RealDisk::open(directory.path()).unwrap();
        identity::load_or_create(&disk, &NodeName::from("n1"), OLD_IDENTITY).unwrap();
        raftkv_store::make_current(&disk, raftkv_store::StoreNumber::FIRST).unwrap();
        let bootstrap = Entry {
            payload: old_membership().encode_at(ClusterVersion::HIGHEST),
            ..configuration_at(place(1), &old_membership())
        };
        let owner = LogOwner {
            cluster: OLD_CLUSTER,
            node: OLD_IDENTITY,
        };
        Node {
            log: Some(Log::create(disk, LOG, owner, &bootstrap, committed(1)).unwrap()),
            directory,
            records: Records::new(),
            keys: BTreeSet::new(),
            revision: 1,
            has_users: false,
            guard: Guard::Node,
            flushes: Vec::new(),
            last: 1,
            log_time_us: 0,
            batch: Vec::new(),
        }
    }

    fn push(&mut self, mut command: CheckedCommand) {
        command.set_guard(&self.guard);
        self.last += 1;
        self.batch.push(Entry {
            id: place(self.last),
            payload: command.encoded().clone(),
            stamp: Stamp {
                log_time_us: self.log_time_us,
                ..Stamp::default()
            },
            ..put(0)
        });
    }

    fn execute(&mut self, command: &Command<'_>) {
        self.push(CheckedCommand::new(command, &Limits::default()).unwrap());
    }

    /// Writes the entries so far as one batch.
    pub(super) fn sync(&mut self) {
        let write = Write {
            number: WriteNumber::default(),
            hard_state: committed(self.last),
            truncate_from: None,
            entries: std::mem::take(&mut self.batch),
        };
        let log = self.log.as_mut().unwrap();
        log.append(&[write]).unwrap();
        log.sync().unwrap();
    }

    pub(super) fn flush(&mut self, compacts: bool) {
        self.stop();
        let storage = open(self.directory.path()).unwrap();
        let (disk, base) = (storage.disk.clone(), storage.store.base.clone());
        fold(&config(self.directory.path()), storage).unwrap();
        if compacts {
            base.compact_all().unwrap();
        }
        self.log = Some(Log::open(disk, LOG, OLD_IDENTITY).unwrap().unwrap().log);
        self.flushes.push(self.last);
    }

    /// Deletes the log before this flush, counted from 0.
    pub(super) fn cut_log(&mut self, flush: usize) {
        let keep_from = place(self.flushes[flush]).index;
        self.log.as_mut().unwrap().compact(keep_from).unwrap();
    }

    pub(super) fn stop(&mut self) {
        self.sync();
        self.log.take().unwrap().mark().unwrap();
    }

    pub(super) fn change_users(&mut self, command: AdminCommand) {
        self.push(CheckedCommand::auth(command));
        self.sync();
    }

    /// Enables authentication, with the users `alice` and `bob`.
    pub(super) fn add_users(&mut self) {
        for name in [ROOT, "alice", "bob"] {
            let (name, password) = (name.to_owned(), Password::Never);
            self.change_users(AdminCommand::AddUser { name, password });
        }
        let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
        self.change_users(AdminCommand::GrantRole { user, role });
        self.change_users(AdminCommand::Enable(SigningKey([1; 32])));
        self.has_users = true;
    }

    fn set(&mut self, key: &str, value: &str) {
        self.revision += 1;
        let version = self.records.get(key).map_or(0, |record| record.2) + 1;
        self.records
            .insert(key.to_owned(), (value.to_owned(), self.revision, version));
        self.keys.insert(key.to_owned());
    }

    pub(super) fn put(&mut self, key: &str, value: &str) {
        self.put_if(key, value, Condition::Always);
    }

    pub(super) fn put_if(&mut self, key: &str, value: &str, condition: Condition) {
        self.execute(&Command::Put {
            key: key.as_bytes(),
            value: value.as_bytes(),
            condition,
            ttl_ms: None,
        });
        let current = self.records.get(key).map(|record| Revision(record.1));
        match condition {
            Condition::Absent if current.is_some() => {}
            Condition::ModRevision(revision) if current != Some(revision) => {}
            _ => self.set(key, value),
        }
    }

    /// Sends a put under an idempotency key. The model applies it only if it `is_first`.
    pub(super) fn put_once(&mut self, name: &str, (key, value): (&str, &str), is_first: bool) {
        let put = Command::Put {
            key: key.as_bytes(),
            value: value.as_bytes(),
            condition: Condition::Always,
            ttl_ms: None,
        };
        self.execute(&Command::Once {
            idempotency_key: name.as_bytes(),
            command: CheckedCommand::new(&put, &Limits::default()).unwrap().encoded(),
        });
        if is_first {
            self.set(key, value);
        }
    }

    pub(super) fn put_for_a_second(&mut self, key: &str, value: &str) {
        self.execute(&Command::Put {
            key: key.as_bytes(),
            value: value.as_bytes(),
            condition: Condition::Always,
            ttl_ms: Some(1000),
        });
        self.set(key, value);
    }

    /// Lets the key of [`Node::put_for_a_second`] expire before the next entry.
    pub(super) fn expire(&mut self, key: &str) {
        self.log_time_us += 2_000_000;
        self.revision += u64::from(self.records.remove(key).is_some());
    }

    pub(super) fn delete(&mut self, key: &str) {
        self.execute(&Command::Delete {
            key: key.as_bytes(),
            condition: Condition::Always,
        });
        self.revision += u64::from(self.records.remove(key).is_some());
    }

    fn transact(&mut self, compare: Vec<Compare<'_>>, then: Op<'_>, otherwise: Option<Op<'_>>) {
        self.execute(&Command::Txn(Txn {
            compare,
            then: vec![then],
            otherwise: otherwise.into_iter().collect(),
        }));
    }

    /// Puts `value` into one of two keys, depending on whether `tested` has the value `expected`.
    pub(super) fn branch(&mut self, (tested, expected): (&str, &str), keys: [&str; 2], value: &str) {
        let compare = Compare {
            keys: Keys::One(tested.as_bytes()),
            test: Test::Value(Relation::Equal, expected.as_bytes()),
        };
        let [then, otherwise] = keys.map(|key| put_op(key, value, Lifetime::Unlimited));
        self.transact(vec![compare], then, Some(otherwise));
        let holds = self
            .records
            .get(tested)
            .is_some_and(|record| record.0 == expected);
        self.keys.extend(keys.map(str::to_owned));
        self.set(keys[usize::from(!holds)], value);
    }

    fn delete_range(&mut self, from: &str, to: &str) {
        let keys = Keys::Range {
            from: from.as_bytes(),
            to: Some(to.as_bytes()),
        };
        let previous = Previous::Unwanted;
        self.transact(Vec::new(), Op::Delete { keys, previous }, None);
        let before = self.records.len();
        self.records.retain(|key, _| !(from..to).contains(&key.as_str()));
        self.revision += u64::from(self.records.len() < before);
    }

    /// Grants a lease with keys that nothing else writes.
    pub(super) fn lease_keys(&mut self) {
        self.execute(&Command::GrantLease {
            id: Some(LEASE),
            ttl_ms: 60_000,
        });
        for key in ["k100-leased", "k300-leased"] {
            self.transact(Vec::new(), put_op(key, "leased", Lifetime::Lease(LEASE)), None);
            self.set(key, "leased");
        }
    }

    pub(super) fn revoke_lease(&mut self) {
        self.execute(&Command::RevokeLease { id: LEASE });
        self.records.retain(|key, _| !key.ends_with("-leased"));
        self.revision += 1;
    }

    /// Executes random writes on 400 keys.
    pub(super) fn write_some(&mut self, random: &mut fastrand::Rng, count: usize) {
        for _ in 0..count {
            let number = random.usize(..400);
            let (key, other) = (format!("k{number:03}"), format!("k{:03}", random.usize(..400)));
            let length = if random.usize(..4) == 0 { 600 } else { 150 };
            let value: String = (0..length).map(|_| random.alphanumeric()).collect();
            let (current, revision, _) = self.records.get(&key).cloned().unwrap_or_default();
            match random.usize(..20) {
                0..=2 => self.delete(&key),
                3 => self.put_if(&key, &value, Condition::Absent),
                4..=6 if revision > 0 => {
                    let revision = Revision(revision - random.u64(..2));
                    self.put_if(&key, &value, Condition::ModRevision(revision));
                }
                7 | 8 => self.branch((&key, &current), [&other, &key], &value),
                9 if number % 100 > 5 && number % 100 < 90 => {
                    self.delete_range(&key, &format!("k{:03}", number + 3))
                }
                _ => self.put(&key, &value),
            }
            if random.usize(..8) == 0 {
                self.sync();
            }
        }
    }
}

fn put_op<'a>(key: &'a str, value: &'a str, lifetime: Lifetime) -> Op<'a> {
    Op::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
        lifetime,
        previous: Previous::Unwanted,
    }
}

/// A directory in memory if the system has that, because these tests sync thousands of files.
fn in_memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

/// All files below a directory, relative to it.
pub(super) fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        match entry.path().is_dir() {
            true => files.extend(files_in(&entry.path()).iter().map(|file| name.join(file))),
            false => files.push(name),
        }
    }
    files.sort();
    files
}

pub(super) fn copy_of(directory: &Path) -> tempfile::TempDir {
    let copy = in_memory();
    for file in files_in(directory) {
        fs::create_dir_all(copy.path().join(&file).parent().unwrap()).unwrap();
        fs::copy(directory.join(&file), copy.path().join(&file)).unwrap();
    }
    copy
}

/// The content of a recovered directory, and its list of losses.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) records: Records,
    pub(super) users: AuthState,
    pub(super) lost: Vec<String>,
    /// The directory with the old files, after a salvage.
    pub(super) aside: Option<PathBuf>,
}

impl Found {
    pub(super) fn in_directory(directory: &Path) -> Found {
        let storage = open(directory).expect("a server can start");
        assert_ne!(storage.membership.unwrap().cluster, OLD_CLUSTER);
        let view = storage.store.base.view().unwrap();
        let rows = raftkv_store::base::BaseView::range(&view, &[1], Some(&[2]));
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let records = rows.map(|row| {
            let key = row.unwrap().0.slice(1..);
            let record = record_in(&view, &key).unwrap().unwrap().record().unwrap();
            (
                text(&key),
                (text(&record.value), record.mod_revision.0, record.version),
            )
        });
        let lists = files_in(directory)
            .into_iter()
            .filter(|file| file.ends_with(losses::LOST));
        let list = lists.map(|file| directory.join(file)).next();
        let lost = list
            .as_ref()
            .map_or(String::new(), |list| fs::read_to_string(list).unwrap());
        Found {
            records: records.collect(),
            users: storage.restored.unwrap().state.unwrap().tables.auth().clone(),
            lost: lost.lines().map(str::to_owned).collect(),
            aside: list.map(|list| list.parent().unwrap().to_owned()),
        }
    }

    pub(super) fn lists(&self, beginning: &str) -> bool {
        self.lost.iter().any(|line| line.starts_with(beginning))
    }

    fn lists_range_of(&self, key: &str) -> bool {
        self.lost
            .iter()
            .filter(|line| line.starts_with("range"))
            .any(|line| {
                let line = line.replace("\\0", "\0");
                let mut bounds = line.split('"').skip(1).step_by(2);
                bounds.next().unwrap() <= key && bounds.next().is_none_or(|to| key < to)
            })
    }

    /// Checks that each key is right or listed as lost. Returns the number of missing keys.
    pub(super) fn check(&self, node: &Node) -> Result<usize, String> {
        let exact = self
            .lost
            .iter()
            .find_map(|line| line.strip_prefix("revisions: the changes after "));
        let exact: u64 = exact.map_or(u64::MAX, |rest| rest.split(' ').next().unwrap().parse().unwrap());
        let mut missing = 0;
        for key in node.keys.iter().chain(self.records.keys()) {
            let is_named = self.lists(&format!("key {key:?}"));
            let is_right = match (self.records.get(key), node.records.get(key)) {
                (Some(_), _) if is_named || !node.keys.contains(key) => false,
                (None, None) => true,
                (None, Some(_)) => {
                    missing += 1;
                    is_named || self.lists_range_of(key) || self.lists("entries")
                }
                (Some(_), _) if self.lists("entries") => true,
                (Some(_), None) => false,
                (Some(found), Some(written)) => {
                    let has_revision = found.1 == written.1 || (written.1 > exact && found.1 > node.revision);
                    let has_version = found.2 == written.2 || self.lists(&format!("version of {key:?}"));
                    found.0 == written.0 && has_revision && has_version
                }
            };
            if !is_right {
                let (found, written) = (self.records.get(key), node.records.get(key));
                return Err(format!(
                    "{key} is {found:?}, was {written:?}; losses: {:?}",
                    self.lost
                ));
            }
        }
        Ok(missing)
    }
}
