//! Data directories as a script loses, copies, restores and inspects them. Each is opened by the real loop of a start.

#![allow(
    clippy::unwrap_used,
    reason = "a failure of these intact files fails the script"
)]

use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_log::disk::{Disk, SimulatedDisk};
use raftkv_log::membership::{MemberTable, Membership};
use raftkv_log::{Log, LogDamage, LogOwner, SurveyedLog, is_segment};
use raftkv_node::data_directory::{fence, identity, origin};
use raftkv_node::recovery::{self, Loader, Moment, StateFiles, Succession, Successor, configuration_at};
use raftkv_node::startup::{Opened, Purpose, SimulatedDirectory};
use raftkv_protocol::{CheckedCommand, ClusterId, Command, NodeId, Revision, decode_command};
use raftkv_raft::{EntryId, EntryKind, HardState, Index, Term};
use raftkv_replica::RemainingFiles;
use raftkv_store::base::{Base, Row, TwinBase};
use raftkv_store::history::{History, HistoryStatistics};
use raftkv_store::record_in;

use super::super::copies::DirectoryCopy;
use super::super::starts::WORLD_BEGINS_US;
use super::Cluster;

/// Kind of damage to a stored record.
#[derive(Clone, Copy, Debug)]
pub enum Rot {
    /// It is missing.
    Lost,
    /// Its value has another last byte.
    Changed,
}

impl Cluster {
    /// Opens a directory, and notes the identity that it has or gets.
    pub(super) fn open(&mut self, machine: usize, purpose: Purpose) -> Opened<SimulatedDirectory> {
        let opened = self.world.open_directory(machine, purpose);
        let opened = opened.unwrap_or_else(|fault| panic!("machine {machine} refuses to start: {fault}"));
        self.set_identity(machine, opened.identity);
        self.world.machines[machine].has_run_with_identity = true;
        opened
    }

    fn set_identity(&mut self, machine: usize, identity: NodeId) {
        let mut config = self.settings(machine).clone();
        config.introduction.identity = identity;
        self.reconfigure(machine, config);
    }

    /// Empties the data directory, and keeps the identity.
    pub fn lose_log(&mut self, machine: usize) {
        self.kill(machine);
        let identity = self.settings(machine).introduction.identity;
        self.world.machines[machine].replace_disk(&self.world.scenario.plan);
        self.world.machines[machine].disk.limit_free_bytes(None);
        self.set_identity(machine, identity);
    }

    /// Replaces the data directory by an empty one, with a new identity.
    pub fn wipe(&mut self, machine: usize) {
        self.lose_log(machine);
        let NodeId(former) = self.settings(machine).introduction.identity;
        self.set_identity(machine, NodeId(former.wrapping_add(1000)));
    }

    /// Gives a machine a log that holds only this configuration.
    pub fn make_log(&mut self, machine: usize, membership: &Membership) {
        self.lose_log(machine);
        let (node, cluster) = (self.open(machine, Purpose::Use).identity, membership.cluster);
        let (term, index, vote) = (Term(1), Index::FIRST, None);
        let first = configuration_at(EntryId { term, index }, membership);
        let (disk, config) = (self.disk(machine).clone(), self.world.log_config());
        let hard_state = HardState {
            term,
            vote,
            commit: index,
        };
        Log::create(disk, config, LogOwner { cluster, node }, &first, hard_state).unwrap();
    }

    fn disk(&self, machine: usize) -> &SimulatedDisk {
        &self.world.machines[machine].disk
    }

    /// Copies the files of a machine. Of a running node, these are the durable ones.
    #[must_use]
    pub fn files(&self, machine: usize) -> DirectoryCopy {
        self.world.machines[machine].copy_files()
    }

    /// Replaces the data directory of a machine, and gives it the name and the identity of the files.
    pub fn put_files(&mut self, machine: usize, files: DirectoryCopy) {
        self.lose_log(machine);
        self.world.machines[machine].put_files(files);
        let mut config = self.settings(machine).clone();
        (config.introduction.identity, config.introduction.name) =
            identity::load(self.disk(machine)).unwrap().unwrap();
        self.reconfigure(machine, config);
    }

    /// Copies the data directory of one machine to another.
    pub fn copy_directory(&mut self, from: usize, to: usize) {
        self.put_files(to, self.files(from));
    }

    /// Lifts the fence of a node and starts it again, as `server resume` does.
    pub fn resume(&mut self, machine: usize) {
        self.kill(machine);
        fence::remove(self.disk(machine)).unwrap();
        self.start(machine);
    }

    /// Replaces the data directory by one from a backup of `old` with one write; without the hash of a `backup`, it is recovered.
    pub fn restore_with(
        &mut self,
        machine: usize,
        backup: Option<u64>,
        old: &Membership,
        write: &CheckedCommand,
    ) {
        self.wipe(machine);
        let Opened {
            base,
            history,
            identity,
            ..
        } = self.open(machine, Purpose::Use);
        let store = self.settings(machine).store;
        let mut loader = Loader::new(
            StateFiles {
                base: &base,
                history: &history,
                store,
            },
            old,
            &MemberTable::default(),
        );
        loader.execute(write).unwrap();
        loader.flush().unwrap();
        self.begin_anew(machine, (&base, &history), identity, backup);
    }

    /// Makes a new cluster from the data directory of a machine, as `server recover` does.
    pub fn recover(&mut self, machine: usize) {
        self.kill(machine);
        let Opened {
            base,
            history,
            log,
            restored,
            ..
        } = self.open(machine, Purpose::Repair);
        let store = self.settings(machine).store;
        let files = StateFiles {
            base: &base,
            history: &history,
            store,
        };
        recovery::fold_log_into_base(&log.unwrap().reader(), restored.unwrap(), &files).unwrap();
        let identity = NodeId(self.world.machines[machine].rng.u64(1..));
        self.begin_anew(machine, (&base, &history), identity, None);
    }

    fn begin_anew(
        &mut self,
        machine: usize,
        state: (&TwinBase, &History<SimulatedDisk>),
        identity: NodeId,
        backup: Option<u64>,
    ) {
        let cluster = ClusterId(self.world.machines[machine].rng.u64(2..));
        let (disk, name) = (self.disk(machine), &self.settings(machine).introduction.name);
        let log = (disk, self.world.log_config());
        let moment = Moment {
            now_us: self.has_wall_clocks.then(|| WORLD_BEGINS_US + self.world.now),
            is_recovery: backup.is_none(),
            succession: self.succession.unwrap_or(match backup {
                Some(_) => Succession::Independent,
                None => Succession::Superseding,
            }),
        };
        let origin = recovery::begin_anew_at(log, state, name, (Successor { cluster, identity }, moment))
            .unwrap()
            .begun
            .origin(backup);
        origin::store(disk, origin).unwrap();
        fence::remove(disk).unwrap();
        self.set_identity(machine, identity);
    }

    /// Makes a restored directory like those of the first releases.
    pub fn forget_origin(&mut self, machine: usize) {
        origin::remove(self.disk(machine)).unwrap();
    }

    /// Removes a key's record from the machine's LSM store, or changes it.
    pub fn rot(&mut self, machine: usize, key: &str, rot: Rot) {
        let (base, mut value) = (&self.world.machines[machine].base, Vec::new());
        let stored = record_in(&base.view().unwrap(), key.as_bytes()).unwrap();
        stored.expect("it is stored").borrowed().encode(&mut value);
        let key: Bytes = [b"\x01", key.as_bytes()].concat().into();
        let value = match rot {
            Rot::Lost => None,
            Rot::Changed => Some([&value[..value.len() - 1], b"?"].concat().into()),
        };
        base.ingest(&mut std::iter::once(Ok(Row { key, value }))).unwrap();
    }

    /// Makes the large values in a node's LSM store unreadable, and lets the node find that.
    pub fn damage_values(&mut self, machine: usize) {
        let store = self.process(machine).store;
        let damaged = &mut self.world.machines[machine];
        damaged.damage.lose_values(store, &damaged.base);
        let report = damaged.damage.report();
        self.tell(machine, report);
    }

    /// Flips a bit in the first segment of a node's log, and returns the damage that its check finds.
    pub fn damage_first_segment(&mut self, machine: usize) -> LogDamage {
        let (disk, reader) = (
            self.disk(machine),
            self.process(machine).reader.as_ref().expect("a log"),
        );
        let first = disk
            .list()
            .unwrap()
            .into_iter()
            .filter(|name| is_segment(name))
            .min();
        disk.flip_bit(&first.expect("a segment"), 8200, 0).unwrap();
        let error = reader.check(&mut |_| ControlFlow::Continue(())).unwrap_err();
        reader.damage(&error).expect("the segment is complete")
    }

    /// The commit index that a machine's log would have after a power failure.
    #[must_use]
    pub fn stored_commit(&self, machine: usize) -> Option<Index> {
        let copy = SimulatedDisk::with_image(0, self.disk(machine).durable_image());
        let (node, _) = identity::load(&copy).ok()??;
        let log = Log::open(copy, self.world.log_config(), node).ok()??;
        Some(log.hard_state.commit)
    }

    fn survey_log(&self, machine: usize) -> Option<SurveyedLog<SimulatedDisk>> {
        let (node, _) = identity::load(self.disk(machine)).ok()??;
        Log::survey(self.disk(machine).clone(), self.world.log_config(), node).ok()?
    }

    /// The members in the first entry of a machine's log.
    #[must_use]
    pub fn membership(&self, machine: usize) -> Option<Membership> {
        Membership::decode(&self.survey_log(machine)?.configurations().first()?.payload).ok()
    }

    /// What a node would know of its files if they were damaged now.
    #[must_use]
    pub fn remains(&self, machine: usize) -> RemainingFiles {
        let log = self.survey_log(machine).expect("a log");
        RemainingFiles {
            membership: Membership::decode(&log.configurations().last().unwrap().payload).unwrap(),
            last: (log.last().term.0, log.last().index.get()),
            is_state_trusted: true,
        }
    }

    /// The last entry that was cut from the node's log, and the extent of its history.
    #[must_use]
    pub fn kept(&self, machine: usize) -> (EntryId, HistoryStatistics) {
        let process = self.process(machine);
        (
            process.log.as_ref().expect("a log").base(),
            process.history.statistics(),
        )
    }

    /// Number of commands of a kind in the node's log.
    pub fn logged(&self, machine: usize, is_it: impl Fn(&Command<'_>) -> bool) -> usize {
        let log = self.process(machine).log.as_ref().expect("a log");
        let (mut next, mut count) = (log.base().index.next(), 0);
        while next <= log.last().index {
            for entry in log.reader().read(next, log.last().index, usize::MAX).unwrap() {
                let is_command = entry.kind == EntryKind::Command;
                count += usize::from(is_command && is_it(&decode_command(&entry.payload).unwrap()));
                next = entry.id.index.next();
            }
        }
        count
    }

    /// The oldest revision that a node can read.
    #[must_use]
    pub fn oldest_readable(&self, machine: usize) -> Revision {
        self.process(machine).history.oldest_kept()
    }

    /// Number of snapshot views that a node keeps between pages.
    #[must_use]
    pub fn kept_states(&self, machine: usize) -> usize {
        self.process(machine).pages.kept()
    }

    /// Returns whether a node has an unfinished snapshot.
    #[must_use]
    pub fn is_receiving(&self, machine: usize) -> bool {
        self.process(machine).snapshots.is_receiving()
    }

    /// Size of the rows in a machine's LSM store.
    #[must_use]
    pub fn stored_bytes(&self, machine: usize) -> u64 {
        self.world.machines[machine].base.size_bytes()
    }
}
