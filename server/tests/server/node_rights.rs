//! Tests of node rights.
