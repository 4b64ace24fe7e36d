//! Flags for the log lines about slow calls.

use clap::Args;

use super::time_unit;

/// Times above which a call is logged.
#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "Slow log")]
pub(crate) struct SlowLogFlags {
    /// Time above which a call is logged as slow, from 1ms to 24h
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = time_unit::milliseconds(1..=86_400_000))]
    pub(crate) slow_call: u64,

    /// Time that a call can spend in the phase "apply" before it is logged as slow, from 1ms to 24h
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = time_unit::milliseconds(1..=86_400_000))]
    pub(crate) slow_apply: u64,
}
