//! A cluster grows from its founders, with the flags of the manual, of kubeadm or of the chart. Then any of its nodes are
//! wiped, killed and cut off (R102, I42).

use fastrand::Rng;

use super::site::Site;
use super::{SECOND, checks};

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.grow();
    let all = 0..site.hosts.len();
    for _ in 0..rng.usize(1..=6) {
        let struck: Vec<usize> = match rng.u8(..4) {
            0 => all.clone().collect(),
            1 => all.clone().filter(|_| rng.bool()).collect(),
            _ => (0..site.flags.founders()).collect(),
        };
        match rng.u8(..8) {
            0 => struck.iter().for_each(|slot| site.kill(*slot)),
            1 | 2 => site.cut_off(&struck),
            3 => site.cut_off(&[]),
            _ => {
                let keeps_directory = rng.u8(..3) == 0;
                struck.iter().for_each(|slot| site.wipe(*slot, keeps_directory));
                // Otherwise the survivors mostly call in time, and no second cluster begins.
                if rng.bool() {
                    site.cut_off(&struck);
                }
            }
        }
        let mut order: Vec<usize> = all.clone().collect();
        rng.shuffle(&mut order);
        for slot in order {
            let longest = [1000, SECOND / 2, 3 * SECOND][rng.usize(..3)];
            if site.node(slot).is_none() && rng.u8(..8) > 0 {
                site.run_for(rng.u64(..longest));
                site.start(slot);
            }
        }
        site.run_for(rng.u64(..2 * SECOND));
    }
    end(site);
}

/// Ends all faults, and gives two clusters the time to hear of each other.
pub(super) fn end(site: &mut Site) {
    site.cut_off(&[]);
    (0..site.hosts.len()).for_each(|slot| site.start(slot));
    site.run_for(checks::GRACE_US + 2 * SECOND);
    site.check_end();
}
