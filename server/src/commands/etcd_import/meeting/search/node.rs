//! The process of raftkv on a member: the real [`Meeting`], or a model of the meeting of version 0.3.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::Address;

use super::super::{Answer, Ballot, Meeting, Peer, Report, Step, View};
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

#[derive(Debug)]
pub(super) enum Logic {
    Present(Box<Meeting>),
    /// It keeps each report that it has read.
    Older {
        own: Report,
        members: BTreeMap<u64, bool>,
        reports: BTreeMap<u64, Report>,
    },
}

/// A process in the meeting.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) logic: Logic,
    /// The bytes that its listener sends.
    pub(super) statement: Vec<u8>,
    pub(super) unasked: Vec<u64>,
    pub(super) replies: Vec<(u64, Reply)>,
    /// For each member, the time for which it was asked in vain.
    pub(super) silences: BTreeMap<u64, Duration>,
}

impl Process {
    pub(super) fn new(logic: Logic) -> Process {
        let mut process = Process {
            logic,
            statement: Vec::new(),
            unasked: Vec::new(),
            replies: Vec::new(),
            silences: BTreeMap::new(),
        };
        process.begin_round();
        process
    }

    pub(super) fn begin_round(&mut self) {
        (self.statement, self.unasked) = match &self.logic {
            Logic::Present(meeting) => (
                meeting.statement().encode(),
                meeting.addresses().iter().map(id_at).collect(),
            ),
            Logic::Older { own, members, .. } => (
                postcard::to_allocvec(own).unwrap(),
                members.keys().copied().filter(|id| *id != own.member).collect(),
            ),
        };
    }

    /// Ends a round. Also returns the ballot to store.
    pub(super) fn step(&mut self) -> (Option<Step>, Option<Ballot>) {
        let replies = std::mem::take(&mut self.replies);
        for (id, reply) in &replies {
            let silence = self.silences.entry(*id).or_default();
            *silence = match reply {
                Reply::Cluster | Reply::Waiting(_) => Duration::ZERO,
                Reply::Etcd | Reply::Nothing => *silence + ROUND,
            };
        }
        let revision = raftkv_protocol::Revision(1);
        match &mut self.logic {
            Logic::Present(meeting) => {
                let answer = |(id, reply)| {
                    let answer = match reply {
                        Reply::Cluster => Answer::Cluster(revision),
                        Reply::Waiting(bytes) => {
                            Answer::Waiting(super::super::Statement::decode(&bytes).unwrap())
                        }
                        Reply::Etcd => Answer::Etcd,
                        Reply::Nothing => Answer::Nothing(String::new()),
                    };
                    (address(id), answer)
                };
                meeting.waited(ROUND);
                let step = meeting.step(&Vec::from_iter(replies.into_iter().map(answer)));
                (Some(step), Some(meeting.ballot()))
            }
            Logic::Older {
                own,
                members,
                reports,
            } => {
                for (id, reply) in replies {
                    match reply {
                        Reply::Cluster => return (Some(Step::Join(address(id), revision)), None),
                        Reply::Waiting(bytes) => {
                            let report: Report = postcard::from_bytes(&bytes).unwrap();
                            reports.extend((report.cluster == CLUSTER).then_some((id, report)));
                        }
                        Reply::Etcd | Reply::Nothing => {}
                    }
                }
                let goes_first = members.iter().all(|(id, votes)| match *id == own.member {
                    true => *votes,
                    false => !votes || reports.get(id).is_some_and(|other| other.rank() < own.rank()),
                });
                (goes_first.then_some(Step::Import), None)
            }
        }
    }
}
