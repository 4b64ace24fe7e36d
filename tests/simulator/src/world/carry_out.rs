//! Execution of one batch of effects after each poll, in order. The process may be killed between any two
//! effects.

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, PeerMessage, Response};
use raftkv_replica::{LogEvent, Output, Restart, Token};

use super::clients::Reply;
use super::damage::RepairStep;
use super::machine::Waiting;
use super::strikes::mark_step;
use super::watch_threads::Order;
use super::watchers::Received;
use super::wire::{answer_words, fingerprint};
use super::{Arrival, Happening, LogRequest, ProcessId, World};
use crate::random::mix_bytes;
use crate::trace::Traced;

/// A node may ask for another poll at once, but not so often.
const MAX_OVERDUE_POLLS: u32 = 1000;

impl World {
    pub(super) fn poll(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let local = machine.clock.local(self.now);
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        process.is_poll_arranged = false;
        let mut outputs = std::mem::take(&mut self.outputs_buffer);
        let committed = self.observer.of(id.slot).committed_for(id.slot);
        let verdict = process
            .conduct
            .poll(&mut process.node, local, &mut outputs, committed);
        self.observer.judge(id.slot, verdict);
        process.note_batch(&outputs);
        if !self.check_standing(id, &outputs) {
            return;
        }
        let process = self.machines[id.slot].process_of(id.life).expect("it was polled");
        // All decisions are checked before any of them is visible, so a crash in between changes nothing.
        self.observer.at(id.slot).polled(id.slot, &process.node, &outputs);
        let is_ready = || process.node.status(local).ready;
        self.observer
            .at(id.slot)
            .check_readiness(id.slot, process.node.identity(), is_ready);
        process.overdue_polls = match process.node.next_deadline() <= local {
            true => process.overdue_polls + 1,
            false => 0,
        };
        if process.overdue_polls == MAX_OVERDUE_POLLS {
            let what = "it is in a busy loop: its polls leave a deadline due".to_owned();
            self.observer.violate("I20", Some(id.slot), what);
        }
        self.check_poll_is_complete(id);
        self.publish_users(id);
        self.check_quarantine(id, &outputs);
        self.check_refusals(id, &outputs);
        self.check_queues(id, &outputs);
        self.check_patience(id, &outputs);
        self.note_service(id, &outputs);
        self.keep_connections(id);
        for output in outputs.drain(..) {
            if self.is_killed_here(id) {
                break;
            }
            self.carry_out(id, output);
        }
        self.outputs_buffer = outputs;
        self.arrange_timer(id);
    }

    /// Checks the limits of all queues of a node (I19).
    fn check_queues(&mut self, id: ProcessId, outputs: &[Output]) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        // Reads and forwarded requests wait in addition to the writes. Requests answered now no longer wait.
        // After a pause, these include the excess ones that arrived during it.
        let answers = outputs
            .iter()
            .filter(|effect| matches!(effect, Output::Answer { .. }));
        let (waiting, limit) = (
            process.waiting.len().saturating_sub(answers.count()),
            3 * self.scenario.plan.max_pending_requests + 64,
        );
        if waiting > limit {
            let what = format!("{waiting} requests wait, the limit is {limit}");
            self.observer.violate("I19", Some(id.slot), what);
        }
        let (held, limit) = (
            process.memtables_bytes(),
            self.scenario.plan.store.memtables_bytes,
        );
        let batch = process.largest_batch;
        // The size of a batch is known when its last entry is complete.
        let is_batch_known = !process.node.store().is_some_and(|store| store.is_within_entry());
        // The active memtable and the one being flushed may each exceed the limit by one batch.
        if is_batch_known && held > limit + 2 * batch {
            let what = format!(
                "the memtables hold {held} bytes, their limit is {limit}, the largest batch was {batch}"
            );
            self.observer.violate("I19", Some(id.slot), what);
        }
    }

    /// Counts an effect boundary, and kills the process if this is the selected one.
    pub(super) fn is_killed_here(&mut self, id: ProcessId) -> bool {
        self.effects += 1;
        if let Some(point) = self.crosses_effect() {
            self.kill(id.slot, point.remains, point.down_us);
            return true;
        }
        let machine = &mut self.machines[id.slot];
        let Some(armed) = &mut machine.crash_at_effect else {
            return false;
        };
        armed.effects -= 1;
        if armed.effects > 0 {
            return false;
        }
        let armed = *armed;
        machine.crash_at_effect = None;
        self.kill(id.slot, armed.remains, armed.down_us);
        true
    }

    fn carry_out(&mut self, id: ProcessId, effect: Output) {
        let Some(effect) = self.show_output(id, effect) else {
            return;
        };
        if self.script.is_none() {
            self.check_builds(id.slot, &effect);
            mark_step(&effect);
        }
        match effect {
            Output::Send { to, message } | Output::SendBulk { to, message } => {
                self.send(id.slot, &to, message)
            }
            Output::RecordDamage(record) => self.arrange_repair(id, RepairStep::Record(*record)),
            Output::SwitchStore(store) => self.arrange_repair(id, RepairStep::Switch(store)),
            // Handshakes are not simulated, and a probe changes only the text of the status.
            Output::Probe { .. } | Output::LogWarning(_) => {}
            Output::RecordFence(fence) => self.record_fence(id, &fence),
            // The reported free space does not depend on the files.
            Output::ReleaseAside { .. } => {}
            Output::Recheck => self.arrange_repair(id, RepairStep::Recheck),
            Output::Restart(restart @ (Restart::Recheck | Restart::PartialRepairResult)) => {
                self.arrange_repair(id, RepairStep::Restart(restart))
            }
            Output::Restart(restart) => self.restart(id, restart),
            Output::Write(write) => {
                let words = [
                    write.number.0,
                    write.hard_state.term.0 << 32 | write.entries.len() as u64,
                ];
                self.trace
                    .note(self.now, Some(id.slot), Traced::Write, words, || {
                        format!("{write:?}")
                    });
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    process.writes.push_back(write);
                }
                self.write_next(id);
            }
            Output::Fetch(fetch) => {
                let words = [fetch.from.get(), fetch.to.get()];
                self.trace
                    .note(self.now, Some(id.slot), Traced::Fetch, words, || {
                        format!("{fetch:?}")
                    });
                self.arrange_read(id, fetch);
            }
            Output::CreateLog {
                membership,
                bootstrap,
                hard_state,
            } => {
                let words = [membership.cluster.0, membership.members.len() as u64];
                self.trace
                    .note(self.now, Some(id.slot), Traced::CreateLog, words, || {
                        format!("{membership:?}")
                    });
                let may_found = self.check_founding(id.slot, &membership);
                self.observer.log_asked(id.slot, &bootstrap, may_found);
                self.locate(id.slot);
                if bootstrap.configuration.as_deref() == Some(&membership.configuration()) {
                    // No event reports the first members.
                    self.machines[id.slot].known_members = Some(Membership::clone(&membership));
                }
                let request = LogRequest {
                    membership,
                    bootstrap,
                    hard_state,
                };
                self.arrange_making(id, request);
            }
            Output::Answer { token, response } => self.answer(id, token, response),
            Output::BeginWatch(begin) if self.visit_begins(id, begin.token) => {}
            Output::BeginWatch(begin) => self.begin_watch(id, *begin),
            Output::HurryWatches(revision) => self.order(id, Order::Hurry(revision)),
            Output::EndWatches(failure) => self.order(id, Order::EndAll(failure)),
            Output::Forward {
                token,
                to,
                request,
                deadline,
            } => self.forward(id, token, &to, request, deadline),
            Output::Lookup { .. }
            | Output::ReadPage { .. }
            | Output::Scrub { .. }
            | Output::CheckFiles
            | Output::ReleaseState(_)
            | Output::Record(_)
            | Output::Seal { .. }
            | Output::FlushMemtable { .. }
            | Output::TrimHistory { .. }
            | Output::CutLog { .. }
            | Output::Discard(_) => self.carry_out_for_store(id, effect),
            Output::OpenSnapshot(_)
            | Output::CloseSnapshot(_)
            | Output::ReadPart { .. }
            | Output::TakePart { .. }
            | Output::AbandonSnapshot
            | Output::PartialRepair(_)
            | Output::Install { .. } => self.carry_out_for_snapshot(id, effect),
            Output::Quarantine(quarantine) => self.arrange_quarantine(id, quarantine),
            Output::LogEvent(log_event) => {
                if let LogEvent::MembersChanged(membership) = &log_event {
                    self.note_members(id.slot, membership);
                }
                let text = format!("{log_event:?}");
                let words = [mix_bytes(0, text.as_bytes()), 0];
                self.trace
                    .note(self.now, Some(id.slot), Traced::LogEvent, words, || text);
            }
        }
    }

    fn send(&mut self, from: usize, to: &Address, mut message: PeerMessage) {
        let Some(to) = self.reached(from, to) else { return };
        self.upgrades.sign(from, &mut message);
        if let Some(script) = &mut self.script {
            if script.loses.is_some_and(|loses| loses(&message)) {
                return;
            }
            script.note_message(from, to, &message);
        }
        self.check_sent((from, to), &message);
        if let PeerMessage::Raft(raft) = &message {
            self.observer.sends(from, raft);
        }
        let words = fingerprint(&message);
        self.trace.note(self.now, Some(from), Traced::Send, words, || {
            format!("to node{}: {}", to + 1, format_args!("{message:?}"))
        });
        let mut arrivals = std::mem::take(&mut self.arrivals);
        self.network.send(self.now, from, to, &mut arrivals);
        self.service.health.note_message(self.now, (from, to), &arrivals);
        if arrivals.is_empty() {
            self.trace.note(self.now, Some(from), Traced::Lose, words, || {
                format!("to node{}", to + 1)
            });
        }
        let last = arrivals.pop();
        for arrival in arrivals.drain(..) {
            self.arrange_arrival((from, to), arrival, message.clone());
        }
        if let Some(arrival) = last {
            self.arrange_arrival((from, to), arrival, message);
        }
        self.arrivals = arrivals;
    }

    fn arrange_arrival(&mut self, (from, to): (usize, usize), arrival: Arrival, message: PeerMessage) {
        let (at, message) = match arrival {
            Arrival::Whole(at) if self.scenario.plan.network.encoded => {
                (at, self.over_the_wire(from, &message))
            }
            Arrival::Whole(at) => (at, Some(message)),
            Arrival::Corrupted(at) => (at, self.over_a_bad_wire(from, &message)),
        };
        if let Some(message) = message {
            let message = Box::new(message);
            self.queue.push(at, Happening::Message { to, message });
        }
    }

    fn answer(&mut self, id: ProcessId, token: Token, response: Response) {
        self.trace.note(
            self.now,
            Some(id.slot),
            Traced::Answer,
            answer_words(&response),
            || format!("{token:?} {:?}", response.outcome),
        );
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        self.observer
            .at(id.slot)
            .check_confirmed(id.slot, token, &response);
        match process.waiting.remove(&token) {
            Some(Waiting::Client { client, attempt }) => {
                self.reply(
                    id.slot,
                    client,
                    attempt,
                    Reply::Answered {
                        by: id.slot,
                        response,
                    },
                );
            }
            Some(Waiting::Tenant(name)) => {
                let by = id.slot;
                self.tell_tenant(name, Reply::Answered { by, response });
            }
            Some(Waiting::Watcher(name)) => {
                let by = id;
                let charged = 0;
                self.watcher_hears(
                    id,
                    name,
                    Received {
                        by,
                        response,
                        charged,
                        has_unflushed_damage: false,
                    },
                );
            }
            Some(Waiting::Visitor(number)) => self.visitor_hears(id, number, &response),
            Some(Waiting::Flood(call)) => self.flood_hears(id.slot, call, &response),
            Some(Waiting::Backup(name)) => {
                let by = id.slot;
                self.tell_of_piece(name, Reply::Answered { by, response });
            }
            Some(Waiting::Job(name)) => self.tell_job(
                name,
                Reply::Answered {
                    by: id.slot,
                    response,
                },
            ),
            Some(Waiting::Script) => {
                let script = self.script.as_mut().expect("it has asked");
                script.answers.insert(token, response);
                script.answered.push(token);
            }
            Some(Waiting::Operator(operation)) => self.operator_hears(id.slot, operation, &response),
            Some(Waiting::Node { origin, token }) => self.answer_forwarded(id.slot, origin, token, response),
            None => {
                let what = format!("answered {token:?}, which is not pending (answered twice?)");
                self.observer.violate("I19", Some(id.slot), what);
            }
        }
    }
}
