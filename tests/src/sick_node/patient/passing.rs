//! The course and the end of the faults that pass.

use std::ops::Range;
use std::time::{Duration, Instant};

use raftkv_harness::incompressible;

use super::{LARGE_BYTES, LARGE_VALUES, Patient, deadline};
use crate::outages::NODES;
use crate::sick_node::{Fault, put_request, sleep_until};

/// Time for which a killed patient stays down. gRPC tries again after about 1, 2.6, 5.2 and 9.3 s, with some jitter. A start
/// close to one of these would leave it to chance which attempt succeeds. The start also follows a round of calls.
const DOWNTIME: Duration = Duration::from_millis(3450);

/// Time between the starts of the second and the third node after a power cut.
const BOOT_INTERVAL: Duration = Duration::from_secs(3);

/// At this bandwidth the missed writes take about 10 s.
const SLOW_KIB_PER_SECOND: u32 = 400;

impl Patient {
    /// Lets a fault that has begun run its course, and repairs it by the end of `period`.
    pub(in crate::sick_node) fn recover(&mut self, period: Range<Instant>) {
        match self.fault {
            Fault::RestartFarBehind => self.start_far_behind(period.start + DOWNTIME),
            Fault::PowerCut => {
                self.start_at(0, period.start + DOWNTIME);
                self.start_at(1, period.end - BOOT_INTERVAL);
            }
            Fault::RollingRestart => self.restart_one_by_one(&period),
            _ => {}
        }
        sleep_until(period.end);
        match self.fault {
            Fault::Frozen => self.own().resume(),
            Fault::HangingDisk | Fault::AllDisksHanging if self.is_raftkv() => self.resume_disk(),
            Fault::HangingDisk | Fault::AllDisksHanging => self.end_tracers(),
            Fault::NoQuorum => (1..NODES).for_each(|distance| self.start_at(distance, period.end)),
            Fault::PowerCut => self.start_at(2, period.end),
            _ => self.store.network.heal(),
        }
    }

    /// Kills the nodes at these distances from the patient.
    pub(super) fn kill(&mut self, distances: Range<usize>) {
        for distance in distances {
            let node = self.neighbour(distance);
            self.store.nodes[node].kill9();
        }
    }

    fn start_at(&mut self, distance: usize, time: Instant) {
        sleep_until(time);
        self.store.start_node(self.neighbour(distance));
    }

    fn start_far_behind(&mut self, time: Instant) {
        let values = incompressible(LARGE_VALUES * LARGE_BYTES);
        for number in 0..LARGE_VALUES {
            let value = &values[number * LARGE_BYTES..][..LARGE_BYTES];
            self.call_other("/v3/kv/put", &put_request(&format!("large{number}"), value));
        }
        for other in (1..NODES).map(|distance| self.neighbour(distance)) {
            self.store.network.throttle(other, self.node, SLOW_KIB_PER_SECOND);
        }
        self.start_at(0, time);
    }

    /// Gives each node an equal share of the period, or as long as it needs to become ready.
    fn restart_one_by_one(&mut self, period: &Range<Instant>) {
        let share = (period.end - period.start) / 3;
        for (turn, distance) in (0..).zip(0..NODES) {
            sleep_until(period.start + share * turn);
            let node = self.neighbour(distance);
            self.store.nodes[node].stop();
            self.store.start_node(node);
            self.store.nodes[node].wait_until_ready(deadline());
        }
    }
}
