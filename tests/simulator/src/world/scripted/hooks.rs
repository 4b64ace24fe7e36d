//! What a script sees of the world, and what it holds back.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{Announcement, NodeMessage, Occasion, PeerMessage, Response};
use raftkv_raft::{Index, Time};
use raftkv_replica::cold_files::FilesChecked;
use raftkv_replica::{ForwardOutcome, HistoryDefaults, Input, LogEvent, Output, Restart, Token};

use super::super::{Happening, Micros, ProcessId, World};
use super::{DELAY_US, Results};

/// Number of the messages that a failing scenario prints.
const RECENT_MESSAGES: usize = 60;

/// The records and the switches of a script.
#[derive(Default)]
pub struct Script {
    /// The present time, on all machines.
    pub now: Time,
    /// The log events of all machines.
    pub log_events: Vec<(usize, LogEvent)>,
    /// The answers to the requests of the script.
    pub answers: BTreeMap<Token, Response>,
    /// Their tokens, in the order of the answers.
    pub answered: Vec<Token>,
    /// The senders of all messages, forwarded requests and their answers.
    pub senders: Vec<usize>,
    /// Number of times that each request was forwarded.
    pub forwards: BTreeMap<Token, usize>,
    /// Number of lookups in LSM stores.
    pub lookups: usize,
    /// Machines that were asked to hash records, with the first key.
    pub scrubs: Vec<(usize, Bytes)>,
    /// Number of snapshot parts that were read.
    pub parts: usize,
    /// Number of the syncs of each machine's log.
    pub syncs: BTreeMap<usize, usize>,
    /// The first entry that each machine wants to keep in its log. Only whole segments are cut.
    pub cuts_asked: BTreeMap<usize, Index>,
    /// The defaults with which processes start.
    pub history_defaults: HistoryDefaults,
    /// Whether processes start with the time of day.
    pub has_wall_clocks: bool,
    /// The kind of cluster that recoveries and restores make; `None`: that of the commands without `--drill` and `--supersede`.
    pub succession: Option<raftkv_node::recovery::Succession>,
    /// Whether forwarding connections break right after they have delivered a request.
    pub breaks_forwards: bool,
    /// Whether forwarding connections fail.
    pub refuses_forwards: bool,
    /// Selects further outputs that stay unanswered.
    pub withholds: Option<fn(&Output) -> bool>,
    /// Selects the messages that every link loses.
    pub loses: Option<fn(&PeerMessage) -> bool>,
    pub(super) machines: Vec<Controls>,
    /// The last messages: their time, sender and receiver.
    pub(super) recent: VecDeque<(Micros, usize, usize, PeerMessage)>,
}

/// What the script does to one machine.
#[derive(Default)]
pub(super) struct Controls {
    pub(super) announcement: Option<Announcement>,
    pub(super) restart: Option<Restart>,
    pub(super) unanswered: Vec<Output>,
    /// Whether the syncs of its log do not end, and whether its log is not created.
    pub(super) is_stalled: bool,
    pub(super) holds_creation: bool,
    /// Whether its LSM store does not answer.
    pub(super) is_base_silent: bool,
    /// The events that wait for the end of those.
    pub(super) held: Vec<Happening>,
    /// Results that arrive late, and their delay.
    pub(super) slow: Option<(Results, Micros)>,
    /// The result of the checks of its immutable files, in place of the true one.
    pub(super) checked: Option<FilesChecked>,
}

impl Script {
    pub(super) fn new(machines: usize, now: Time) -> Script {
        Script {
            now,
            machines: (0..machines).map(|_| Controls::default()).collect(),
            ..Script::default()
        }
    }

    pub(in crate::world) fn note_message(&mut self, from: usize, to: usize, message: &PeerMessage) {
        self.senders.push(from);
        self.recent.push_back((self.now.0, from, to, message.clone()));
        self.recent
            .drain(..self.recent.len().saturating_sub(RECENT_MESSAGES));
    }
}

impl World {
    /// Shows an output to the script. Returns it unless it stays unanswered.
    pub(in crate::world) fn show_output(&mut self, id: ProcessId, output: Output) -> Option<Output> {
        let Some(script) = &mut self.script else {
            return Some(output);
        };
        let mut is_withheld = script.withholds.is_some_and(|withholds| withholds(&output));
        match &output {
            Output::LogEvent(event) => script.log_events.push((id.slot, event.clone())),
            Output::Send {
                message: PeerMessage::Node(NodeMessage::NodeReport(node_report)),
                ..
            } => {
                if let Occasion::Announces(announcement) = &node_report.occasion {
                    script.machines[id.slot].announcement = Some(announcement.clone());
                }
            }
            Output::CutLog { keep_from } => drop(script.cuts_asked.insert(id.slot, *keep_from)),
            Output::Lookup { .. } => script.lookups += 1,
            Output::ReadPart { .. } => script.parts += 1,
            Output::Scrub { job, .. } => script.scrubs.push((id.slot, job.wanted.from.clone())),
            Output::Forward { token, .. } => {
                script.senders.push(id.slot);
                *script.forwards.entry(*token).or_default() += 1;
            }
            Output::Restart(restart) => {
                script.machines[id.slot].restart = Some(*restart);
                return None;
            }
            // Only the driver of the server, or the clients of a schedule, take these.
            Output::Probe { .. }
            | Output::LogWarning(_)
            | Output::ReleaseAside { .. }
            | Output::BeginWatch(_)
            | Output::HurryWatches(_)
            | Output::EndWatches(_) => is_withheld = true,
            _ => {}
        }
        if is_withheld {
            script.machines[id.slot].unanswered.push(output);
            return None;
        }
        Some(output)
    }

    /// The end that the script gives to a request that is forwarded now, and its time.
    pub(in crate::world) fn scripted_forward(&self) -> Option<(Micros, ForwardOutcome)> {
        let script = self.script.as_ref()?;
        let lost = script
            .breaks_forwards
            .then_some((self.now + DELAY_US + 1, ForwardOutcome::Lost));
        script
            .refuses_forwards
            .then_some((self.now + DELAY_US, ForwardOutcome::NotSent))
            .or(lost)
    }

    /// Shows an input to the script. Returns it unless it arrives later.
    pub(in crate::world) fn show_input(&mut self, id: ProcessId, mut input: Input) -> Option<Input> {
        let Some(script) = &mut self.script else {
            return Some(input);
        };
        let controls = &mut script.machines[id.slot];
        match (&mut input, controls.checked.clone()) {
            (Input::FilesChecked { checked, .. }, Some(instead)) => *checked = instead,
            (Input::Persisted(_), _) => *script.syncs.entry(id.slot).or_default() += 1,
            (Input::Forwarded { .. }, _) => script.senders.push(id.slot),
            _ => {}
        }
        if controls.is_base_silent && matches!(input, Input::LookedUp { .. } | Input::PageRead { .. }) {
            controls.held.push(Happening::Late(id, Box::new(input)));
        } else if let Some((_, by_us)) = controls.slow.filter(|(results, _)| results(&input)) {
            self.queue
                .push(self.now + by_us, Happening::Late(id, Box::new(input)));
        } else {
            return Some(input);
        }
        None
    }

    /// Keeps an event that the script holds back, and returns any other.
    pub(in crate::world) fn unless_held(&mut self, happening: Happening) -> Option<Happening> {
        let Some((script, slot)) = self.script.as_mut().zip(happening.needs_running()) else {
            return Some(happening);
        };
        let controls = &mut script.machines[slot];
        match happening {
            Happening::Synced(_) | Happening::MarkDue(_) if controls.is_stalled => {}
            Happening::MakeLog(..) if controls.holds_creation => {}
            _ => return Some(happening),
        }
        controls.held.push(happening);
        None
    }

    /// Checks that a poll has done all that it could, because the next event may be hours away.
    pub(in crate::world) fn check_poll_is_complete(&mut self, id: ProcessId) {
        let is_scripted = self.script.is_some();
        let (now, process) = (Time(self.now), self.machines[id.slot].process_of(id.life));
        if let Some(node) = process
            .map(|process| &mut process.node)
            .filter(|node| is_scripted && node.next_deadline() > now)
        {
            let (mut further, was_ready) = (Vec::new(), node.status(now).ready);
            node.poll(now, &mut further);
            assert!(
                further.is_empty() && node.status(now).ready == was_ready,
                "a poll has left work undone: {further:?}"
            );
        }
    }
}
