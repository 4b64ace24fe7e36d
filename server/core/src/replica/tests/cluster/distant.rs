//! A test cluster whose links and syncs take time.

use crate::replica::Input;
use std::time::Duration;

use raftkv_raft::Time;

use super::{Cluster, Delivery};

/// Runs a cluster, and postpones each delivery that a step has caused.
pub(in crate::replica::tests) struct Distant {
    pub(in crate::replica::tests) cluster: Cluster,
    /// Time of a message between two machines.
    one_way: Box<dyn Fn(usize, usize) -> Duration>,
    sync: Duration,
    /// End of the last sync of each machine. Writes that wait for the same sync share it.
    synced: [Time; 3],
    /// Number of messages between the machines, and of their syncs.
    pub(in crate::replica::tests) counts: (u32, u32),
}

impl Distant {
    pub(in crate::replica::tests) fn new(
        cluster: Cluster,
        sync: Duration,
        one_way: impl Fn(usize, usize) -> Duration + 'static,
    ) -> Distant {
        Distant {
            cluster,
            one_way: Box::new(one_way),
            sync,
            synced: [Time(0); 3],
            counts: (0, 0),
        }
    }

    /// Lets one machine act.
    pub(in crate::replica::tests) fn act<T>(
        &mut self,
        machine: usize,
        action: impl FnOnce(&mut Cluster) -> T,
    ) -> T {
        let before = self.cluster.sequence;
        let result = action(&mut self.cluster);
        let in_flight = &mut self.cluster.in_flight;
        let caused: Vec<_> = in_flight
            .extract_if(.., |(_, number), _| *number > before)
            .collect();
        for ((mut at, number), (to, delivery)) in caused {
            if to != machine {
                self.counts.0 += 1;
                at = self.cluster.now.after((self.one_way)(machine, to));
            } else if matches!(delivery, Delivery::Input(Input::Persisted(_))) {
                at = self.end_of_sync(machine);
            }
            self.cluster.in_flight.insert((at, number), (to, delivery));
        }
        result
    }

    fn end_of_sync(&mut self, machine: usize) -> Time {
        let (now, last) = (self.cluster.now, &mut self.synced[machine]);
        let has_begun = last.since(now) < self.sync;
        if has_begun {
            *last = now.max(*last).after(self.sync);
            self.counts.1 += 1;
        }
        *last
    }

    /// Handles the next delivery or deadline before `end`.
    pub(in crate::replica::tests) fn step(&mut self, end: Time) {
        let deadline = |machine| (self.cluster.node(machine).next_deadline(), machine);
        let (due, mut machine) = (0..3).map(deadline).min().expect("three machines");
        if let Some(((at, _), (to, _))) = self.cluster.in_flight.first_key_value()
            && *at <= due
        {
            machine = *to;
        }
        self.act(machine, |cluster| cluster.step(end));
    }
}
