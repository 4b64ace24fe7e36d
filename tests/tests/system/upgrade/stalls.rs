//! A leader of this build beside followers of a release, with links that stall.

use raftkv_harness::Cluster;

use super::released;
use crate::faults::stalls::stall_links;

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn late_answers_of_released_followers_confirm_no_read() {
    let start = |cluster: &mut Cluster| {
        cluster.node_mut(0).start();
        (1..3).for_each(|node| cluster.node_mut(node).start_with(released("server")));
    };
    stall_links(start, &[0]);
}
