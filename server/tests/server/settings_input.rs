//! Tests of settings input.
