//! Groups events into parts and sends them to the watches that can receive them.

use std::collections::BTreeMap;
use std::ops::Range;

use raftkv_protocol::{ErrorCode, Failure, Previous, Revision, WatchEvent, WhenSlow};
use raftkv_raft::Time;
use raftkv_raft::simulation::{buggify, mark, planted};

use super::groups::{GroupNumber, Side};
use super::hub::{Effect, Hub, Output};
use super::parts::{Bounds, Conflation, Looked, Made};
use super::phases::Phase;
use super::reader::Records;
use super::{WatchId, compacted};
use crate::StoreError;
use crate::history::{Event, EventBlock, HistoryError};

/// Properties of events that are delivered together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub(super) now: Time,
    pub(super) side: Side,
    /// The events are complete up to this revision.
    pub(super) through: Revision,
}

/// The events of a portion that each group matches, by their index.
#[derive(Debug, Default)]
struct Matches {
    /// The indices of the portion.
    events: Range<u32>,
    /// `None`: the list would take too much memory beside the others, so it is made when it is needed.
    of_groups: BTreeMap<GroupNumber, Option<Vec<u32>>>,
}

/// The limit of messages is this many times as high for a watch without credit. Its protocol has no limit of its own.
const UNMETERED_FACTOR: u64 = 4;

/// Number of events from which a block is filtered before it is decoded for the hub.
const LARGE_BLOCK_EVENTS: u64 = 10_000;

impl Hub {
    /// The events of a block for [`Hub::applied`]. Those that no live watch matches can be left out, so that a
    /// large delete of other keys takes no memory here.
    #[must_use]
    pub fn events_in(&mut self, block: &EventBlock) -> Vec<Event> {
        if block.count() < LARGE_BLOCK_EVENTS && !buggify("a block of events is filtered") {
            return block.events();
        }
        // The jump can make further watches live.
        self.jump(Revision(block.revisions().0.0 - 1));
        block.events_of(Vec::new(), |key| {
            let mut is_watched = false;
            self.groups.concerned(Side::Live, key, &mut |_| is_watched = true);
            is_watched
        })
    }

    /// Delivers an applied batch: `events` are all watched events of the revisions `first..=last`, in order.
    ///
    /// # Errors
    /// When reading a required record from disk fails.
    ///
    /// # Panics
    /// When some of the revisions were delivered before.
    pub fn applied(
        &mut self,
        now: Time,
        (first, last): (Revision, Revision),
        events: &[Event],
        records: &impl Records,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        assert!(
            first > self.head && first <= last,
            "revisions {first} to {last} come after {}",
            self.head
        );
        // Revisions in between were not passed to the hub: live watches read them from history.
        self.jump(Revision(first.0 - 1));
        let round = Round {
            now,
            side: Side::Live,
            through: last,
        };
        self.deliver(round, events, records, out)?;
        self.head = last;
        self.wake_future();
        Ok(())
    }

    /// Skips applied revisions up to `head` that were not passed to the hub; they are in history.
    pub fn jump(&mut self, head: Revision) {
        if head <= self.head {
            return;
        }
        let next = Revision(self.head.0 + 1);
        self.head = head;
        let all: Vec<u64> = self.watches.names().collect();
        for id in all.into_iter().map(WatchId) {
            let is_live = |watch: &super::phases::Watch| matches!(watch.phase, Phase::Live);
            if self.watches.get(id.0).is_some_and(is_live) {
                mark("watch: jumped over what was not sent");
                self.read_from(id, next);
            }
        }
        self.wake_future();
    }

    fn wake_future(&mut self) {
        while let Some((next, id)) = self.future.first().copied()
            && next.0 <= self.head.0 + 1
        {
            self.move_to(id, next);
        }
    }

    /// Delivers events to the watches of one side, in portions that limit memory.
    pub(super) fn deliver(
        &mut self,
        round: Round,
        events: &[Event],
        records: &impl Records,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        let looked = Looked::new(events, records, self.settings.max_message_bytes);
        let (mut matches, mut count) = (Matches::default(), 0);
        for (place, event) in events.iter().enumerate() {
            let last = place.checked_sub(1).map(|before| events[before].revision);
            if count > self.settings.max_matches
                && let Some(last) = last.filter(|last| *last < event.revision)
            {
                let piece = Round {
                    through: last,
                    ..round
                };
                self.hand_out(piece, &looked, std::mem::take(&mut matches), out)?;
                count = 0;
            }
            let place = u32::try_from(place).expect("a batch has far fewer than 2^32 events");
            let first = if matches.events.is_empty() {
                place
            } else {
                matches.events.start
            };
            matches.events = first..place + 1;
            self.groups.concerned(round.side, &event.key, &mut |group| {
                match matches.of_groups.entry(group).or_insert(Some(Vec::new())) {
                    Some(places) if count / 2 <= self.settings.max_matches => places.push(place),
                    places => *places = None,
                }
                count += 1;
            });
        }
        self.hand_out(round, &looked, matches, out)
    }

    fn hand_out<R: Records>(
        &mut self,
        round: Round,
        looked: &Looked<'_, R>,
        matches: Matches,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        for (group, places) in matches.of_groups {
            let wish = self.groups.wish(group);
            let is_watched = |place: &u32| wish.span.contains(&looked.events[*place as usize].key);
            let places = places.unwrap_or_else(|| matches.events.clone().filter(is_watched).collect());
            let (filter, previous) = (wish.filter, wish.previous);
            for ((skipped, conflation), members) in self.alike(group, round, looked.events, &places) {
                let places = &places[skipped..];
                let Some(first) = places
                    .first()
                    .map(|place| looked.events[*place as usize].revision)
                else {
                    continue;
                };
                if (round.side, previous) == (Side::Live, Previous::Wanted)
                    && looked.lacks_previous(filter, places, self.settings.max_reads)
                {
                    // As lagging watches they get their records in steps.
                    members.into_iter().for_each(|id| self.read_from(id, first));
                    continue;
                }
                let bounds = Bounds {
                    through: round.through,
                    part_bytes: self.part_bytes(),
                    max_bytes: members
                        .iter()
                        .map(|id| self.message_limit(*id))
                        .max()
                        .unwrap_or(0),
                };
                let parts = looked.parts((filter, previous), places, conflation, bounds);
                self.offer(round, (members, first), parts, out)?;
            }
        }
        if round.side == Side::CatchingUp {
            self.advance_ready(round.through);
        }
        Ok(())
    }

    /// Divides the members of a group into those that receive the same parts: by the number of events that
    /// they have already, and by conflation.
    fn alike(
        &self,
        group: GroupNumber,
        round: Round,
        events: &[Event],
        places: &[u32],
    ) -> BTreeMap<(usize, Conflation), Vec<WatchId>> {
        let members = self.groups.members(group, round.side);
        let mut alike: BTreeMap<_, Vec<WatchId>> = BTreeMap::new();
        if round.side == Side::Live {
            alike.insert((0, Conflation::Off), members.collect());
            return alike;
        }
        for id in members {
            let Some(watch) = self.watches.get(id.0) else {
                continue;
            };
            let Phase::CatchingUp { next, .. } = watch.phase else {
                continue;
            };
            // The watch joined while the window was read, and needs earlier events first; or it begins after
            // the window.
            if next > round.through || self.reading.is_some_and(|window| next < window.from) {
                continue;
            }
            let is_far = self.head.0 - next.0 >= self.settings.conflate_after;
            let conflation = match watch.when_slow {
                WhenSlow::LatestPerKey if is_far => Conflation::On,
                WhenSlow::LatestPerKey | WhenSlow::EveryEvent | WhenSlow::Drop => Conflation::Off,
            };
            let skipped = places.partition_point(|place| events[*place as usize].revision < next);
            planted!("watch_event_delivered_twice" => let skipped = 0);
            alike.entry((skipped, conflation)).or_default().push(id);
        }
        alike
    }

    /// Sends the parts in order to each watch until it can not receive more. They begin with revision `first`.
    fn offer(
        &mut self,
        round: Round,
        (mut members, first): (Vec<WatchId>, Revision),
        parts: impl Iterator<Item = Result<Made, HistoryError>>,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        // Last revision of the parts sent so far.
        let mut sent: Option<Revision> = None;
        for made in parts {
            let made = match made {
                Ok(made) => made,
                Err(HistoryError::Compacted { oldest_kept }) => {
                    mark("watch: history was given up while an event waited");
                    let next = sent.map_or(first, |sent| Revision(sent.0 + 1));
                    for id in members {
                        self.end(id, Some(compacted(next, oldest_kept)), out);
                    }
                    break;
                }
                Err(HistoryError::Future { .. }) => unreachable!("events are never in the future"),
                Err(HistoryError::Store(error)) => return Err(error),
            };
            self.parts_made += 1;
            let is_large = made.size_bytes > self.settings.max_message_bytes;
            let mut able = Vec::with_capacity(members.len());
            for id in members {
                if is_large && made.size_bytes > self.message_limit(id) {
                    self.end(id, Some(too_large(&made, self.message_limit(id))), out);
                } else if self.charge(round.now, id, &made) {
                    able.push(id);
                } else {
                    self.starve(round.side, id, sent, made.first, out);
                }
            }
            if able.is_empty() {
                break;
            }
            sent = Some(made.part.through);
            out.push(Effect::Send {
                to: able.clone(),
                part: made.part,
                charged: made.size_bytes,
            });
            members = able;
        }
        Ok(())
    }

    /// Size of the largest message for a watch, in bytes (R133). The higher limit needs room in the budget.
    fn message_limit(&self, id: WatchId) -> u64 {
        planted!("watch_part_without_a_limit" => return u64::MAX);
        let limit = self.settings.max_message_bytes;
        let is_metered = self.watches.get(id.0).is_none_or(|watch| watch.is_metered);
        match is_metered || !self.held.has_free_space_for(self.parts_made, &self.settings) {
            true => limit,
            false => limit.saturating_mul(UNMETERED_FACTOR),
        }
    }

    /// Deducts a part from the credit of the watch and from the free space of its connection's queue. Returns
    /// whether there was enough of both.
    pub(super) fn charge(&mut self, now: Time, id: WatchId, made: &Made) -> bool {
        let with_credit = self.watches.get(id.0).filter(|watch| watch.credit > 0);
        let Some(connection) = with_credit.map(|watch| watch.connection) else {
            return false;
        };
        if !self.enqueue(connection, made.size_bytes) {
            return false;
        }
        let watch = self.watches.get_mut(id.0).expect("it was found above");
        if watch.is_metered {
            watch.credit -= i64::try_from(made.credit_bytes).unwrap_or(i64::MAX);
        }
        watch.last_sent = now;
        if let Some(event) = made.part.events.last() {
            watch.last_event = watch.last_event.max(event.revision());
        }
        true
    }

    /// Handles a watch that could not receive the part that begins with revision `first`. The previous parts
    /// were complete up to `sent`.
    fn starve(&mut self, side: Side, id: WatchId, sent: Option<Revision>, first: Revision, out: &mut Output) {
        // The position is the end of the previous part, not this part's first event: an event omitted by
        // conflation in favour of a later one in this part must be read again.
        let next = sent.map(|sent| Revision(sent.0 + 1));
        match (side, next) {
            (Side::Live, next) => self.begin_to_lag(id, next.unwrap_or(first), out),
            (Side::CatchingUp, Some(next)) => {
                mark("watch: ran out of credit while it caught up");
                self.move_to(id, next);
            }
            (Side::CatchingUp, None) => self.pass_over(id),
        }
    }
}

fn too_large(made: &Made, limit: u64) -> Failure {
    let message = format!(
        "revision {} changed more of the watched keys than one message may hold (the limit is {limit} bytes): \
         watch fewer keys, do not request previous values, or continue after that revision",
        made.part.events.last().map_or(made.first, WatchEvent::revision)
    );
    Failure::new(ErrorCode::TooLarge, message)
}
