//! Membership: the nodes of the cluster, their addresses, and who joins or leaves. Everything between nodes
//! except consensus.
//!
//! `kvctl member add` adds a node as a learner, and the leader promotes it when it has caught up. A node with a
//! reservation from etcd's `MemberAdd` is added without a request. `membership.rs` is only the format of the list.
//!
//! ```text
//! standing/            who is who: founding, joining, rejoining, restoring, copies and second clusters
//! changes.rs           membership requests; roster_changes.rs has those by public id
//! change_steps.rs      the configuration that each request leads to
//! placement.rs         requests for preferred leaders and for a switch of the voters
//! follow_ups.rs        automatic membership changes
//! raising.rs           raises of the cluster version
//! hold_release.rs      the end of the hold after an import, when enough members have the data
//! urls.rs              announcements of URLs
//! settings.rs          the settings that should be equal on all members
//! reachability.rs      members that cannot reach this node
//! rooms.rs             the disk space of the members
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
mod follow_ups;
mod forced_transfer;
pub(super) mod hold_release;
mod lags;
mod placement;
mod planned_transfer;
mod preference;
mod probes;
mod proposals;
mod raising;
pub(super) mod reachability;
mod rooms;
mod roster_changes;
pub(super) mod settings;
pub(super) mod standing;
mod urls;
mod working_quorum;

use raftkv_protocol::{Address, MembershipMessage};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Index, Time};

use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::{Outbox, Ticket};
use changes::{Changes, Stage};
pub(super) use changes::{MAX_PENDING, PendingChange, Requested};
use forced_transfer::Relief;
use raising::Raising;
use standing::member::Insider;
use standing::statements::Statements;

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
    pub(super) statements: Statements,
    pub(super) member: Insider,
    changes: Changes,
    probes: probes::Probes,
    relief: Relief,
    raising: Raising,
    offers: preference::Offers,
    lags: lags::Lags,
    pub(super) settings: settings::SharedSettings,
}

impl Peers {
    /// Creates the state. `commit` is the last entry that was known to be committed before the start.
    pub(super) fn new(core: &Core, commit: Index, now: Time) -> Peers {
        Peers {
            statements: Statements::default(),
            member: Insider::new(core, now),
            changes: Changes::new(core.members.latest_as_of(commit).0),
            probes: probes::Probes::default(),
            relief: Relief::default(),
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

    pub(super) fn step(&mut self, core: &mut Core, now: Time, message: &MembershipMessage, out: &mut Outbox) {
        match message {
            MembershipMessage::JoinRequest(join_request) => self.join_requested(core, now, join_request, out),
            MembershipMessage::Present(presence) => self.presence_received(core, now, presence, out),
            MembershipMessage::MembershipStatus(reply) => {
                self.membership_status_received(core, now, reply, out)
            }
            MembershipMessage::Room(report) => self.room_received(core, now, report),
            MembershipMessage::Version(message) => self.version_received(core, message, out),
            MembershipMessage::Urls(report) => self.urls_received(core, report),
            MembershipMessage::Admit(_) => mark("admission ignored by a formed node"),
        }
    }

    /// Sends and changes what is due. Returns the requests to forward to the leader.
    pub(super) fn poll(&mut self, core: &mut Core, now: Time, out: &mut Outbox) -> Vec<(Address, ForLeader)> {
        let mut forwarded = self.drive_changes(core, now, out);
        forwarded.extend(self.drive_raises(core, now, out));
        self.report_stuck_work(core, now, out);
        self.search_bridge(core, now);
        self.seek_relief(core, now, out);
        self.follow_lags(core, now);
        self.repeat_statements(core, now, out);
        self.report_settings(core, now, out);
        forwarded
    }

    pub(super) fn next_deadline(&self, core: &Core) -> Time {
        self.next_statement(core)
            .min(self.next_change(core))
            .min(self.raising.next_deadline(core))
    }
}
