//! Files of clusters whose members have changed, or that have had alarms and checkpoints.

use std::fs;

use raftkv_protocol::{AdminCommand, MAX_VALUE_BYTES, Secret};
use serde_json::json;

use super::*;
use crate::{Alarm, Cluster};

const ADD: u64 = 0;
const REMOVE: u64 = 1;
const UPDATE: u64 = 2;
const ADD_LEARNER: u64 = 3;

type Row = (Vec<u8>, Vec<u8>);

fn database_of(buckets: &[(&str, Vec<Row>)]) -> Database<Cursor<Vec<u8>>> {
    let write = |out: &mut Vec<u8>, layout| {
        let mut writer = Writer::begin(out, layout).unwrap();
        writer.bucket(schema::KEYS, []).unwrap();
        for (name, rows) in buckets {
            writer.bucket(name, rows.iter().cloned().map(Ok)).unwrap();
        }
        writer.finish().unwrap()
    };
    let mut file = Vec::new();
    write(&mut file, write(&mut Vec::new(), Layout::default()));
    Database::open(Cursor::new(file)).unwrap()
}

/// Protobuf with bytes in one field.
fn field(tag: u32, data: impl AsRef<[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(tag, &data.as_ref().to_vec(), &mut out);
    out
}

fn number(tag: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::uint64::encode(tag, &value, &mut out);
    out
}

fn voters(ids: &[u64]) -> Vec<u8> {
    ids.iter().flat_map(|id| number(1, *id)).collect()
}

fn at_port(port: u64) -> serde_json::Value {
    json!({"peerURLs": [format!("http://host:{port}")]})
}

impl LogFile {
    fn change(self, term: u64, index: u64, [kind, id]: [u64; 2], context: &serde_json::Value) -> LogFile {
        let change = fields(&[0, kind, id], context.to_string().as_bytes());
        self.record(2, &fields(&[1, term, index], &change))
    }

    /// A log that begins with the members 1 to `count`.
    fn founded(count: u64) -> LogFile {
        let add = |file: LogFile, id| file.change(1, id, [ADD, id], &at_port(id));
        (1..=count).fold(LogFile::new().snapshot(0, 0), add)
    }

    fn request(self, index: u64, request: &[u8]) -> LogFile {
        self.record(2, &fields(&[0, 2, index], request))
    }

    fn commit(self, index: u64) -> LogFile {
        self.record(3, &number(3, index))
    }
}

/// The directory of a member.
struct Files {
    log: LogFile,
    applied: u64,
    /// The bucket `members`: ids, which are also the ports, and whether each is a learner.
    listed: Vec<(u64, bool)>,
    /// The voters in `meta/confState`.
    stored_voters: Option<Vec<u64>>,
    /// A snapshot at term 2: its index, and its voters.
    snapshot: Option<(u64, Vec<u64>)>,
}

impl Files {
    fn new(log: LogFile, applied: u64, listed: &[u64]) -> Files {
        Files {
            log,
            applied,
            listed: listed.iter().map(|id| (*id, false)).collect(),
            stored_voters: None,
            snapshot: None,
        }
    }

    fn read(&self) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::write(path.join("0-0.wal"), &self.log.bytes).unwrap();
        if let Some((index, ids)) = &self.snapshot {
            let node =
                |id: &u64| json!({"Children": {"raftAttributes": {"Value": at_port(100 + id).to_string()}}});
            let nodes: serde_json::Map<_, _> = ids.iter().map(|id| (format!("{id:x}"), node(id))).collect();
            let store = json!({"Root": {"Children": {"0": {"Children": {"members": {"Children": nodes}}}}}});
            let snapshot = [field(1, store.to_string()), field(2, field(1, voters(ids)))].concat();
            let file = fields(&[crc32c::crc32c(&snapshot).into()], &snapshot);
            fs::write(path.join(format!("{:016x}-{index:016x}.snap", 2)), file).unwrap();
        }
        let row = |&(id, is_learner): &(u64, bool)| {
            let member = json!({"id": id, "peerURLs": at_port(id)["peerURLs"], "isLearner": is_learner});
            (format!("{id:x}").into(), member.to_string().into())
        };
        let stored = |ids| {
            (
                schema::CONFIGURATION.into(),
                json!({"voters": ids}).to_string().into(),
            )
        };
        let mut meta = Vec::from_iter(self.stored_voters.as_ref().map(stored));
        meta.push((schema::APPLIED_INDEX.into(), self.applied.to_be_bytes().into()));
        let members = self.listed.iter().map(row).collect();
        let mut database = database_of(&[(schema::MEMBERS, members), (schema::META, meta)]);
        Cluster::read(path, path, &mut database).unwrap()
    }

    /// `ID:PORT` for each member, with `L` after a learner and `*` after one that has started.
    fn members(&self) -> String {
        let text = |member: &crate::Member| {
            let port = member.peer_urls[0].rsplit(':').next().unwrap();
            let learner = if member.is_learner { "L" } else { "" };
            let started = if member.client_urls.is_empty() { "" } else { "*" };
            format!("{}:{port}{learner}{started}", member.id)
        };
        Vec::from_iter(self.read().members.iter().map(text)).join(" ")
    }
}

#[test]
fn a_promotion_counts_although_the_database_lacks_it() {
    let promotion = json!({"peerURLs": null, "isPromote": true});
    let log = LogFile::founded(1)
        .change(2, 2, [ADD_LEARNER, 2], &at_port(2))
        .change(2, 3, [ADD, 2], &promotion)
        .change(2, 4, [ADD_LEARNER, 3], &at_port(3));
    let mut files = Files::new(log, 4, &[1]);
    files.listed.extend([(2, true), (3, true)]);
    assert_eq!(files.members(), "1:1 2:2 3:3L");
    assert_eq!(files.read().configurations, [[1, 2]]);
}

#[test]
fn a_snapshot_replaces_the_founders_and_the_members_of_a_former_cluster() {
    let log = LogFile::founded(3)
        .change(1, 30, [ADD, 5], &at_port(5))
        .snapshot(2, 20);
    let mut files = Files::new(log, 20, &[1, 2, 9]);
    (files.snapshot, files.stored_voters) = (Some((20, vec![2, 3])), Some(vec![1, 2, 9]));
    assert_eq!(files.members(), "2:102 3:103");
}

#[test]
fn without_a_file_of_the_snapshot_the_log_or_the_database_names_the_voters() {
    let log = LogFile::new().record(5, &fields(&[20, 2], &voters(&[1, 2])));
    let mut files = Files::new(log, 20, &[1]);
    files.listed.push((2, true));
    assert_eq!(files.members(), "1:1 2:2");
    files.log = LogFile::new().record(5, &[number(1, 20), number(2, 2)].concat());
    assert_eq!(files.members(), "1:1 2:2L");
    files.stored_voters = Some(vec![1, 2]);
    assert_eq!(files.members(), "1:1 2:2");
}

#[test]
fn a_database_that_is_ahead_of_its_log_names_the_members() {
    let mut files = Files::new(LogFile::founded(3), 9, &[1, 2, 4]);
    files.stored_voters = Some(vec![1, 2, 4]);
    assert_eq!(files.members(), "1:1 2:2 4:4");
}

#[test]
fn changes_that_etcd_refuses_or_overwrites_have_no_effect() {
    let log = LogFile::founded(2)
        // Beyond the limit of learners.
        .change(2, 3, [ADD_LEARNER, 3], &at_port(3))
        .change(2, 4, [ADD, 4], &at_port(1))
        .change(2, 5, [UPDATE, 2], &at_port(1))
        .change(2, 6, [ADD, 5], &json!({"isPromote": true}))
        .change(2, 7, [UPDATE, 1], &at_port(11))
        .change(2, 8, [REMOVE, 2], &json!(null))
        .put(3, 8, "a");
    assert_eq!(Files::new(log, 3, &[1, 2]).members(), "1:11 2:2");
}

#[test]
fn a_change_that_may_not_be_committed_leaves_two_configurations() {
    let log = || LogFile::founded(3).change(2, 4, [REMOVE, 3], &json!(null));
    let pending = Files::new(log().commit(3), 3, &[1, 2, 3]).read();
    assert_eq!(
        (pending.configurations, pending.removed),
        (vec![vec![1, 2, 3], vec![1, 2]], vec![])
    );
    assert_eq!(pending.leaving[0].peer_urls, ["http://host:3"]);
    let committed = Files::new(log().commit(4), 3, &[1, 2, 3]).read();
    assert_eq!(
        (committed.configurations, committed.removed),
        (vec![vec![1, 2]], vec![3])
    );
}

#[test]
fn a_member_has_started_when_its_client_urls_are_committed() {
    let older = |id| {
        let (path, value) = (
            format!("/0/members/{id}/attributes"),
            r#"{"name":"a","clientURLs":["u"]}"#,
        );
        [number(1, 7), field(2, "PUT"), field(3, path), field(4, value)].concat()
    };
    let newer = field(1301, fields(&[2], &[field(1, "b"), field(2, "u")].concat()));
    let log = LogFile::founded(4).request(5, &older(1)).request(6, &newer);
    let files = Files::new(log.request(7, &older(3)).commit(6), 4, &[1, 2, 3, 4]);
    assert_eq!(files.members(), "1:1* 2:2* 3:3 4:4");
    assert_eq!(files.read().members[1].name, "b");
}

#[test]
fn the_database_has_alarms_and_checkpoints() {
    let alarm = |member, kind| ([number(1, member), number(2, kind)].concat(), Vec::new());
    let lease = |id: u64, left| {
        (
            id.to_be_bytes().into(),
            [number(1, id), number(2, 3600), number(3, left)].concat(),
        )
    };
    let mut database = database_of(&[
        (schema::ALARMS, vec![alarm(5, 2), alarm(6, 1)]),
        (schema::LEASES, vec![lease(1, 0), lease(2, 3299)]),
    ]);
    assert_eq!(database.alarms().unwrap(), [Alarm::Corrupt(5), Alarm::NoSpace(6)]);
    assert_eq!(database.lease_checkpoints().unwrap(), [(LeaseId(2), 3_299_000)]);
    assert_eq!(database.leases().unwrap()[1], (LeaseId(2), 3_600_000));
}

#[test]
fn the_log_has_alarms_checkpoints_and_changes_of_users() {
    let alarm = |action| field(10, [number(1, action), number(2, 5), number(3, 2)].concat());
    let requests = [
        alarm(0),
        alarm(1),
        field(11, field(1, [number(1, 7), number(2, 30)].concat())),
        field(1100, [field(1, "older"), field(2, "word")].concat()),
        field(1103, [field(1, "newer"), field(3, "JDJhJA==")].concat()),
        field(1400, ""),
    ];
    let file = (1..)
        .zip(requests)
        .fold(LogFile::new(), |file, (index, request)| {
            file.request(index, &request)
        });
    let entries = Log::read_files(vec![&file.bytes[..]], 0)
        .unwrap()
        .unapplied
        .unwrap();
    let expected = [
        Operation::SwitchAlarm {
            alarm: Alarm::Corrupt(5),
            is_raised: true,
        },
        Operation::Checkpoint(vec![(LeaseId(7), 30_000)]),
        Operation::ChangeUsers {
            command: AdminCommand::AddUser {
                name: "older".into(),
                password: Password::Unset,
            },
            plain_password: Some(Secret("word".into())),
        },
        Operation::ChangeUsers {
            command: AdminCommand::SetPassword {
                name: "newer".into(),
                password: Password::Hash(PasswordHash("$2a$".into())),
            },
            plain_password: None,
        },
        Operation::Other,
    ];
    assert_eq!(
        Vec::from_iter(entries.into_iter().map(|entry| entry.operation)),
        expected
    );
}

#[test]
fn an_omitted_value_leaves_no_older_one() {
    let large = KeyValue {
        key: "a".into(),
        mod_revision: 4,
        ..record(1, MAX_VALUE_BYTES + 1)
    };
    let large = (schema::revision_key(Revision(4), 0), large.encode_to_vec());
    let file = database(&[put_row(2, "a"), put_row(3, &"k".repeat(4097)), large]);
    let mut database = Database::open(Cursor::new(file)).unwrap();
    let mut batch = database.changes().unwrap().next_batch().unwrap().unwrap();
    batch.omit_oversized();
    let changes = batch
        .changes()
        .map(|change| (change.key, change.revision.0, change.record.is_some()));
    assert_eq!(Vec::from_iter(changes), [(&b"a"[..], 2, true), (b"a", 4, false)]);
}
