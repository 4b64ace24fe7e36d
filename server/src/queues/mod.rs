//! Queues in which all parts of a node report events to the event loop, and the loop's clock.
//!
//! ```text
//! event_queue.rs   events and failures from other threads
//! local_events.rs  events from tasks of the node thread, such as connections
//! turns.rs         bursts of tasks, in portions
//! undelivered.rs   limit of the values on their way from the disk or the leader to callers
//! clock.rs         time of the event loop
//! ```

mod clock;
mod event_queue;
mod local_events;
mod top_question;
mod turns;
mod undelivered;

pub(crate) use clock::{Clock, WallClock};
pub(crate) use event_queue::{EventQueue, LoopEvent, Work};
pub(crate) use local_events::LocalEvents;
pub(crate) use top_question::TopQuestion;
pub(crate) use turns::Turns;
pub(crate) use undelivered::{Delivery, Undelivered};
