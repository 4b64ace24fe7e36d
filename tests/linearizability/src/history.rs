//! Histories: requests of clients with their times and answers.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use raftkv_protocol::{Answer, Condition, Revision};

/// Point in time, in any increasing unit. Equal moments count as concurrent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

/// Number of a client, used only in reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub u32);

/// Request for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Linearizable read.
    Get,
    /// Put of a value.
    Put {
        /// New value. The check is strongest if each put has a unique value.
        value: Bytes,
        /// Condition for the write.
        condition: Condition,
    },
    /// Delete of the key.
    Delete {
        /// Condition for the delete.
        condition: Condition,
    },
}

/// Answer of the store, as far as the check uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The read found the key.
    Found {
        /// Value of the key.
        value: Bytes,
        /// Revision that last changed the key.
        mod_revision: Revision,
    },
    /// The read found no key.
    NotFound,
    /// The put was executed.
    Put {
        /// Revision of the put.
        revision: Revision,
    },
    /// The delete was executed.
    Deleted {
        /// Whether the key existed.
        existed: bool,
        /// Revision of the store after the delete.
        revision: Revision,
    },
    /// The condition failed.
    ConditionFailed {
        /// Revision that last changed the key; `None`: it does not exist.
        current: Option<Revision>,
    },
}

impl Outcome {
    /// Converts an answer of the native protocol; `None` if it does not concern a key.
    #[must_use]
    pub fn from_answer(answer: &Answer) -> Option<Outcome> {
        Some(match answer {
            Answer::Found(record)
            | Answer::Read {
                record: Some(record), ..
            } => Outcome::Found {
                value: record.value.clone(),
                mod_revision: record.mod_revision,
            },
            Answer::NotFound | Answer::Read { record: None, .. } => Outcome::NotFound,
            Answer::Put { revision } => Outcome::Put { revision: *revision },
            Answer::Deleted { existed, revision } => Outcome::Deleted {
                existed: *existed,
                revision: *revision,
            },
            Answer::ConditionFailed { current } => Outcome::ConditionFailed { current: *current },
            _ => return None,
        })
    }
}

/// End of an operation for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The client received an answer.
    Answered {
        /// Time at which the answer arrived.
        at: Moment,
        /// Content of the answer.
        outcome: Outcome,
    },
    /// The client received no answer. A write may take effect at any later time, or never.
    Unknown,
}

/// Operation of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Client that sent the request.
    pub client: ClientId,
    /// Key of the operation.
    pub key: Bytes,
    /// Requested action.
    pub action: Action,
    /// Time of the request.
    pub invoked: Moment,
    /// End of the operation.
    pub ending: Ending,
}

impl Operation {
    /// Returns the answer of the store, if any.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome> {
        match &self.ending {
            Ending::Answered { outcome, .. } => Some(outcome),
            Ending::Unknown => None,
        }
    }

    /// Returns the time at which the client received its answer, if any.
    #[must_use]
    pub fn returned(&self) -> Option<Moment> {
        match &self.ending {
            Ending::Answered { at, .. } => Some(*at),
            Ending::Unknown => None,
        }
    }

    /// Returns the revision of the change that this operation is known to have made.
    #[must_use]
    pub fn change(&self) -> Option<Revision> {
        match self.outcome()? {
            Outcome::Put { revision }
            | Outcome::Deleted {
                existed: true,
                revision,
            } => Some(*revision),
            Outcome::Found { .. }
            | Outcome::NotFound
            | Outcome::Deleted { existed: false, .. }
            | Outcome::ConditionFailed { .. } => None,
        }
    }
}

/// Operations with an answer, and writes without one, sorted by invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    operations: Vec<Operation>,
}

impl History {
    /// Creates a history from these operations. Reads without an answer carry no information and are dropped.
    #[must_use]
    pub fn new(mut operations: Vec<Operation>) -> History {
        operations.retain(|operation| operation.action != Action::Get || operation.outcome().is_some());
        operations.sort_by_key(|operation| operation.invoked);
        History { operations }
    }

    /// Returns the operations, sorted by invocation.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }
}

/// Identifier of an operation in a [`Recorder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationId(usize);

/// Recorder of a history for callers that control time, such as the simulator.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    /// Recorded operations; `None`: failed, and therefore absent.
    operations: Vec<Option<Operation>>,
}

impl Recorder {
    /// Records a request. Its outcome is unknown until an answer is recorded.
    pub fn invoke(&mut self, client: ClientId, key: Bytes, action: Action, now: Moment) -> OperationId {
        self.operations.push(Some(Operation {
            client,
            key,
            action,
            invoked: now,
            ending: Ending::Unknown,
        }));
        OperationId(self.operations.len() - 1)
    }

    /// Records the answer. Has no effect for a failed operation.
    pub fn answered(&mut self, id: OperationId, outcome: Outcome, now: Moment) {
        if let Some(Some(operation)) = self.operations.get_mut(id.0) {
            operation.ending = Ending::Answered { at: now, outcome };
        }
    }

    /// Removes an operation that certainly had no effect and never will.
    pub fn failed(&mut self, id: OperationId) {
        if let Some(operation) = self.operations.get_mut(id.0) {
            *operation = None;
        }
    }

    /// Returns the history so far. Operations without an answer have an unknown outcome.
    #[must_use]
    pub fn history(&self) -> History {
        History::new(self.operations.iter().flatten().cloned().collect())
    }
}

/// Recorder for clients in many threads. Times are in nanoseconds since its creation.
#[derive(Debug)]
pub struct SharedRecorder {
    start: Instant,
    recorder: Mutex<Recorder>,
}

impl Default for SharedRecorder {
    fn default() -> Self {
        SharedRecorder {
            start: Instant::now(),
            recorder: Mutex::default(),
        }
    }
}

impl SharedRecorder {
    /// Records a request. Must be called before the request is sent.
    pub fn invoke(&self, client: ClientId, key: Bytes, action: Action) -> OperationId {
        self.with(|recorder, now| recorder.invoke(client, key, action, now))
    }

    /// Records an answer. Must be called after the answer arrived.
    pub fn answered(&self, id: OperationId, outcome: Outcome) {
        self.with(|recorder, now| recorder.answered(id, outcome, now));
    }

    /// Removes an operation. May be called only if the store guaranteed that it had no effect and never will.
    pub fn failed(&self, id: OperationId) {
        self.with(|recorder, _| recorder.failed(id));
    }

    /// Returns the history so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.with(|recorder, _| recorder.history())
    }

    fn with<T>(&self, act: impl FnOnce(&mut Recorder, Moment) -> T) -> T {
        // A panic in a client thread fails its test anyway, and its records stay valid.
        let mut recorder = self.recorder.lock().unwrap_or_else(PoisonError::into_inner);
        let nanoseconds = u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        act(&mut recorder, Moment(nanoseconds))
    }
}
