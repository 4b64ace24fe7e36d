//! The process of raftkv on a member: the real [`Meeting`], and its rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::Address;

use super::super::{Answer, Meeting, Peer, Report, Statement, Step, View};
use super::etcd::{Member, Request, has, members_after, voters_after};

const CLUSTER: u64 = 7;

/// The time that each round takes.
pub(super) const ROUND: Duration = Duration::from_secs(5);

pub(super) fn name(id: u64) -> String {
    format!("m{id}")
}

pub(super) fn address(id: u64) -> Address {
    format!("host:{id}").as_str().into()
}

pub(super) fn id_at(address: &Address) -> u64 {
    address.0["host:".len()..].parse().unwrap()
}

/// The result of `Cluster::read` for the files of a member. `listed` is its `--initial-cluster`.
pub(super) fn view(id: u64, files: &Member, lost: &[u64], listed: impl Iterator<Item = u64>) -> View {
    let peer = |id| Peer {
        id,
        name: name(id),
        urls: vec![format!("http://{}", address(id))],
        has_started: has(files.committed(), Request::Publish(id)),
    };
    let mut members: Vec<Peer> = members_after(&files.log).into_keys().map(peer).collect();
    let mut leaving: Vec<Peer> = members_after(files.committed()).into_keys().map(peer).collect();
    leaving.retain(|member| !members.contains(member));
    if members.iter().chain(&leaving).all(|member| member.id != id) {
        members.extend(listed.map(|id| Peer { id: 0, ..peer(id) }));
    }
    let lengths = files.commit..=files.log.len();
    let mut configurations: Vec<_> = lengths.map(|length| voters_after(&files.log[..length])).collect();
    configurations.dedup();
    configurations.retain(|voters| !voters.is_empty());
    let corrupt = files.log.iter().filter_map(|(_, request)| match request {
        Request::MarkCorrupt(id) => Some(*id),
        _ => None,
    });
    View {
        own: Report {
            cluster: CLUSTER,
            member: id,
            position: files.position(),
        },
        members,
        leaving,
        configurations,
        corrupt: corrupt.take(1).collect(),
        lost: lost.iter().map(|id| name(*id)).collect(),
    }
}

/// The result of asking, as it is on the wire.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    Cluster,
    Waiting(Vec<u8>),
    Etcd,
    Nothing,
}

/// A process in the meeting.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) meeting: Meeting,
    /// The bytes that its listener sends.
    pub(super) statement: Vec<u8>,
    pub(super) unasked: Vec<u64>,
    pub(super) replies: Vec<(u64, Reply)>,
    /// For each member, the time for which it was asked in vain.
    pub(super) silences: BTreeMap<u64, Duration>,
}

impl Process {
    pub(super) fn new(meeting: Meeting) -> Process {
        let mut process = Process {
            meeting,
            statement: Vec::new(),
            unasked: Vec::new(),
            replies: Vec::new(),
            silences: BTreeMap::new(),
        };
        process.begin_round();
        process
    }

    pub(super) fn begin_round(&mut self) {
        self.statement = self.meeting.statement().encode();
        self.unasked = self.meeting.addresses().iter().map(id_at).collect();
    }

    /// Ends a round.
    pub(super) fn step(&mut self) -> Step {
        let replies = std::mem::take(&mut self.replies);
        for (id, reply) in &replies {
            let silence = self.silences.entry(*id).or_default();
            *silence = match reply {
                Reply::Cluster | Reply::Waiting(_) => Duration::ZERO,
                Reply::Etcd | Reply::Nothing => *silence + ROUND,
            };
        }
        let answer = |(id, reply)| {
            let answer = match reply {
                Reply::Cluster => Answer::Cluster(raftkv_protocol::Revision(1)),
                Reply::Waiting(bytes) => Answer::Waiting(Statement::decode(&bytes).unwrap()),
                Reply::Etcd => Answer::Etcd,
                Reply::Nothing => Answer::Nothing(String::new()),
            };
            (address(id), answer)
        };
        self.meeting.waited(ROUND);
        self.meeting
            .step(&Vec::from_iter(replies.into_iter().map(answer)))
    }
}
