//! The reason for which a node is fenced, and what it tells its operator.
//!
//! Each message has at most four sentences: what has happened, whether data is at risk, and what to do next. None of them
//! advises deleting the directory, because it may hold the newest data.

use raftkv_protocol::{Address, ClusterId, FenceCause, NodeName, Reason, shell_word};
use raftkv_raft::Index;

const AFTER_A_MOVE: &str = "No data is at risk, because the moved node has taken over. Stop this server. If the moved \
    node is lost, start this one with --join and an empty data directory, and run `kvctl member replace` with its name";

const AFTER_LOST_WRITES: &str = "Either this node or a majority of the cluster has started from an older copy of its data \
    directory. This directory may have the only copy of acknowledged writes, so keep it. To compare its keys with those of \
    the cluster, run `raftkv recover --new-cluster --drill` on a copy of it, and start that copy at another address";

/// A fenced node neither votes nor serves, and deletes nothing, until an operator runs `raftkv resume` (R111).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The cluster of the node. The fence does not outlast a rejoin or a recovery.
    pub cluster: ClusterId,
    /// The rule that has fenced the node.
    pub cause: FenceCause,
    /// The message for the operator.
    pub explanation: String,
}

impl Fence {
    fn new(cluster: ClusterId, cause: FenceCause, evidence: &str, advice: &str) -> Fence {
        Fence {
            cluster,
            cause,
            explanation: format!("{}, because {evidence}. {advice}", Reason::Fenced.text()),
        }
    }

    /// The fence of a node whose cluster is superseded by the one that has a node at `address`.
    pub(crate) fn superseded(cluster: ClusterId, successor: ClusterId, address: &Address) -> Fence {
        let evidence = format!(
            "a recovery or restore has replaced its cluster by cluster {successor}, which runs at {address}"
        );
        let advice = format!(
            "This directory can have acknowledged writes that the new cluster lacks, so keep it. To use the machine again, \
             start it with another, empty directory and --join {}. If the new cluster was a mistake, stop it \
             instead, and run `raftkv resume --data-dir DIR` on each fenced node",
            shell_word(address.to_string())
        );
        Fence::new(cluster, FenceCause::Superseded, &evidence, &advice)
    }

    /// The fence of the former machine of a node that has moved to `address`.
    pub(crate) fn moved(cluster: ClusterId, name: &NodeName, address: &Address) -> Fence {
        let evidence = format!("{name} has moved to {address}, and this data directory is an older copy");
        Fence::new(cluster, FenceCause::Outdated, &evidence, AFTER_A_MOVE)
    }

    /// The fence of a node that has committed entries up to `commit`, some of which its leader lacks.
    pub(crate) fn other_history(cluster: ClusterId, leader: &NodeName, commit: Index) -> Fence {
        let evidence =
            format!("the leader {leader} lacks entries that this node has committed, up to entry {commit}");
        Fence::new(cluster, FenceCause::OtherHistory, &evidence, AFTER_LOST_WRITES)
    }

    /// A fence from a file. The advice that release 0.6 has stored no longer holds, so it is replaced.
    pub fn stored(cluster: ClusterId, cause: FenceCause, explanation: String) -> Fence {
        let (evidence, advice) = match cause {
            _ if Reason::Fenced.is_stated_by(&explanation) => {
                return Fence {
                    cluster,
                    cause,
                    explanation,
                };
            }
            FenceCause::Superseded => (
                "release 0.6 stopped it when it met another cluster",
                "Its data is intact and may be the newest, so keep the directory. Unless a recovery or restore has \
                 replaced its cluster, run `raftkv resume --data-dir DIR` on each fenced node",
            ),
            FenceCause::Outdated => ("its member has moved to another address", AFTER_A_MOVE),
            FenceCause::OtherHistory => (
                "a leader lacked entries that this node has committed",
                AFTER_LOST_WRITES,
            ),
        };
        Fence::new(cluster, cause, evidence, advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_says_that_the_node_is_fenced_in_at_most_four_sentences() {
        let (cluster, name, address) = (ClusterId(1), "node1".into(), "10.0.0.1:7001".into());
        let of_0_6 = [
            FenceCause::Superseded,
            FenceCause::Outdated,
            FenceCause::OtherHistory,
        ]
        .map(|cause| Fence::stored(cluster, cause, "delete the file `stopped`".to_owned()));
        let present = [
            Fence::superseded(cluster, ClusterId(2), &address),
            Fence::moved(cluster, &name, &address),
            Fence::other_history(cluster, &name, Index::FIRST),
        ];
        for fence in of_0_6.into_iter().chain(present) {
            let text = &fence.explanation;
            assert!(
                Reason::Fenced.is_stated_by(text) && !text.contains("delete"),
                "{text}"
            );
            assert!(text.split(". ").count() <= 4, "{text}");
            assert_eq!(
                text.contains("so keep"),
                fence.cause != FenceCause::Outdated,
                "{text}"
            );
            assert_eq!(Fence::stored(cluster, fence.cause, text.clone()), fence);
        }
    }
}
