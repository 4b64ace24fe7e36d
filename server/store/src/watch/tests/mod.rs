//! Tests of the hub, with a list as history.

mod fan_out;
mod properties;
mod rules;
mod world;
