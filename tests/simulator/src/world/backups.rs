//! Backups during a run. Each complete backup is restored. It must be one state of the log, and include
//! everything that any client had seen before it began.

use fastrand::Rng;
use raftkv_log::disk::SimulatedDisk;
use raftkv_node::recovery::{Successor, begin_anew};
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, ClusterId, NodeId, Request};
use raftkv_raft::simulation::mark;
use raftkv_store::base::TwinBase;
use raftkv_store::snapshot::{BackupError, BackupFile, Received, Receiver};
use raftkv_store::{StoreNumber, make_current};

use super::clients::Reply;
use super::machine::Waiting;
use super::{Happening, Micros, World};
use crate::observer::Floor;
use crate::plan::Plan;
use crate::random::{Stream, chance_ppm, exponential, stream};
use crate::trace::Traced;

/// Time without an answer after which a request is repeated or abandoned.
const PATIENCE_US: Micros = 1_500_000;

/// Identifier of one request for a piece of a backup; unique in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PieceName(u64);

/// Events of backups.
#[derive(Debug)]
pub(super) enum BackupStep {
    /// The next backup begins.
    Begins,
    /// A request arrives at a machine.
    Arrives {
        name: PieceName,
        to: usize,
        request: BackupRequest,
    },
    /// The answer arrives.
    Hears(PieceName, Box<Reply>),
    /// The deadline for the answer has passed.
    Looks(PieceName),
}

impl BackupStep {
    /// Returns the machine whose process must run for this event.
    pub(super) fn needs_running(&self) -> Option<usize> {
        match self {
            BackupStep::Arrives { to, .. } => Some(*to),
            BackupStep::Begins | BackupStep::Hears(..) | BackupStep::Looks(_) => None,
        }
    }
}

struct UnderWay {
    from: usize,
    /// State that the backup must include.
    floor: Floor,
    /// File in the format of `kvctl backup`.
    file: Vec<u8>,
    /// Latest request.
    request: BackupRequest,
    name: PieceName,
}

/// State of the backups in a run.
pub(super) struct Backups {
    pause_us: Micros,
    rng: Rng,
    lost_ppm: u32,
    delay_us: Micros,
    requests: u64,
    under_way: Option<UnderWay>,
}

impl Backups {
    pub(super) fn new(plan: &Plan) -> Backups {
        Backups {
            pause_us: plan.backup_pause_us,
            rng: stream(plan.seed, Stream::Backups, 1),
            lost_ppm: plan.network.client_lost_ppm,
            delay_us: plan.network.delay_us + plan.network.jitter_us,
            requests: 0,
            under_way: None,
        }
    }

    fn arrival(&mut self, now: Micros) -> Option<Micros> {
        let at = now + 50 + exponential(&mut self.rng, self.delay_us);
        (!chance_ppm(&mut self.rng, self.lost_ppm)).then_some(at)
    }

    /// Returns whether this piece is the expected one.
    fn waits_for(&self, name: PieceName) -> bool {
        let under_way = self.under_way.as_ref();
        under_way.is_some_and(|under_way| under_way.name == name)
    }
}

impl World {
    /// Begins a backup now, unless one is under way.
    pub(super) fn take_backup(&mut self) -> Option<()> {
        let leader = self.leader().filter(|_| self.backups.under_way.is_none())?;
        self.ask_for_piece(leader, self.observer.floor(), Vec::new(), BackupRequest::Begin);
        Some(())
    }

    /// Starts the backups, if this run has any.
    pub(super) fn begin_backups(&mut self) {
        self.backups.under_way = None;
        self.arrange_backup();
    }

    fn arrange_backup(&mut self) {
        if self.backups.pause_us == 0 {
            return;
        }
        let pause_us = exponential(&mut self.backups.rng, self.backups.pause_us);
        let begins = Happening::Backup(BackupStep::Begins);
        self.queue.push(self.now + 1_000 + pause_us, begins);
    }

    pub(super) fn backup_step(&mut self, step: BackupStep) {
        match step {
            BackupStep::Begins => {
                let from = self.backups.rng.usize(..self.scenario.plan.nodes);
                let floor = self.observer.floor();
                self.ask_for_piece(from, floor, Vec::new(), BackupRequest::Begin);
            }
            BackupStep::Arrives { name, to, request } => {
                let request = Request::Backup(request);
                if self
                    .hand(to, Waiting::Backup(name), request, PATIENCE_US)
                    .is_none()
                {
                    self.tell_of_piece(name, Reply::Unreachable);
                }
            }
            BackupStep::Hears(name, reply) if self.backups.waits_for(name) => self.piece_comes(*reply),
            BackupStep::Looks(name) if self.backups.waits_for(name) => self.piece_is_late(),
            BackupStep::Hears(..) | BackupStep::Looks(_) => {}
        }
    }

    fn ask_for_piece(&mut self, from: usize, floor: Floor, file: Vec<u8>, request: BackupRequest) {
        if matches!(request, BackupRequest::Continue(_)) && self.backups.rng.u32(..4) == 0 {
            // A client may retry, and receive only the second answer.
            self.send_for_piece(from, &request);
        }
        let name = self.send_for_piece(from, &request);
        let looks = Happening::Backup(BackupStep::Looks(name));
        self.queue.push(self.now + PATIENCE_US, looks);
        self.backups.under_way = Some(UnderWay {
            from,
            floor,
            file,
            request,
            name,
        });
    }

    fn send_for_piece(&mut self, from: usize, request: &BackupRequest) -> PieceName {
        self.backups.requests += 1;
        let name = PieceName(self.backups.requests);
        let words = [name.0, from as u64];
        self.trace.note(self.now, None, Traced::Invoke, words, || {
            format!("{name:?} of a backup from node{}: {request:?}", from + 1)
        });
        if let Some(at) = self.backups.arrival(self.now) {
            let arrives = BackupStep::Arrives {
                name,
                to: from,
                request: request.clone(),
            };
            self.queue.push(at, Happening::Backup(arrives));
        }
        name
    }

    /// Sends a reply to the client that takes the backup.
    pub(super) fn tell_of_piece(&mut self, name: PieceName, reply: Reply) {
        if let Some(at) = self.backups.arrival(self.now) {
            let hears = BackupStep::Hears(name, Box::new(reply));
            self.queue.push(at, Happening::Backup(hears));
        }
    }

    /// Handles a lost request or answer. A repeated request does no harm.
    fn piece_is_late(&mut self) {
        let Some(late) = self.backups.under_way.take() else {
            return;
        };
        match late.request {
            BackupRequest::Continue(_) if self.backups.rng.bool() => {
                self.ask_for_piece(late.from, late.floor, late.file, late.request);
            }
            _ => self.arrange_backup(),
        }
    }

    fn piece_comes(&mut self, reply: Reply) {
        let Some(mut under_way) = self.backups.under_way.take() else {
            return;
        };
        let piece = match reply {
            Reply::Answered { response, .. } => response.outcome,
            Reply::Unreachable | Reply::Lost => return self.arrange_backup(),
        };
        let Ok(Answer::Backup(BackupPiece { bytes, next })) = piece else {
            return self.arrange_backup();
        };
        let length = u32::try_from(bytes.len()).expect("pieces are small here");
        under_way.file.extend_from_slice(&length.to_le_bytes());
        under_way.file.extend_from_slice(&bytes);
        let UnderWay {
            from, floor, file, ..
        } = under_way;
        match next {
            Some(place) => self.ask_for_piece(from, floor, file, BackupRequest::Continue(place)),
            None => {
                self.check_backup(from, floor, &file);
                self.arrange_backup();
            }
        }
    }

    fn check_backup(&mut self, from: usize, floor: Floor, file: &[u8]) {
        let disk = SimulatedDisk::new(self.backups.rng.u64(..));
        let restored = match restore(file, &disk) {
            Ok(restored) => restored,
            Err(what) => {
                let what = format!("a backup cannot be restored: {what}");
                return self.observer.violate("I15", Some(from), what);
            }
        };
        self.observer
            .backed_up(from, &restored, floor, &mut self.backups.rng);
        let log = self.observer.log_up_to(restored.checkpoint.applied.index.get());
        self.disasters.backup = Some((file.to_vec(), log));
        let successor = Successor {
            cluster: ClusterId(self.backups.rng.u64(1..)),
            identity: NodeId(self.backups.rng.u64(1..)),
        };
        let state = (&restored.base, &restored.history);
        let name = &self.machines[from].name;
        let begun = begin_anew((&disk, self.log_config()), state, name, successor);
        if let Err(error) = begun {
            let what = format!("a backup cannot start a cluster: {error}");
            return self.observer.violate("I15", Some(from), what);
        }
        mark("backup: one that was taken meanwhile was restored");
    }
}

/// Restores a backup in the way of `server restore`.
pub(super) fn restore(
    file: &[u8],
    disk: &SimulatedDisk,
) -> Result<Box<Received<TwinBase, SimulatedDisk>>, BackupError> {
    let file = BackupFile::open(file)?;
    let receiver = Receiver::begin(TwinBase::new(), disk.clone(), StoreNumber::FIRST, file.last())?;
    let received = file.read_into(receiver)?;
    make_current(disk, received.store)?;
    Ok(received)
}
