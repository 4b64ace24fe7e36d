//! Who loads this node, and where the time of a call goes.
//!
//! ```text
//! call.rs      client, kind and key of a call, and the size of its answer
//! heaviest.rs  a bounded table that keeps the heaviest of any number of consumers
//! sample.rs    the loads of one period
//! meter.rs     the running samples, for all threads
//! timeline.rs  the recent progress of the log, which explains a slow call
//! ```
//! Nothing is counted between samples. A call is counted at the node of its client, so a forwarded one counts once.
//! Only `meter.rs` has locks and a clock.

mod call;
mod heaviest;
mod meter;
mod sample;
mod timeline;

pub(crate) use call::{Route, Traced, answer_load};
pub(crate) use meter::{LoadMeter, Sampling, Watched};
pub(crate) use timeline::{Progress, Timeline};
