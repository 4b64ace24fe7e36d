//! The exhaustive search: all schedules of a small [`Scenario`], breadth first.
//!
//! The network is the set of all packets so far, and any of them can arrive at any time. That covers loss, delay,
//! reordering and duplication. A [`Raft`](raftkv_raft::Raft) can not be cloned, so the state of a node is the list
//! of its inputs, and each of its transitions is computed once.
//!
//! Time is left out. Timers fire only as actions of the scenario, every promise to a leader has ended when a vote is
//! requested, and states that differ only in times are equal. So only the random search covers leader leases.
//!
//! Two reductions keep all violations. A packet that does not change its receiver is answered at once, because more
//! packets only allow more schedules. An ignored answer from before the durable term of its receiver is forgotten.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use raftkv_raft::{ChangeChecks, Config, Message, ReadId, Term, Time};

use super::history::History;
use super::member::{Input, Member, Output, Packet, founders, node_id};
use super::scenarios::{Action, Scenario};

const MAX_NODES: usize = 6;

/// Number of steps after which a slow node must finish its writes. Each repeated request would add an answer that
/// waits for them.
const MAX_BACKLOG: u8 = 2;

/// Arrival of the answers to heartbeats. A round takes this long, so leaders send early read indexes.
const LATE: Time = Time(100_000_000);

/// A time after every election time-out.
const MUCH_LATER: Time = Time(1 << 40);

/// Result of a search without a violation.
#[derive(Debug)]
pub(super) struct Explored {
    pub(super) states: usize,
    /// Whether these are all states of the scenario.
    pub(super) is_complete: bool,
}

/// Gives each distinct value a number, in the order of their appearance.
struct Numbered<T> {
    values: Vec<T>,
    numbers: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl<T: Eq + Hash> Numbered<T> {
    fn new() -> Self {
        Numbered {
            values: Vec::new(),
            numbers: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
        }
    }

    /// Returns the number of a value, and whether it is new.
    fn add(&mut self, value: T) -> (u32, bool) {
        let (values, hash) = (&mut self.values, self.hasher.hash_one(&value));
        if let Some(known) = self.numbers.find(hash, |known| values[*known as usize] == value) {
            return (*known, false);
        }
        let number = u32::try_from(values.len()).expect("memory ends earlier");
        values.push(value);
        let rehash = |known: &u32| self.hasher.hash_one(&values[*known as usize]);
        self.numbers.insert_unique(hash, number, rehash);
        (number, true)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    Receive(u16),
    Sync,
    Action(Action),
}

/// The state of one node.
struct Local {
    slot: usize,
    /// The state and event that have led here first.
    origin: Option<(u32, Event)>,
    /// Number of rounds of heartbeats that the node has started.
    rounds: u8,
    /// Number of steps since the node last had no unfinished write.
    backlog: u8,
    durable_term: Term,
    steps: HashMap<Event, Rc<Step>>,
}

/// The result of one event at one node.
struct Step {
    to: u32,
    sent: Vec<u16>,
    out: Output,
}

/// The state of the whole group.
#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    locals: [u32; MAX_NODES],
    /// Numbers of the packets that can arrive, ascending.
    network: Vec<u16>,
    history: u32,
    /// One bit for each action of the scenario that has happened.
    used: u8,
}

impl State {
    /// Returns whether the packet is new.
    fn send(&mut self, packet: u16) -> bool {
        let place = self.network.binary_search(&packet).err();
        place
            .inspect(|place| self.network.insert(*place, packet))
            .is_some()
    }
}

struct Search<'a> {
    scenario: &'a Scenario,
    locals: Vec<Local>,
    identities: Numbered<(String, u8)>,
    packets: Vec<Rc<Packet>>,
    histories: Numbered<History>,
    /// The history after a history and an event at a node.
    observed: HashMap<(u32, u32, Event), u32>,
    states: Numbered<State>,
    /// For each state after the first: the state before it, and the node and event in between.
    origins: Vec<(u32, u32, Event)>,
}

/// Searches a scenario until it is complete or `must_stop`, which gets the number of states.
///
/// # Panics
/// At the first violation, after printing a shortest schedule. It leaves out packets that changed nothing.
pub(super) fn search(scenario: &Scenario, must_stop: impl Fn(usize) -> bool) -> Explored {
    let mut search = Search {
        scenario,
        locals: Vec::new(),
        identities: Numbered::new(),
        packets: Vec::new(),
        histories: Numbered::new(),
        observed: HashMap::new(),
        states: Numbered::new(),
        origins: Vec::new(),
    };
    let first = search.run_prefix();
    let rounds = first.locals.map(|local| search.locals[local as usize].rounds);
    search.states.add(first);
    let mut next = 0;
    while next < search.states.values.len() && !must_stop(search.states.values.len()) {
        search.expand(next, rounds);
        next += 1;
    }
    Explored {
        states: search.states.values.len(),
        is_complete: next == search.states.values.len(),
    }
}

/// The state of a node without times, measurements and the random generator. The numbers of writes matter only while
/// one is unfinished.
fn identity(member: &Member) -> String {
    let mut text = member.state();
    let mut omitted = vec![
        ("CatchUp {", "}"),
        ("Patience {", "is_starting"),
        ("Time(", ")"),
        ("Rng(", ")"),
    ];
    if member.unfinished_writes() == 0 {
        omitted.push(("WriteNumber(", ")"));
    }
    for (from, to) in omitted {
        let mut parts = text.split(from);
        let first = parts.next().unwrap_or_default();
        let later = parts.map(|part| part.split_once(to).expect("the end of the field").1);
        text = std::iter::once(first).chain(later).collect();
    }
    text
}

impl Search<'_> {
    fn fresh(&self, slot: usize) -> Member {
        let never = Duration::from_secs(1000);
        let config = Config {
            heartbeat_interval: Duration::from_millis(1),
            election_timeout: never,
            commit_notice_delay: never,
            // Each copy of a request takes a place, so the default would make the search endless.
            max_pending_reads: 2,
            ..Config::default()
        };
        let founders = founders(self.scenario.voters, self.scenario.learners);
        let mut member = Member::new(slot, &founders, &config, slot as u64, Time(0));
        member.is_older = self.scenario.has_older_followers;
        member.is_slow = self.scenario.slow.contains(&slot);
        member
    }

    fn input(&self, member: &Member, event: Event) -> (Time, Input) {
        let action = match event {
            Event::Action(action) => action,
            Event::Sync => return (Time(0), Input::Sync),
            Event::Receive(number) => {
                let packet = self.packets[usize::from(number)].clone();
                let now = match packet.message() {
                    Some(Message::PreVoteRequest { .. } | Message::VoteRequest { .. }) => MUCH_LATER,
                    Some(Message::HeartbeatReply { .. }) => LATE,
                    _ => Time(0),
                };
                return (
                    if member.leads() { now.min(LATE) } else { now },
                    Input::Receive(packet),
                );
            }
        };
        let deadline = Some(member.raft().next_deadline()).filter(|deadline| *deadline != Time::NEVER);
        match action {
            Action::TimeOut => (deadline.unwrap_or_default().max(MUCH_LATER), Input::Tick),
            Action::Heartbeat => (
                deadline.filter(|_| member.leads()).unwrap_or_default(),
                Input::Tick,
            ),
            Action::Read(number) => (Time(0), Input::Read(ReadId(number.into()))),
            Action::Write => (Time(0), Input::Write),
            Action::Compact => (Time(0), Input::Compact(0)),
            Action::Transfer(target) => (Time(0), Input::Transfer(node_id(target.into()))),
            Action::Restart { is_torn } => {
                let (seed, kept, torn) = (99, 0, is_torn.then_some(0));
                (Time(0), Input::Restart { seed, kept, torn })
            }
            Action::Voters(bits) => {
                let voters = (0..MAX_NODES).filter(|slot| bits >> slot & 1 == 1).map(node_id);
                let wanted = member.raft().configuration().towards(voters.collect(), [].into());
                (Time(0), Input::Change(wanted, ChangeChecks::SafetyAlone))
            }
        }
    }

    fn rebuild(&self, local: u32) -> Member {
        let Local { slot, origin, .. } = self.locals[local as usize];
        let Some((before, event)) = origin else {
            return self.fresh(slot);
        };
        let mut member = self.rebuild(before);
        let (now, input) = self.input(&member, event);
        member.step(now, input);
        member
    }

    fn add_local(&mut self, slot: usize, member: &Member, rounds: u8, origin: Option<(u32, Event)>) -> u32 {
        let (number, is_new) = self.identities.add((identity(member), rounds));
        if is_new {
            let before = origin.map(|(before, _)| &self.locals[before as usize]);
            let is_writing = member.unfinished_writes() > 0;
            let backlog = before
                .filter(|_| is_writing)
                .map_or(0, |before| before.backlog + 1);
            self.locals.push(Local {
                slot,
                origin,
                rounds,
                durable_term: member.disk().hard_state.term,
                backlog,
                steps: HashMap::new(),
            });
        }
        number
    }

    fn add_packet(&mut self, packet: &Rc<Packet>) -> u16 {
        let known = self.packets.iter().position(|known| known == packet);
        let number = known.unwrap_or_else(|| {
            self.packets.push(packet.clone());
            self.packets.len() - 1
        });
        u16::try_from(number).expect("a small scenario")
    }

    fn step(&mut self, local: u32, event: Event) -> Rc<Step> {
        let Local {
            slot,
            rounds,
            ref steps,
            ..
        } = self.locals[local as usize];
        if let Some(known) = steps.get(&event) {
            return known.clone();
        }
        let mut member = self.rebuild(local);
        let (now, input) = self.input(&member, event);
        let out = member.step(now, input);
        let is_heartbeat = |packet: &Rc<Packet>| matches!(packet.message(), Some(Message::Heartbeat { .. }));
        let rounds = rounds + u8::from(out.sent.iter().any(is_heartbeat));
        let step = Rc::new(Step {
            to: self.add_local(slot, &member, rounds, Some((local, event))),
            sent: out.sent.iter().map(|packet| self.add_packet(packet)).collect(),
            out,
        });
        self.locals[local as usize].steps.insert(event, step.clone());
        step
    }

    /// Lets an event happen at a node, and checks its output. The packets that it sends are left to the caller.
    fn take(&mut self, state: &mut State, slot: usize, event: Event) -> Rc<Step> {
        let key = (state.history, state.locals[slot], event);
        let step = self.step(state.locals[slot], event);
        state.locals[slot] = step.to;
        state.history = *self.observed.entry(key).or_insert_with(|| {
            let mut history = self.histories.values[state.history as usize].clone();
            history.observe(node_id(slot), &step.out);
            self.histories.add(history).0
        });
        step
    }

    fn receiver(&self, packet: u16) -> usize {
        self.packets[usize::from(packet)].link().1
    }

    /// Adds the packets that the node in `slot` has sent, and applies the two reductions.
    fn reduce(&mut self, state: &mut State, slot: usize, sent: &[u16]) {
        let mut open = state.network.clone();
        open.retain(|packet| self.receiver(*packet) == slot);
        open.extend(sent.iter().filter(|packet| state.send(**packet)));
        while let Some(packet) = open.pop() {
            let local = state.locals[self.receiver(packet)];
            let step = self.step(local, Event::Receive(packet));
            if step.to != local {
                continue;
            }
            open.extend(step.sent.iter().filter(|answer| state.send(**answer)));
            if step.sent.is_empty() && self.is_outdated(packet, self.locals[local as usize].durable_term) {
                state.network.retain(|known| *known != packet);
            }
        }
    }

    fn is_outdated(&self, packet: u16, durable_term: Term) -> bool {
        let Packet::Message(envelope) = &*self.packets[usize::from(packet)] else {
            return false;
        };
        match envelope.message {
            Message::PreVoteReply { campaign_term, .. } => campaign_term.max(envelope.term) <= durable_term,
            Message::VoteReply { .. }
            | Message::AppendAccepted { .. }
            | Message::AppendRefused { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow => envelope.term < durable_term,
            _ => false,
        }
    }

    /// Returns the first state of the search.
    fn run_prefix(&mut self) -> State {
        let scenario = self.scenario;
        let mut state = State {
            locals: [0; MAX_NODES],
            network: Vec::new(),
            history: self.histories.add(History::new()).0,
            used: 0,
        };
        for slot in 0..scenario.voters + scenario.learners {
            state.locals[slot] = self.add_local(slot, &self.fresh(slot), 0, None);
        }
        let mut kept = Vec::new();
        for &(slot, action) in scenario.prefix {
            let mut events = VecDeque::from([(slot, Event::Action(action))]);
            while let Some((slot, event)) = events.pop_front() {
                let step = self.take(&mut state, slot, event);
                if self.locals[step.to as usize].backlog > 0 {
                    events.push_back((slot, Event::Sync));
                }
                for &number in &step.sent {
                    let packet = &self.packets[usize::from(number)];
                    if (scenario.stays)(packet) {
                        kept.push(number);
                    }
                    if scenario.absent != Some(packet.link().1) {
                        events.push_back((packet.link().1, Event::Receive(number)));
                    }
                }
            }
        }
        self.reduce(&mut state, 0, &kept);
        state
    }

    /// The events that a state allows: node, event, and the bit of the action that it uses up.
    fn events(&self, state: &State) -> Vec<(usize, Event, u8)> {
        let packets = state.network.iter();
        let mut events: Vec<_> = packets
            .map(|packet| (self.receiver(*packet), Event::Receive(*packet), 0))
            .collect();
        events.extend(self.scenario.slow.iter().map(|slot| (*slot, Event::Sync, 0)));
        for (number, (slots, action)) in self.scenario.actions.iter().enumerate() {
            let slots = slots.iter().filter(|_| state.used >> number & 1 == 0);
            events.extend(slots.map(|slot| (*slot, Event::Action(*action), 1 << number)));
        }
        events
    }

    /// Adds the successors of a state. `rounds` are those that each node has started before the search.
    fn expand(&mut self, number: usize, rounds: [u8; MAX_NODES]) {
        let state = self.states.values[number].clone();
        for (slot, event, action) in self.events(&state) {
            let local = state.locals[slot];
            let origin = (u32::try_from(number).expect("a numbered state"), local, event);
            let next = catch_unwind(AssertUnwindSafe(|| {
                let to = self.step(local, event).to;
                let after = &self.locals[to as usize];
                if to == local
                    || after.rounds > rounds[slot] + self.scenario.rounds
                    || after.backlog > MAX_BACKLOG
                {
                    return None;
                }
                let mut next = state.clone();
                next.used |= action;
                let step = self.take(&mut next, slot, event);
                self.reduce(&mut next, slot, &step.sent);
                Some(next)
            }));
            let next = next.unwrap_or_else(|violation| {
                self.print_schedule(origin);
                resume_unwind(violation)
            });
            if next.is_some_and(|next| self.states.add(next).1) {
                self.origins.push(origin);
            }
        }
    }

    fn print_schedule(&self, (before, local, event): (u32, u32, Event)) {
        match before.checked_sub(1) {
            Some(place) => self.print_schedule(self.origins[place as usize]),
            None => println!("{}:", self.scenario.name),
        }
        let (_, input) = self.input(&self.rebuild(local), event);
        println!("  n{} {input}", self.locals[local as usize].slot);
    }
}
