//! Data directories as `server restore` and `server recover` leave them.

use raftkv_protocol::{ClusterId, Member, NodeId, Request};
use raftkv_raft::{Entry, EntryId, EntryKind, HardState};

use super::{Cluster, address, name, put};
use crate::data_directory::origin;
use crate::log::LogConfig;
use crate::membership::{Membership, Roster};
use crate::recovery::{Loader, StateFiles, Successor, begin_anew, configuration_at};

impl Cluster {
    /// Replaces the data directory by a restored one, or by a recovered one if there is no `backup`. Its key
    /// `backup` has that number as its value.
    pub(in crate::replica::tests) fn restore(&mut self, machine: usize, backup: Option<u64>) {
        let old = (1..=3).map(|number| Member {
            name: name(number),
            identity: NodeId(number as u64),
            address: address(number),
            http: None,
            voter: true,
        });
        self.restore_from(machine, backup, &Membership::of(ClusterId(1), old.collect()));
    }

    /// Like [`Cluster::restore`], with the members of the backup.
    pub(in crate::replica::tests) fn restore_from(
        &mut self,
        machine: usize,
        backup: Option<u64>,
        old: &Membership,
    ) {
        let content = put("backup", &backup.unwrap_or_default().to_string());
        self.restore_with(machine, backup, old, content);
    }

    /// The same for a backup with the result of one write.
    pub(in crate::replica::tests) fn restore_with(
        &mut self,
        machine: usize,
        backup: Option<u64>,
        old: &Membership,
        content: Request,
    ) {
        self.wipe(machine);
        let m = &mut self.machines[machine];
        let (disk, ours) = (&mut m.disk, &m.config.introduction);
        let files = StateFiles {
            base: &disk.files.base,
            history: &disk.files.history,
            store: m.config.store,
        };

        let mut loader = Loader::new(files, old, &Roster::default());
        let Request::Write(command) = content else {
            unreachable!("a put is a write")
        };
        loader.execute(&command).unwrap();
        loader.flush().unwrap();
        let successor = Successor {
            cluster: ClusterId(self.rng.u64(2..)),
            identity: ours.identity,
        };
        let log = (&disk.files.disk, LogConfig::default());
        let begun = begin_anew(
            log,
            (&disk.files.base, &disk.files.history),
            &ours.name,
            successor,
        )
        .unwrap();
        origin::store(&disk.files.disk, begun.origin(backup)).unwrap();
        let first = EntryId {
            term: begun.base.term.next(),
            index: begun.base.index.next(),
        };
        let first = Entry {
            payload: begun
                .membership
                .encode_at(raftkv_protocol::ClusterVersion::HIGHEST),
            ..configuration_at(first, &begun.membership)
        };
        let base = Entry {
            id: begun.base,
            kind: EntryKind::Noop,
            configuration: None,
            ..first.clone()
        };
        let hard_state = HardState {
            term: first.id.term,
            vote: None,
            commit: first.id.index,
        };
        disk.log = Some((hard_state, vec![base, first]));
    }

    /// Makes a restored directory like those of released builds.
    pub(in crate::replica::tests) fn forget_origin(&mut self, machine: usize) {
        origin::remove(&self.machines[machine].disk.files.disk).unwrap();
    }
}
