//! Decides whether raftkv has lost a cell.

use std::collections::BTreeSet;
use std::time::Duration;

use super::bounds::LONGEST_DELAY;
use super::{Aftermath, Column, Fault, Figures, Row};

/// A difference of so many calls decides nothing.
const SPARE_CALLS: usize = 1;

/// A difference of this time decides nothing. Times count in whole tenths of a second.
const SPARE_TENTHS: u128 = 10;

/// A way in which one store can be worse than the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// More calls have failed.
    FailedCalls,
    /// More streams have ended.
    EndedStreams,
    /// Only this store has lost the lease.
    LostLease,
    /// Writes or reads were impossible for longer.
    Outage,
    /// Events came later.
    Delay,
    /// The client has sent more retries.
    Retries,
    /// The client has exceeded its fixed bounds.
    Bounds,
}

/// The ways in which `one` is worse than `other`.
#[must_use]
pub fn losses(one: &Figures, other: &Figures) -> BTreeSet<Loss> {
    let is_longer =
        |one: Duration, other: Duration| one.saturating_sub(other).as_millis() / 100 > SPARE_TENTHS;
    let delays = one.delay.zip(other.delay);
    // A retry that saves a call is no loss, because the application would have to repeat a call that fails.
    let saved_calls = other.failures.len().saturating_sub(one.failures.len());
    let checks = [
        (
            Loss::FailedCalls,
            one.failures.len() > other.failures.len() + SPARE_CALLS,
        ),
        (Loss::EndedStreams, one.ended.len() > other.ended.len()),
        (
            Loss::LostLease,
            one.lost_lease.is_some() && other.lost_lease.is_none(),
        ),
        (Loss::Outage, is_longer(one.outage, other.outage)),
        (
            Loss::Delay,
            delays.is_some_and(|(one, other)| is_longer(one, other)),
        ),
        (
            Loss::Retries,
            one.retries > other.retries + saved_calls + SPARE_CALLS,
        ),
    ];
    checks
        .into_iter()
        .filter_map(|(loss, is_lost)| is_lost.then_some(loss))
        .collect()
}

/// One run of one client through one row.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The client and its route.
    pub column: Column,
    /// The figures of raftkv and of etcd, if the cell compares them.
    pub compared: Option<(Figures, Figures)>,
    /// What the client has noticed of raftkv after the node knew its state, if the cell has fixed bounds.
    pub bounded: Option<Aftermath>,
}

impl Cell {
    /// The ways in which raftkv has lost this run.
    #[must_use]
    pub fn losses(&self, row: Row) -> BTreeSet<Loss> {
        let mut lost = self
            .compared
            .as_ref()
            .map(|(ours, theirs)| losses(ours, theirs))
            .unwrap_or_default();
        // etcd fails every call at every member, so its clients have no reason to move. A client of raftkv must leave the
        // node with the wrong data, and not every client can resume its streams.
        if row.fault == Fault::Diverged {
            lost.remove(&Loss::EndedStreams);
            // Without writes etcd has no events, so there is no delay to compare with, and the fixed bound applies.
            let delay = self.compared.as_ref().and_then(|(ours, _)| ours.delay);
            if delay.is_some_and(|delay| delay <= LONGEST_DELAY) {
                lost.remove(&Loss::Delay);
            }
        }
        // A client notices a frozen node only by its own time-out, which can be too late for its lock.
        let keeps_bounds = |seen: &Aftermath| {
            seen.has_served_on() && (seen.lost_lock.is_none() || row.fault == Fault::Frozen)
        };
        if !self.bounded.iter().all(keeps_bounds) {
            lost.insert(Loss::Bounds);
        }
        lost
    }
}

/// The losses that all runs of a cell have in common.
#[must_use]
pub fn persistent_losses(runs: &[Cell], row: Row) -> BTreeSet<Loss> {
    let all = runs.iter().map(|run| run.losses(row));
    all.reduce(|common, next| &common & &next).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sick_node::{Client, Route};

    fn usual() -> Figures {
        Figures {
            failures: vec![String::new(); 2],
            outage: Duration::from_secs(5),
            delay: Some(Duration::from_secs(5)),
            retries: 2,
            ..Figures::default()
        }
    }

    fn changed(change: impl FnOnce(&mut Figures)) -> Figures {
        let mut figures = usual();
        change(&mut figures);
        figures
    }

    fn cell(ours: Figures) -> Cell {
        let (client, route) = (Client::Go, Route::AllNodes);
        Cell {
            column: Column { client, route },
            compared: Some((ours, usual())),
            bounded: None,
        }
    }

    #[test]
    fn one_call_and_one_second_decide_nothing() {
        let close = Figures {
            failures: vec![String::new(); 3],
            outage: Duration::from_secs(6),
            delay: Some(Duration::from_secs(6)),
            retries: 3,
            ..usual()
        };
        assert_eq!(losses(&close, &usual()), BTreeSet::new());
    }

    #[test]
    fn each_measure_can_lose_a_cell_alone() {
        let longer = Duration::from_millis(6100);
        for (loss, worse) in [
            (
                Loss::FailedCalls,
                changed(|it| it.failures = vec![String::new(); 4]),
            ),
            (
                Loss::EndedStreams,
                changed(|it| it.ended = [Default::default()].into()),
            ),
            (Loss::LostLease, changed(|it| it.lost_lease = Some(String::new()))),
            (Loss::Outage, changed(|it| it.outage = longer)),
            (Loss::Delay, changed(|it| it.delay = Some(longer))),
            (Loss::Retries, changed(|it| it.retries = 4)),
        ] {
            assert_eq!(losses(&worse, &usual()), [loss].into());
            assert_eq!(losses(&usual(), &worse), BTreeSet::new());
            assert_eq!(losses(&worse, &worse), BTreeSet::new());
        }
    }

    #[test]
    fn each_call_that_does_not_fail_excuses_one_retry() {
        let saving = |retries| Figures {
            failures: Vec::new(),
            retries,
            ..usual()
        };
        assert_eq!(losses(&saving(5), &usual()), BTreeSet::new());
        assert_eq!(losses(&saving(6), &usual()), [Loss::Retries].into());
    }

    #[test]
    fn events_have_a_fixed_bound_where_etcd_has_none() {
        let losses_with = |fault, milliseconds| {
            let late = |milliseconds| changed(|it| it.delay = Some(Duration::from_millis(milliseconds)));
            let mut cell = cell(usual());
            cell.compared = Some((late(milliseconds), late(0)));
            let mut row = Row::all()[0];
            row.fault = fault;
            cell.losses(row)
        };
        assert_eq!(losses_with(Fault::Diverged, 1200), BTreeSet::new());
        assert_eq!(losses_with(Fault::Diverged, 2100), [Loss::Delay].into());
        assert_eq!(losses_with(Fault::Frozen, 1200), [Loss::Delay].into());
    }

    #[test]
    fn only_a_loss_in_every_run_persists() {
        let row = Row::all()[0];
        let slow = cell(changed(|it| it.outage *= 2));
        let noisy = cell(changed(|it| it.retries *= 2));
        let mut runs = [slow.clone(), slow.clone(), slow];
        assert_eq!(persistent_losses(&runs, row), [Loss::Outage].into());
        runs[1] = noisy;
        assert_eq!(persistent_losses(&runs, row), BTreeSet::new());
    }

    #[test]
    fn a_client_that_is_as_good_as_with_etcd_must_still_keep_its_bounds() {
        let mut cell = cell(usual());
        cell.bounded = Some(Aftermath::default());
        assert_eq!(cell.losses(Row::all()[0]), [Loss::Bounds].into());
    }
}
