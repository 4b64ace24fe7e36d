//! Groups of watches with the same request, which receive the same parts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::{EventFilter, KeySpan, Previous, WatchRequest};

use super::WatchId;
use super::index::SpanIndex;

/// Properties of a request that determine the content of parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wish {
    pub(super) span: KeySpan,
    pub(super) filter: EventFilter,
    pub(super) previous: Previous,
}

impl Wish {
    /// Extracts the properties from a request. Copies the keys, which are slices of a read buffer.
    pub(super) fn of(request: &WatchRequest) -> Wish {
        let own = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        Wish {
            span: KeySpan {
                from: own(&request.span.from),
                to: request.span.to.as_ref().map(own),
            },
            filter: request.filter,
            previous: request.previous,
        }
    }

    /// Sort key; any order will do that is the same in every run.
    fn place(&self) -> (Bytes, Option<Bytes>, u8) {
        let filter = match self.filter {
            EventFilter::All => 0,
            EventFilter::Puts => 1,
            EventFilter::Deletes => 2,
        };
        let previous = u8::from(self.previous == Previous::Wanted);
        (
            self.span.from.clone(),
            self.span.to.clone(),
            filter << 1 | previous,
        )
    }
}

/// Id of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupNumber(u32);

/// Division of watches by the source of their events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// Watches that receive events as they are applied.
    Live,
    /// Lagging watches that read history.
    CatchingUp,
}

#[derive(Clone, Debug)]
struct Group {
    wish: Wish,
    watches: usize,
    live: BTreeSet<WatchId>,
    catching_up: BTreeSet<WatchId>,
}

impl Group {
    fn members(&mut self, side: Side) -> &mut BTreeSet<WatchId> {
        match side {
            Side::Live => &mut self.live,
            Side::CatchingUp => &mut self.catching_up,
        }
    }
}

/// All groups. A group is in the index of a side while it has members there.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups {
    groups: Vec<Option<Group>>,
    free: Vec<u32>,
    by_wish: BTreeMap<(Bytes, Option<Bytes>, u8), GroupNumber>,
    live: SpanIndex,
    catching_up: SpanIndex,
    /// Number of groups that receive previous records.
    with_previous: usize,
}

impl Groups {
    /// Adds a watch with this request and returns its group.
    pub(super) fn join(&mut self, wish: Wish) -> GroupNumber {
        let place = wish.place();
        if let Some(number) = self.by_wish.get(&place).copied() {
            self.group(number).watches += 1;
            return number;
        }
        self.with_previous += usize::from(wish.previous == Previous::Wanted);
        let group = Some(Group {
            wish,
            watches: 1,
            live: BTreeSet::new(),
            catching_up: BTreeSet::new(),
        });
        let number = match self.free.pop() {
            Some(free) => {
                self.groups[free as usize] = group;
                GroupNumber(free)
            }
            None => {
                self.groups.push(group);
                GroupNumber(u32::try_from(self.groups.len() - 1).expect("far fewer than 2^32 watches"))
            }
        };
        self.by_wish.insert(place, number);
        number
    }

    /// Removes a watch from its group, after it was removed from both sides.
    pub(super) fn leave(&mut self, number: GroupNumber) {
        let group = self.group(number);
        group.watches -= 1;
        if group.watches == 0 {
            assert!(
                group.live.is_empty() && group.catching_up.is_empty(),
                "a watch leaves both sides before its group"
            );
            let (place, previous) = (group.wish.place(), group.wish.previous);
            self.with_previous -= usize::from(previous == Previous::Wanted);
            self.by_wish.remove(&place);
            self.groups[number.0 as usize] = None;
            self.free.push(number.0);
        }
    }

    /// Does any group receive previous records?
    pub(super) fn have_previous(&self) -> bool {
        self.with_previous > 0
    }

    fn group(&mut self, number: GroupNumber) -> &mut Group {
        let group = self.groups[number.0 as usize].as_mut();
        group.expect("a group lives as long as it has a watch")
    }

    pub(super) fn wish(&self, number: GroupNumber) -> &Wish {
        let group = self.groups[number.0 as usize].as_ref();
        &group.expect("a group lives as long as it has a watch").wish
    }

    fn index(&mut self, side: Side) -> &mut SpanIndex {
        match side {
            Side::Live => &mut self.live,
            Side::CatchingUp => &mut self.catching_up,
        }
    }

    /// Adds a watch to the members that receive events of this side.
    pub(super) fn add(&mut self, number: GroupNumber, side: Side, watch: WatchId) {
        let group = self.group(number);
        let members = group.members(side);
        assert!(members.insert(watch), "{watch:?} is on side {side:?} already");
        if members.len() == 1 {
            let span = group.wish.span.clone();
            self.index(side).insert(span, number.0);
        }
    }

    /// Removes a watch from the members of this side.
    pub(super) fn take_off(&mut self, number: GroupNumber, side: Side, watch: WatchId) {
        let group = self.group(number);
        let members = group.members(side);
        assert!(members.remove(&watch), "{watch:?} is not on side {side:?}");
        if members.is_empty() {
            *members = BTreeSet::new();
            let span = group.wish.span.clone();
            self.index(side).remove(&span, number.0);
        }
    }

    /// Members of a side in ascending order.
    pub(super) fn members(&self, number: GroupNumber, side: Side) -> impl Iterator<Item = WatchId> {
        let group = self.groups[number.0 as usize].iter();
        let members = group.flat_map(move |group| match side {
            Side::Live => &group.live,
            Side::CatchingUp => &group.catching_up,
        });
        members.copied()
    }

    /// Calls `found` with each group that has members on this side and whose range contains `key`.
    pub(super) fn concerned(&self, side: Side, key: &[u8], found: &mut impl FnMut(GroupNumber)) {
        let index = match side {
            Side::Live => &self.live,
            Side::CatchingUp => &self.catching_up,
        };
        index.holding(key, &mut |number| found(GroupNumber(number)));
    }
}
