//! Tests of the hub, with a list as history.

mod properties;
mod rules;
mod world;
