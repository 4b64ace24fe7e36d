//! Finds the members that etcd would use after its next start.
//!
//! The bucket `members` is not reliable: etcd 3.5.1 to 3.5.19 store no promotion in it, and after a restore by
//! etcd 3.4 it lists the former cluster. So this module does what etcd does. It begins with the last snapshot that
//! the log names, and applies the changes of members after it.
//!
//! ```text
//! member/snap/TERM-INDEX.snap   CRC-32C; voters and learners; the store of the API v2 as JSON, with all URLs
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Seek};
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use crate::log::{self, ENTRY, Entry, MemberChange, Record, SNAPSHOT, STATE};
use crate::{Database, Member, schema, version2};

/// The members of a cluster, as one of them knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cluster {
    /// The members at the end of the log, by id. One without client URLs is not known to have started.
    pub members: Vec<Member>,
    /// The voters at the last entry that is known to be committed, and after each later change. Another member
    /// can count its majority in any of these lists.
    pub configurations: Vec<Vec<u64>>,
    /// The members whose removal is in the log, but is not known to be committed.
    pub leaving: Vec<Member>,
    /// The members whose removal is known to be committed.
    pub removed: Vec<u64>,
    /// The keys of the API v2 that may exist. That store also has the members, so one pass finds both.
    pub v2_keys: BTreeSet<String>,
}

/// Protobuf in the log and in a snapshot, JSON in the database.
#[derive(Clone, PartialEq, Eq, Message, Deserialize)]
#[serde(default)]
struct Configuration {
    #[prost(uint64, repeated, tag = 1)]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = 2)]
    learners: Vec<u64>,
}

impl Configuration {
    fn ids(&self) -> BTreeSet<u64> {
        self.voters.iter().chain(&self.learners).copied().collect()
    }
}

/// The record of a snapshot in the log.
#[derive(Clone, PartialEq, Eq, Message)]
struct SnapshotMark {
    #[prost(uint64, tag = 1)]
    index: u64,
    #[prost(uint64, tag = 2)]
    term: u64,
    /// etcd 3.4 lacks it.
    #[prost(message, optional, tag = 3)]
    configuration: Option<Configuration>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SnapshotFile {
    #[prost(uint32, tag = 1)]
    checksum: u32,
    #[prost(bytes = "bytes", tag = 2)]
    snapshot: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = 1)]
    store: Bytes,
    #[prost(message, optional, tag = 2)]
    metadata: Option<SnapshotMetadata>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SnapshotMetadata {
    #[prost(message, optional, tag = 1)]
    configuration: Option<Configuration>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct HardState {
    #[prost(uint64, tag = 3)]
    commit: u64,
}

/// The fields of a request by which a member publishes its name and client URLs.
#[derive(Clone, PartialEq, Eq, Message)]
struct Publication {
    /// Up to etcd 3.5: `/0/members/ID/attributes`, and JSON.
    #[prost(bytes = "bytes", tag = 3)]
    path: Bytes,
    #[prost(bytes = "bytes", tag = 4)]
    value: Bytes,
    #[prost(message, optional, tag = 1301)]
    request: Option<AttributesRequest>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct AttributesRequest {
    #[prost(uint64, tag = 1)]
    member: u64,
    #[prost(message, optional, tag = 2)]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Eq, Message, Deserialize)]
#[serde(default)]
struct Attributes {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(string, repeated, tag = 2)]
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

/// The JSON in a change of members, and in a node `raftAttributes` of the store.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote")]
    is_promotion: bool,
}

enum Event {
    Change(MemberChange),
    Start(u64, Attributes),
    Write(version2::Write),
}

/// The membership according to the log.
#[derive(Default)]
struct History {
    snapshot: Option<SnapshotMark>,
    commit: u64,
    last_index: u64,
    /// With the index and the term of their entries.
    events: Vec<(u64, u64, Event)>,
}

impl History {
    fn add(&mut self, record: Record) -> Result<(), prost::DecodeError> {
        match record.kind {
            STATE => self.commit = HardState::decode(record.data)?.commit,
            SNAPSHOT => {
                let mark = SnapshotMark::decode(record.data)?;
                self.last_index = self.last_index.max(mark.index);
                if self.snapshot.as_ref().is_none_or(|last| last.index <= mark.index) {
                    // A snapshot from the leader replaces the entries of older terms after it.
                    self.events
                        .retain(|(index, term, _)| *index > mark.index && *term >= mark.term);
                    self.snapshot = Some(mark);
                }
            }
            ENTRY => {
                let entry = Entry::decode(record.data)?;
                self.last_index = entry.index;
                // A new leader overwrites entries that were not committed.
                while self.events.pop_if(|(index, ..)| *index >= entry.index).is_some() {}
                let event = match entry.kind {
                    0 => start_in(entry.data.clone())
                        .or_else(|| version2::Write::of(entry.data).map(Event::Write)),
                    _ => Some(Event::Change(MemberChange::decode(entry.data)?)),
                };
                self.events
                    .extend(event.map(|event| (entry.index, entry.term, event)));
            }
            _ => {}
        }
        Ok(())
    }
}

fn start_in(request: Bytes) -> Option<Event> {
    let publication = Publication::decode(request).ok()?;
    if let Some(request) = publication.request {
        return Some(Event::Start(request.member, request.attributes?));
    }
    let id = publication
        .path
        .strip_prefix(b"/0/members/")?
        .strip_suffix(b"/attributes")?;
    let id = u64::from_str_radix(str::from_utf8(id).ok()?, 16).ok()?;
    Some(Event::Start(id, serde_json::from_slice(&publication.value).ok()?))
}

/// The membership according to the database.
struct Stored {
    applied: u64,
    members: BTreeMap<u64, Member>,
    removed: Vec<u64>,
    /// After a restore it is that of the former cluster, until the members change.
    configuration: Option<Configuration>,
}

impl Stored {
    fn read(database: &mut Database<impl Read + Seek>) -> io::Result<Stored> {
        let configuration = database.value(schema::META, schema::CONFIGURATION)?;
        Ok(Stored {
            applied: database.applied_index()?,
            members: database
                .members()?
                .into_iter()
                .map(|member| (member.id, member))
                .collect(),
            removed: database.removed_members()?,
            configuration: configuration.and_then(|json| serde_json::from_slice(&json).ok()),
        })
    }

    /// The configuration, unless it is that of another cluster.
    fn own_configuration(&self) -> Option<&Configuration> {
        let is_own = |configuration: &&Configuration| configuration.ids().iter().eq(self.members.keys());
        self.configuration.as_ref().filter(is_own)
    }

    fn has_had(&self, id: u64) -> bool {
        self.members.contains_key(&id)
            || self.removed.contains(&id)
            || self
                .configuration
                .as_ref()
                .is_some_and(|stored| stored.ids().contains(&id))
    }
}

/// The members after the entry at `index`.
#[derive(Default)]
struct State {
    index: u64,
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    v2_keys: BTreeSet<String>,
}

impl State {
    fn of_database(stored: &Stored) -> State {
        let mut members = stored.members.clone();
        if let Some(configuration) = stored.own_configuration() {
            for member in members.values_mut() {
                member.is_learner = !configuration.voters.contains(&member.id);
            }
        }
        State {
            index: stored.applied,
            members,
            removed: stored.removed.iter().copied().collect(),
            v2_keys: BTreeSet::new(),
        }
    }

    /// `None`: neither the log nor a file has the configuration of the snapshot.
    fn of_snapshot(directory: &Path, mark: SnapshotMark, stored: &Stored) -> io::Result<Option<State>> {
        if mark.index == 0 {
            return Ok(Some(State::default()));
        }
        let snapshot =
            read_snapshot(&directory.join(format!("{:016x}-{:016x}.snap", mark.term, mark.index)))?;
        let in_file = snapshot.metadata.and_then(|metadata| metadata.configuration);
        let Some(configuration) = in_file.or(mark.configuration) else {
            return Ok(None);
        };
        let store: Value = serde_json::from_slice(&snapshot.store).unwrap_or_default();
        let nodes = &store["Root"]["Children"]["0"]["Children"];
        let member = |id: u64| {
            let in_store = member_in(&nodes["members"]["Children"][format!("{id:x}")]["Children"]);
            let found = in_store
                .or_else(|| stored.members.get(&id).cloned())
                .unwrap_or_default();
            let is_learner = !configuration.voters.contains(&id);
            (
                id,
                Member {
                    id,
                    is_learner,
                    ..found
                },
            )
        };
        let removed = nodes["removed_members"]["Children"]
            .as_object()
            .into_iter()
            .flatten();
        Ok(Some(State {
            index: mark.index,
            v2_keys: version2::keys_in(&store),
            members: configuration.ids().into_iter().map(member).collect(),
            removed: removed
                .filter_map(|(id, _)| u64::from_str_radix(id, 16).ok())
                .collect(),
        }))
    }

    fn voters(&self) -> Vec<u64> {
        let voters = self.members.values().filter(|member| !member.is_learner);
        voters.map(|member| member.id).collect()
    }

    /// The log also has the changes that etcd has refused, so this applies its checks. Returns a removed member.
    fn change(&mut self, index: u64, change: &MemberChange, stored: &Stored) -> Option<Member> {
        let context: Context = serde_json::from_slice(&change.context).unwrap_or_default();
        let (id, peer_urls) = (change.member, context.peer_urls.unwrap_or_default());
        let mut others = self.members.values().filter(|member| member.id != id);
        let are_urls_free = !others.any(|member| member.peer_urls.iter().any(|url| peer_urls.contains(url)));
        match (change.kind, self.members.get_mut(&id)) {
            (0, Some(member)) if context.is_promotion => member.is_learner = false,
            (1, Some(_)) => {
                self.removed.insert(id);
                return self.members.remove(&id);
            }
            (2, Some(member)) if are_urls_free => member.peer_urls = peer_urls,
            (0 | 3, None) if !context.is_promotion && !self.removed.contains(&id) => {
                let is_learner = change.kind == 3;
                // Only the database shows whether the limit of learners has allowed it.
                let is_unknown = index > stored.applied || (stored.configuration.is_none() && !is_learner);
                if stored.has_had(id) || (is_unknown && are_urls_free) {
                    let (name, client_urls) = (context.name, Vec::new());
                    self.members.insert(
                        id,
                        Member {
                            id,
                            name,
                            peer_urls,
                            is_learner,
                            client_urls,
                        },
                    );
                }
            }
            _ => {}
        }
        None
    }
}

/// A missing or damaged file counts as empty, as in etcd.
fn read_snapshot(path: &Path) -> io::Result<Snapshot> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let file = SnapshotFile::decode(Bytes::from(bytes)).ok();
    let file = file.filter(|file| file.checksum == crc32c::crc32c(&file.snapshot));
    Ok(file
        .and_then(|file| Snapshot::decode(file.snapshot).ok())
        .unwrap_or_default())
}

/// Reads the nodes of a member in the store of the API v2.
fn member_in(nodes: &Value) -> Option<Member> {
    let json = |name: &str| nodes[name]["Value"].as_str();
    let context: Context = serde_json::from_str(json("raftAttributes")?).ok()?;
    let attributes = json("attributes").and_then(|json| serde_json::from_str(json).ok());
    let Attributes { name, client_urls } = attributes.unwrap_or_default();
    Some(Member {
        name,
        peer_urls: context.peer_urls?,
        client_urls,
        ..Member::default()
    })
}

impl Cluster {
    /// Reads the members from the directory `member/snap`, the directory of the log, and the database.
    ///
    /// # Errors
    /// If a file cannot be read or is damaged.
    pub fn read(
        snapshots: &Path,
        log: &Path,
        database: &mut Database<impl Read + Seek>,
    ) -> io::Result<Cluster> {
        let stored = Stored::read(database)?;
        let mut history = History::default();
        log::for_each_record(log::open_files(log, 0)?, |record| history.add(record))?;
        let is_log_behind = history.last_index < stored.applied && stored.own_configuration().is_some();
        let state = match history.snapshot.filter(|_| !is_log_behind) {
            Some(mark) => State::of_snapshot(snapshots, mark, &stored)?,
            None => None,
        };
        let mut state = state.unwrap_or_else(|| State::of_database(&stored));
        let commit = history.commit.max(stored.applied);
        let mut configurations = vec![state.voters()];
        let mut leaving = Vec::new();
        for (index, _, event) in history.events {
            match event {
                Event::Change(change) if index > state.index => {
                    let removed = state.change(index, &change, &stored);
                    match index <= commit {
                        true => configurations.clear(),
                        false => leaving.extend(removed),
                    }
                    configurations.push(state.voters());
                }
                Event::Start(id, attributes) if index <= commit => {
                    if let Some(member) = state.members.get_mut(&id) {
                        (member.name, member.client_urls) = (attributes.name, attributes.client_urls);
                    }
                }
                Event::Write(write) => write.apply(index, &mut state.v2_keys),
                Event::Change(_) | Event::Start(..) => {}
            }
        }
        configurations.dedup();
        configurations.retain(|voters| !voters.is_empty());
        state
            .removed
            .retain(|id| leaving.iter().all(|member| member.id != *id));
        Ok(Cluster {
            members: state.members.into_values().collect(),
            configurations,
            leaving,
            removed: state.removed.into_iter().collect(),
            v2_keys: state.v2_keys,
        })
    }
}
