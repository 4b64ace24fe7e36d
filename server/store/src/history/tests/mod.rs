//! Tests of history: it must have every key at every retained revision, in all circumstances.

mod basics;
mod format;
mod layers;
mod lives;
mod statistics;
mod world;
