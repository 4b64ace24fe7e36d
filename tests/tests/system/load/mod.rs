//! The costs of a quiet cluster, and the tools that find the cause of a slow one.

mod everyday;
mod slow_log;
mod top;
