//! Detects a cluster that lives on without the listed peers.
//!
//! `--peers` names the first members, and remains on the command line when the cluster has long had other
//! ones. If the first members lose their disks one after another, they agree again and would bootstrap a
//! second, empty cluster beside the first. So a node that has heard of a cluster with unlisted members
//! bootstraps none. If that cluster is permanently lost, its operator knows that, and restarts the node.

use raftkv_protocol::{Address, ClusterId, FormedIn, Introduction, Member};

/// The last such cluster that was heard of.
#[derive(Debug, Default)]
pub(super) struct Elsewhere {
    known: Option<KnownCluster>,
}

#[derive(Debug)]
struct KnownCluster {
    cluster: ClusterId,
    /// Address of a member that is not listed.
    member: Address,
    command: String,
}

impl Elsewhere {
    /// Notes the members of a cluster. The latest information about a cluster counts.
    pub(super) fn learn(&mut self, cluster: &FormedIn, ours: &Introduction) {
        let is_listed = |member: &Member| ours.peers.iter().any(|(name, _)| *name == member.name);
        let unlisted = cluster.members.iter().find(|member| !is_listed(member));
        if let Some(member) = unlisted {
            self.known = Some(KnownCluster {
                cluster: cluster.cluster,
                member: member.address.clone(),
                command: mending_command(cluster, &member.address, ours),
            });
        } else {
            self.known.take_if(|known| known.cluster == cluster.cluster);
        }
    }

    /// The cluster that prevents a bootstrap, and the command that lets this node join it.
    pub(super) fn known(&self) -> Option<(ClusterId, &str)> {
        self.known
            .as_ref()
            .map(|known| (known.cluster, known.command.as_str()))
    }

    /// Address of a member that should know of this node, so that it can be admitted.
    pub(super) fn member(&self) -> Option<&Address> {
        self.known.as_ref().map(|known| &known.member)
    }

    /// Explains why no cluster is bootstrapped, and what to do.
    pub(super) fn explanation(&self) -> Option<String> {
        self.known.as_ref().map(|known| {
            format!(
                "all peers are up and belong to no cluster, but cluster {} has members that --peers does not \
                 list ({}), so no second one is formed; run: {}; if that cluster is permanently lost, \
                 restart this node",
                known.cluster, known.member, known.command
            )
        })
    }
}

fn mending_command(cluster: &FormedIn, member: &Address, ours: &Introduction) -> String {
    let is_known = cluster.members.iter().any(|member| member.name == ours.name);
    let verb = if is_known { "replace" } else { "add" };
    format!("kvctl --endpoints {member} member {verb} {}", ours.name)
}
