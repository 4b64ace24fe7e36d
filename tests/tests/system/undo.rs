//! Undo with `kvctl`.
