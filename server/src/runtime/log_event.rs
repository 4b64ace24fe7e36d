//! Writes the node's log events as log lines with named fields.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, Member, NodeId, NodeName};
use raftkv_raft::{StepDown, Transition};
use raftkv_replica::{DiskProblem, LogEvent, SnapshotNumber};
use tracing::{info, warn};

/// Writes log events. Remembers the names of the members, so that lines contain `node2` in place of an
/// identity.
#[derive(Debug, Default)]
pub(crate) struct LogEventWriter {
    data_dir: PathBuf,
    names: HashMap<u64, NodeName>,
    /// The members after the last complete change.
    pub(crate) members: Option<Membership>,
    /// Time of the last line about a missing leader; `None`: there was none since the last leader.
    unled_said: Option<Instant>,
    /// Clients of the backups being read.
    backups: HashMap<SnapshotNumber, String>,
    /// Approximate size of a snapshot of this node's state, in bytes.
    state_bytes: u64,
    /// Reason of the last failed connection to each unreachable node.
    failures: BTreeMap<Address, String>,
    is_stopping: bool,
}

/// Interval between lines about a missing leader. Pre-votes repeat several times a second.
const UNLED_INTERVAL: Duration = Duration::from_secs(30);

impl LogEventWriter {
    pub(crate) fn new(data_dir: PathBuf) -> LogEventWriter {
        LogEventWriter {
            data_dir,
            ..LogEventWriter::default()
        }
    }

    pub(crate) fn know(&mut self, membership: &Membership) {
        let names = membership
            .everyone()
            .map(|member| (member.identity.0, member.name.clone()));
        self.names = names.collect();
        self.members = Some(membership.clone());
    }

    pub(crate) fn know_size(&mut self, state_bytes: u64) {
        self.state_bytes = state_bytes;
    }

    pub(crate) fn know_failures(&mut self, failures: BTreeMap<Address, String>) {
        self.failures = failures;
    }

    /// From now on this node is meant to lose its leadership. It finds no successor if the whole cluster stops.
    pub(crate) fn know_stop(&mut self) {
        self.is_stopping = true;
    }

    pub(crate) fn backup_begun(&mut self, backup: SnapshotNumber, client: String) {
        info!(backup = backup.0, client, "a client has begun to read a backup");
        self.backups.insert(backup, client);
    }

    fn backup_ended(&mut self, backup: SnapshotNumber, is_complete: bool) {
        let client = self.backups.remove(&backup).unwrap_or_default();
        if is_complete {
            info!(
                backup = backup.0,
                client, "the client has read the complete backup"
            );
        } else {
            warn!(
                backup = backup.0,
                client, "the client did not read the complete backup: its copy is incomplete"
            );
        }
    }

    pub(crate) fn write(&mut self, log_event: &LogEvent) {
        match log_event {
            LogEvent::Transition(transition) => self.transition(*transition),
            LogEvent::Formed(membership) => {
                self.know(membership);
                let members: Vec<_> = membership.members.iter().map(|member| &*member.name.0).collect();
                info!(cluster = %membership.cluster, members = members.join(","), "the cluster is \
                     bootstrapped");
            }
            LogEvent::Bootstrapped(cluster) => info!(
                %cluster,
                data_dir = %self.data_dir.display(),
                "the data directory was empty, so a new cluster was created in it; if this node had data \
                 before, stop it and start it with the right directory"
            ),
            LogEvent::PeerListsDiffer { peer, ours, theirs } => warn!(
                ours = list(ours),
                theirs = list(theirs),
                "the cluster can not be bootstrapped: this node and {peer} have different --peers; list the \
                 same nodes on both"
            ),
            LogEvent::WaitingFor { peers } => info!(
                peers = list(peers),
                "waiting for peers that have not answered yet{}; the cluster is bootstrapped once all have. A \
                 majority is not enough, because an absent node may hold the data of this cluster. If they have \
                 never run, you can also list only the present nodes, and add the others later",
                self.reasons(peers.iter().map(|(_, address)| address))
            ),
            LogEvent::NoAnswerToJoin { at } => info!(
                "waiting for an answer from {at} (--join{}); it must be the --listen address of a running \
                 member, not its --http address",
                self.failures
                    .get(at)
                    .map(|reason| format!(": {reason}"))
                    .unwrap_or_default()
            ),
            LogEvent::JoinIgnored { at } => warn!(
                data_dir = %self.data_dir.display(),
                "--join {at} has no effect, because the data directory contains a cluster with this node as \
                 its only member; to join the other cluster, stop this node, move the directory away and \
                 start the node again"
            ),
            LogEvent::NotAMember { cluster, command } => warn!(
                %cluster,
                "this node's data directory does not belong to a member of the cluster, so this node does \
                 not serve requests; to fix this, run: {command}"
            ),
            LogEvent::WaitingForAdmission { cluster, command } => info!(
                %cluster,
                "waiting for admission to the cluster, which is automatic if the etcd API has added a member with this \
                 node's advertised address; otherwise, to admit this node, run: {command}"
            ),
            LogEvent::MembersChanged(membership) => {
                self.know(membership);
                let members: Vec<_> = membership.members.iter().map(describe).collect();
                info!(members = members.join(","), "the cluster's members changed");
            }
            LogEvent::SetAside { reason } => warn!("this node is suspended and serves no requests: {reason}"),
            LogEvent::TakesPart => info!("this node participates again"),
            LogEvent::LeasesDiffer { peer, ours, theirs } => warn!(
                ours = drift(*ours),
                theirs = drift(*theirs),
                "this node and {peer} have different --leader-leases-max-drift-ppm: reads by leader lease \
                 ask a majority instead; set the same value on both"
            ),
            LogEvent::ForeignPeer {
                peer,
                address,
                cluster,
            } => warn!(
                %cluster,
                "{peer} at {address} belongs to another cluster; its messages are ignored"
            ),
            LogEvent::SnapshotStarted { peer, last } => info!(
                peer = self.name(peer.0),
                through = last.index.get(),
                about_mib = self.state_bytes >> 20,
                "a node needs entries that the log no longer has: sending it a snapshot"
            ),
            LogEvent::SnapshotDelivered { peer, last } => info!(
                peer = self.name(peer.0),
                through = last.index.get(),
                "the snapshot was delivered"
            ),
            LogEvent::SnapshotInstalled { from, last } => info!(
                from = self.name(from.0),
                through = last.index.get(),
                "this node lagged behind the log of the leader, or was damaged: it has installed a snapshot"
            ),
            LogEvent::BackupBegun { backup, .. } => self.backup_begun(*backup, String::new()),
            LogEvent::BackupEnded { backup, is_complete } => self.backup_ended(*backup, *is_complete),
            LogEvent::SnapshotBroken { what } => warn!(what, "an invalid snapshot was discarded"),
            LogEvent::StatesDiffer { peer, at, keys: None } => tracing::error!(
                peer = self.name(peer.0),
                entry = at.get(),
                "this node and another one computed different states from the same log; the majority decides \
                 which one is wrong"
            ),
            LogEvent::StatesDiffer {
                peer,
                at,
                keys: Some(keys),
            } => tracing::error!(
                peer = self.name(peer.0),
                entry = at.get(),
                keys,
                "the stored records of this node and another one differ; the majority decides which one is \
                 wrong"
            ),
            LogEvent::RecordsScrubbed { keys, last } => info!(
                keys,
                through = last.get(),
                "all stored records were compared among the nodes"
            ),
            LogEvent::ColdFileDamaged { damage } => tracing::error!(
                "a file of this node is damaged: {damage}; the node keeps serving, but a read of the damaged \
                 part can stop it. Check its disk, and replace the node (kvctl member replace NAME)"
            ),
            LogEvent::Quarantined { explanation } => tracing::error!("{explanation}"),
            LogEvent::SpaceLow {
                free_bytes,
                reserve_bytes,
            } => warn!(
                free_mib = free_bytes >> 20,
                reserve_mib = reserve_bytes >> 20,
                "the disk is nearly full: puts are refused (no_space) unless a majority of the voters has enough space; deletes \
                 and reads continue; free disk space or delete keys"
            ),
            LogEvent::SpaceReturned { free_bytes } => {
                info!(free_mib = free_bytes >> 20, "the disk has enough space again");
            }
            LogEvent::SeeksRelief { trouble } => {
                let reason = match trouble {
                    DiskProblem::NoFreeSpace => "this node's disk is nearly full, and another voter's is not",
                    DiskProblem::DiskHangs => {
                        "work on this node's disk hangs, while another voter's disk is working normally"
                    }
                };
                warn!(reason, "this leader transfers leadership because of its disk");
            }
            LogEvent::FlagsIgnored { stored, flags } => warn!(
                stored = names(stored),
                flags = names(flags),
                "--peers differs from the stored membership, which is used. The running cluster is not \
                 affected, but a restored or recovered node waits for all nodes of --peers, so set it to \
                 the present members"
            ),
        }
    }

    fn transition(&mut self, transition: Transition) {
        if matches!(
            transition,
            Transition::Elected { .. } | Transition::Follows { leader: Some(_), .. }
        ) {
            self.unled_said = None;
        }
        match transition {
            Transition::PreCampaign { campaign_term } => {
                if self
                    .unled_said
                    .is_none_or(|said| said.elapsed() >= UNLED_INTERVAL)
                {
                    self.unled_said = Some(Instant::now());
                    info!(term = campaign_term.0, "no leader: requesting pre-votes");
                }
            }
            Transition::Campaign { term } => info!(term = term.0, "campaigning"),
            Transition::Elected { term, .. } => info!(term = term.0, "elected: this node is the leader"),
            Transition::SteppedDown { term, reason } => {
                let is_intended = self.is_stopping || reason == StepDown::Transferred;
                let reason = match reason {
                    StepDown::HigherTerm => "another node is a candidate or leader in a higher term",
                    StepDown::LostQuorum => "no majority answered within the election timeout",
                    StepDown::Transferred => "leadership was transferred on request",
                    StepDown::NotAVoter => "this node is no longer a voter, is suspended, or has a full disk",
                };
                match is_intended {
                    true => info!(term = term.0, reason, "this node is no longer the leader"),
                    false => warn!(term = term.0, reason, "this node is no longer the leader"),
                }
            }
            Transition::Follows { term, leader } => match leader {
                Some(leader) => info!(term = term.0, leader = self.name(leader.0), "following"),
                None => info!(term = term.0, "no leader is known"),
            },
            Transition::TransferStarted { target } => {
                info!(target_node = self.name(target.0), "transferring leadership");
            }
            Transition::TransferAborted { target } if self.is_stopping => info!(
                target_node = self.name(target.0),
                "the node did not take over the leadership in time; it may be stopping too"
            ),
            Transition::TransferAborted { target } => warn!(
                target_node = self.name(target.0),
                "the node did not take over the leadership in time: this node remains the leader"
            ),
            Transition::LeaseDropped => {
                warn!("the clock jumped: the leader lease is suspended until a majority answers again")
            }
        }
    }

    /// Formats the known reasons why these addresses are unreachable.
    fn reasons<'a>(&self, addresses: impl Iterator<Item = &'a Address>) -> String {
        let reason = |address| Some(format!("{address}: {}", self.failures.get(address)?));
        let reasons: Vec<_> = addresses.filter_map(reason).collect();
        match reasons.is_empty() {
            true => String::new(),
            false => format!(" ({})", reasons.join("; ")),
        }
    }

    fn name(&self, identity: u64) -> String {
        let known = self.names.get(&identity).map(ToString::to_string);
        known.unwrap_or_else(|| NodeId(identity).to_string())
    }
}

fn describe(member: &Member) -> String {
    let kind = if member.voter { "" } else { " (learner)" };
    format!("{}={}{kind}", member.name, member.address)
}

fn drift(ppm: Option<u32>) -> String {
    ppm.map_or_else(|| "off".to_owned(), |ppm| ppm.to_string())
}

fn list(peers: &[(NodeName, Address)]) -> String {
    let items: Vec<_> = peers
        .iter()
        .map(|(name, address)| format!("{name}={address}"))
        .collect();
    items.join(",")
}

fn names(names: &[NodeName]) -> String {
    let items: Vec<_> = names.iter().map(|name| &*name.0).collect();
    items.join(",")
}
