//! Queue of events from the tasks of the node thread, such as connections.

use std::cell::RefCell;

use raftkv_replica::Input;

use super::event_queue::EventQueue;

/// Events for the next batch of the event loop. The loop and the tasks of its thread share the queue.
#[derive(Debug)]
pub(crate) struct LocalEvents {
    events: RefCell<Vec<Input>>,
    event_queue: EventQueue,
}

impl LocalEvents {
    /// Creates an empty queue that wakes the same loop as `event_queue`.
    pub(crate) fn beside(event_queue: &EventQueue) -> LocalEvents {
        LocalEvents {
            events: RefCell::default(),
            event_queue: event_queue.clone(),
        }
    }

    /// Queues an event for the loop's next batch.
    pub(crate) fn push(&self, input: impl Into<Input>) {
        let mut events = self.events.borrow_mut();
        if events.is_empty() {
            self.wake();
        }
        events.push(input.into());
    }

    /// Queues an event with large values. It can change places with others.
    pub(crate) fn push_large(&self, input: Input, delivery: super::Delivery) {
        self.event_queue
            .send(super::LoopEvent::LargeInput(input, delivery));
    }

    /// Starts a batch of the loop, with or without events.
    pub(crate) fn wake(&self) {
        self.event_queue.wake();
    }

    /// Swaps the queued events with the empty `events`.
    pub(crate) fn swap(&self, events: &mut Vec<Input>) {
        std::mem::swap(&mut *self.events.borrow_mut(), events);
    }
}
