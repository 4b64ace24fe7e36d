//! Tests of cluster version.
