//! Membership: the nodes of the cluster, their addresses, and who joins or leaves. Everything between nodes
//! except consensus.
//!
//! `kvctl member add` adds a node as a learner, and the leader promotes it when it has caught up. A node with a
//! reservation from etcd's `MemberAdd` is added without a request. The module `membership` of `raftkv-log` has the format of the list.
//!
//! ```text
//! discovery/           who is who: founding, joining, copies and second clusters
//! rejoin/              the return of a member under a new identity
//! recovery.rs          the beginning of a cluster that a restore or a recovery has made from old data
//! fencing.rs           when a node takes itself out of service
//! changes.rs           membership requests; changes_by_id.rs has those by public id
//! change_steps.rs      the configuration that each request leads to
//! placement.rs         requests for preferred leaders and for a switch of the voters
//! follow_ups.rs        automatic membership changes
//! raising.rs           raises of the cluster version
//! hold_release.rs      the end of the hold after an import, when enough members have the data
//! urls.rs              announcements of URLs
//! settings.rs          the settings that should be equal on all members
//! reachability.rs      members that cannot reach this node
//! free_space.rs        the disk space of the members
//! proposals.rs         the checks and the log entry of each change
//! probes.rs            empty entries that test the disks of a quorum
//! planned_transfer.rs  transfers of leadership on request, and before a stop
//! preference.rs        transfers of leadership to a preferred member
//! lags.rs              the lag of learners
//! forced_transfer.rs   transfers of leadership away from a node that cannot work
//! working_quorum.rs    whether a quorum can store writes, and under which leader
//! ```

mod change_steps;
mod changes;
mod changes_by_id;
pub(super) mod discovery;
mod fencing;
mod follow_ups;
mod forced_transfer;
mod free_space;
pub(super) mod hold_release;
mod lags;
mod placement;
mod planned_transfer;
mod preference;
mod probes;
mod proposals;
mod raising;
pub(super) mod reachability;
mod recovery;
pub(crate) mod rejoin;
pub(super) mod settings;
mod urls;
mod working_quorum;

use raftkv_protocol::{Address, MembershipMessage};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Index, Time};

use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use changes::{Changes, Stage};
pub(super) use changes::{MAX_PENDING, PendingChange, Requested};
use discovery::member::MemberState;
use discovery::node_reports::NodeReports;
use forced_transfer::ForcedTransfer;
use raising::Raising;

/// A request that this node cannot carry out, because it does not lead.
#[derive(Debug)]
pub(super) enum ForLeader {
    Change(PendingChange),
    /// A raise of the cluster version.
    Raise(Ticket),
}

/// Contacts with other nodes, and changes of the members.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) node_reports: NodeReports,
    pub(super) member: MemberState,
    changes: Changes,
    probes: probes::Probes,
    forced_transfer: ForcedTransfer,
    raising: Raising,
    offers: preference::Offers,
    lags: lags::Lags,
    pub(super) settings: settings::SharedSettings,
}

impl Peers {
    /// Creates the state. `commit` is the last entry that was known to be committed before the start.
    pub(super) fn new(shared: &SharedState, commit: Index, now: Time) -> Peers {
        Peers {
            node_reports: NodeReports::default(),
            member: MemberState::new(shared, now),
            changes: Changes::new(shared.members.latest_as_of(commit).0),
            probes: probes::Probes::default(),
            forced_transfer: ForcedTransfer::default(),
            raising: Raising::default(),
            offers: preference::Offers::default(),
            lags: lags::Lags::new(),
            settings: settings::SharedSettings::default(),
        }
    }

    /// Number of pending membership requests, except those forwarded to the leader.
    pub(super) fn pending_changes(&self) -> usize {
        self.changes.pending() + self.raising.pending()
    }

    /// Accepts a membership request.
    pub(super) fn take_request(&mut self, now: Time, mut ticket: Ticket, command: Requested) {
        ticket.deadline = changes::deadline(ticket.hop, ticket.deadline);
        self.changes.push(PendingChange {
            ticket,
            command,
            since: now,
            stage: Stage::Fresh,
            unheard_since: None,
        });
    }

    /// Keeps a request that was forwarded and not carried out.
    pub(super) fn not_forwarded(&mut self, change: PendingChange) {
        self.changes.push_back(change);
    }

    pub(super) fn step(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        message: &MembershipMessage,
        out: &mut Outbox,
    ) {
        match message {
            MembershipMessage::JoinRequest(join_request) => {
                self.join_requested(shared, now, join_request, out)
            }
            MembershipMessage::Announce(announcement) => {
                self.announcement_received(shared, now, announcement, out)
            }
            MembershipMessage::MembershipStatus(reply) => {
                self.membership_status_received(shared, now, reply, out)
            }
            MembershipMessage::FreeSpace(report) => self.free_space_received(shared, now, report),
            MembershipMessage::Version(message) => self.version_received(shared, message, out),
            MembershipMessage::Urls(report) => self.urls_received(shared, report),
            MembershipMessage::Admit(_) => mark("admission ignored by a formed node"),
        }
    }

    /// Sends and changes what is due. Returns the requests to forward to the leader.
    pub(super) fn poll(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        out: &mut Outbox,
    ) -> Vec<(Address, ForLeader)> {
        let mut forwarded = self.drive_changes(shared, now, out);
        forwarded.extend(self.drive_raises(shared, now, out));
        self.report_stuck_work(shared, now, out);
        self.search_bridge(shared, now);
        self.seek_successor(shared, now, out);
        self.follow_lags(shared, now);
        self.repeat_node_reports(shared, now, out);
        self.report_settings(shared, now, out);
        forwarded
    }

    pub(super) fn next_deadline(&self, shared: &SharedState) -> Time {
        self.next_node_report(shared)
            .min(self.next_change(shared))
            .min(self.raising.next_deadline(shared))
    }
}
