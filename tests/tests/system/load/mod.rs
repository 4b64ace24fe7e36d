//! The tools that find the cause of a slow cluster.

mod slow_log;
mod top;
