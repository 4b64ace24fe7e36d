//! Decides which members of etcd take part in the meeting, and which get a place in the new cluster.

use raftkv_etcd_data::{Cluster, Member as EtcdMember};
use raftkv_log::membership::MemberTable;
use raftkv_protocol::{MAX_URLS, Member, MemberId, Promotion, Reservation, Urls, are_peer_urls};

use super::Others;
use super::meeting::{Peer, Report, View};
use crate::config::EtcdSettings;

/// The members of an import, after all checks.
pub(super) struct Plan {
    pub(super) view: View,
}

impl Plan {
    /// `is_complete`: the database and the log together have all entries. An error names its cause and its cure.
    pub(super) fn new(
        (own, cluster): (Report, Cluster),
        corrupt: &[u64],
        is_complete: bool,
        (etcd, others): (&EtcdSettings, Others),
    ) -> Result<Plan, String> {
        let mut view = View {
            own,
            members: cluster.members.iter().map(peer).collect(),
            leaving: cluster.leaving.iter().map(peer).collect(),
            configurations: cluster.configurations,
            corrupt: corrupt.to_vec(),
            lost: etcd.lost_members.clone(),
        };
        let is_corrupt = corrupt.iter().any(|id| [0, own.member].contains(id));
        match others {
            Others::Dropped => {
                if is_corrupt {
                    tracing::warn!(
                        "etcd has raised the alarm CORRUPT, so the data of this member may be wrong"
                    );
                }
                view.members.retain(|member| member.id == own.member);
                view.configurations = vec![vec![own.member]];
            }
            Others::Meet if cluster.removed.contains(&own.member) => {
                return Err(format!(
                    "this member was removed from its cluster. Move the directory away, or {FORCE}"
                ));
            }
            Others::Meet => {
                add_initial_cluster(&mut view, etcd)?;
                check_others(&view)?;
                if is_corrupt && view.others().all(|member| !view.is_voter(member.id)) {
                    return Err(format!(
                        "etcd has raised the alarm CORRUPT for the only voter. Restore a snapshot, or {FORCE}"
                    ));
                }
            }
        }
        let plan = Plan { view };
        match is_complete || !plan.is_alone() {
            true => Ok(plan),
            false => Err(
                "its log lacks entries after its database, or has over 128 MiB of them. Restore a snapshot, \
                          or the older data of its file snap/db, with `raftkv restore`"
                    .to_owned(),
            ),
        }
    }

    /// Returns whether there is nobody to meet.
    pub(super) fn is_alone(&self) -> bool {
        self.view.others().next().is_none() && self.view.configurations == [[self.view.own.member]]
    }

    /// Returns whether writes must wait for other voters.
    pub(super) fn needs_hold(&self) -> bool {
        !self
            .view
            .is_enough(self.view.voters(), |id| id == self.view.own.member)
    }

    /// Keeps the ids and URLs of etcd's members: for this node, and in reservations for the others.
    pub(super) fn member_table(&self, node: &Member) -> MemberTable {
        let mut member_table = MemberTable::default();
        let own = self.view.own.member;
        let urls = self.view.member(own).map(|own| own.urls.clone());
        member_table.describe(
            node.identity,
            MemberId(own),
            Urls::new(urls.unwrap_or_default(), Vec::new()),
        );
        for member in self.view.others().filter(|member| !member.urls.is_empty()) {
            let promotion = match self.view.is_voter(member.id) {
                true => Promotion::CaughtUp,
                false => Promotion::Asked,
            };
            member_table.reservations.push(Reservation::new(
                MemberId(member.id),
                member.urls.clone(),
                promotion,
            ));
        }
        member_table
    }
}

const FORCE: &str = "start with --force-new-cluster to make its data a cluster of one";

/// Leaves out the URLs that raftkv cannot use, such as those of unix sockets.
fn peer(member: &EtcdMember) -> Peer {
    let urls = member
        .peer_urls
        .iter()
        .filter(|url| are_peer_urls(std::slice::from_ref(url)));
    Peer {
        id: member.id,
        name: member.name.clone(),
        urls: urls.take(MAX_URLS).cloned().collect(),
        has_started: !member.client_urls.is_empty(),
    }
}

/// A member that has not caught up with its own addition learns the others from its settings.
fn add_initial_cluster(view: &mut View, etcd: &EtcdSettings) -> Result<(), String> {
    if view.member(view.own.member).is_none() {
        let listed = etcd.initial_cluster().unwrap_or_default().into_iter();
        view.members.extend(listed.map(|(name, address)| Peer {
            id: 0,
            name: name.to_string(),
            urls: vec![format!("http://{address}")],
            has_started: false,
        }));
    }
    match view.members.is_empty() {
        true => Err(
            "it has never caught up, and knows no member: list the members in --initial-cluster".to_owned(),
        ),
        false => Ok(()),
    }
}

fn check_others(view: &View) -> Result<(), String> {
    for name in &view.lost {
        match view.members.iter().find(|member| member.is_called(name)) {
            Some(member) if member.id == view.own.member => {
                return Err("--lost-members names this member. To add it again, move the directory away, and use `etcdctl member add`".to_owned());
            }
            Some(member) => tracing::warn!("the import gives up member {member}, as --lost-members asks"),
            None => tracing::warn!("--lost-members names {name:?}, but this member knows no such member"),
        }
    }
    if !view.can_be_enough() {
        return Err(format!(
            "--lost-members leaves no majority of the voters, so acknowledged writes can be missing. Name fewer \
             members, or stop all others and {FORCE}"
        ));
    }
    match view.awaited().find(|member| member.urls.is_empty()) {
        None => Ok(()),
        Some(member) => Err(format!(
            "member {member} has no peer URL with a host and a port. Give it up with --lost-members, or {FORCE}"
        )),
    }
}
