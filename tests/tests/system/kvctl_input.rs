//! Input and output of `kvctl`.
