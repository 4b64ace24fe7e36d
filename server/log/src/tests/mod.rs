//! Tests that the log keeps all synced data and reports losses.

mod basics;
mod crashes;
mod damage;
mod format;
mod model;
mod spares;
mod survey;
mod threaded;
