//! The reservations in one half of the budget: which may grow, and which belong to slow clients.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Transfer;

/// Size up to which a message is small.
const SMALL_BYTES: usize = 64 << 10;

/// Room for all small messages, and for all large ones.
const SMALL_ROOM: usize = 16 << 20;
const LARGE_ROOM: usize = 48 << 20;

/// Shortest interval between two searches for slow clients. Time is counted in these checks, so that a pause of
/// the node makes no client slow.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A connection is slow if it transfers less than these bytes in so many checks.
const PROGRESS_BYTES: u64 = 1 << 20;
const PROGRESS_CHECKS: u32 = 15;

/// Checks after which a message is overdue, whatever else its connection transfers.
const MESSAGE_CHECKS: u32 = 150;

/// The right of a reservation to grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// Others are waiting, so it cannot become large or overdraw.
    Behind,
    First,
    /// The memory is already in use.
    Forced,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<u64, Entry>,
    last_id: u64,
    /// Sums of the small and of the large entries, without the overdraft.
    used: [usize; 2],
    /// The entry that can grow without a limit.
    overdraft: Option<u64>,
    next_check: Option<Instant>,
}

#[derive(Debug, Default)]
struct Entry {
    bytes: usize,
    awaited: Option<Awaited>,
}

/// A client that has to send or read.
#[derive(Debug)]
struct Awaited {
    client: Transfer,
    /// Its transferred bytes at the last progress, and the checks since then.
    transferred: u64,
    idle_checks: u32,
    checks: u32,
}

const ROOM: [usize; 2] = [SMALL_ROOM, LARGE_ROOM];

fn class(bytes: usize) -> usize {
    usize::from(bytes > SMALL_BYTES)
}

impl Ledger {
    pub(super) fn open(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn close(&mut self, id: u64) {
        self.resize(id, 0, Claim::Forced);
        self.entries.remove(&id);
    }

    /// Returns whether the new size is granted.
    pub(super) fn resize(&mut self, id: u64, bytes: usize, claim: Claim) -> bool {
        let entry = self.entries.entry(id).or_default();
        let (old, new) = (class(entry.bytes), class(bytes));
        let (mut others, is_overdraft) = (self.used, self.overdraft == Some(id));
        if !is_overdraft {
            others[old] -= entry.bytes;
        }
        let fits = bytes == 0 || others[new] + bytes <= ROOM[new];
        let overdraws = match claim {
            _ if is_overdraft => !fits,
            _ if bytes <= entry.bytes => false,
            Claim::Forced => false,
            Claim::Behind if fits && old == new => false,
            Claim::First if fits || self.overdraft.is_none() => !fits,
            Claim::Behind | Claim::First => return false,
        };
        self.used = others;
        if overdraws {
            self.overdraft = Some(id);
        } else {
            self.overdraft.take_if(|_| is_overdraft);
            self.used[new] += bytes;
        }
        // A buffer that shrinks has passed on a message.
        if let Some(awaited) = entry.awaited.as_mut().filter(|_| bytes < entry.bytes) {
            awaited.checks = 0;
        }
        entry.bytes = bytes;
        true
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.used[0] > SMALL_ROOM || self.used[1] > LARGE_ROOM
    }

    pub(super) fn depend_on(&mut self, id: u64, client: Option<&Transfer>) {
        let entry = self.entries.entry(id).or_default();
        entry.awaited = client.filter(|_| entry.bytes > 0).map(|client| {
            entry.awaited.take().unwrap_or_else(|| Awaited {
                client: client.clone(),
                transferred: client.bytes(),
                idle_checks: 0,
                checks: 0,
            })
        });
    }

    /// Returns the connections to close. It is called while room is lacking. Small messages count only if their
    /// own room is nearly full, because their end is of no use to large ones.
    pub(super) fn slow_clients(&mut self, now: Instant) -> Vec<Transfer> {
        let mut slow = Vec::new();
        if self.next_check.is_some_and(|next| now < next) {
            return slow;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        let is_small_full = self.used[0] + SMALL_BYTES > SMALL_ROOM;
        for (id, entry) in &mut self.entries {
            let matters = entry.bytes > SMALL_BYTES || is_small_full || self.overdraft == Some(*id);
            let Some(awaited) = entry.awaited.as_mut().filter(|_| matters) else {
                continue;
            };
            if awaited.client.bytes() >= awaited.transferred + PROGRESS_BYTES {
                (awaited.transferred, awaited.idle_checks) = (awaited.client.bytes(), 0);
            }
            awaited.idle_checks += 1;
            awaited.checks += 1;
            if awaited.idle_checks > PROGRESS_CHECKS || awaited.checks > MESSAGE_CHECKS {
                slow.push(awaited.client.clone());
            }
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_messages_stay_within_the_room_and_all_finish() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut ledger = Ledger::default();
        let mut calls: Vec<_> = (0..600)
            .map(|_| (ledger.open(), 0, 1 << rng.u32(13..28)))
            .collect();
        while !calls.is_empty() {
            let mut has_progress = false;
            rng.shuffle(&mut calls);
            let mut claims = std::iter::once(Claim::First);
            calls.retain_mut(|(id, bytes, size)| {
                if ledger.resize(*id, *bytes + *size / 4, claims.next().unwrap_or(Claim::Behind)) {
                    *bytes += *size / 4;
                    has_progress = true;
                }
                if bytes == size {
                    ledger.close(*id);
                }
                bytes < size
            });
            let sizes = calls.iter().map(|(_, bytes, _)| bytes);
            assert!(has_progress);
            assert!(sizes.clone().sum::<usize>() - sizes.max().unwrap_or(&0) <= SMALL_ROOM + LARGE_ROOM);
        }
        assert_eq!(
            (ledger.used, ledger.overdraft, ledger.entries.len()),
            ([0; 2], None, 0)
        );
    }

    #[test]
    fn small_messages_pass_large_ones() {
        let mut ledger = Ledger::default();
        let granted = [1, 2, 3].map(|id| ledger.resize(id, LARGE_ROOM, Claim::First));
        assert_eq!(granted, [true, true, false]);
        assert!(ledger.resize(4, SMALL_BYTES, Claim::Behind));
    }

    #[test]
    fn a_client_is_slow_after_3_seconds_without_progress_or_30_for_one_message() {
        for (bytes, per_check, seconds) in [
            (1 << 20, 60_000, Some(3)),
            (1 << 20, 80_000, Some(30)),
            (SMALL_BYTES, 0, None),
        ] {
            let (mut ledger, client, start) = (Ledger::default(), Transfer::default(), Instant::now());
            ledger.resize(1, bytes, Claim::First);
            ledger.depend_on(1, Some(&client));
            let found = (0..1000).map(|check| CHECK_INTERVAL * check).find(|time| {
                client.add(per_check);
                !ledger.slow_clients(start + *time).is_empty()
            });
            assert_eq!(found, seconds.map(Duration::from_secs));
        }
    }
}
