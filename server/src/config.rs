//! The settings of a node as typed, and the rules that give them their meaning.
//!
//! ```text
//! command line, variables, TOML file, etcd's settings ──► Flags ──► ServerSettings
//!                                                       as typed    as meant (`startup/settings.rs`)
//! ```
//! Defaults that depend on other settings are filled in by the second step, and every error is one sentence that says
//! what to type instead. A new flag is a field of [`Flags`] or of one of its groups, which also makes it a variable and a
//! key of the file.

mod address;
mod bounds;
mod capacity_flags;
pub(crate) mod endpoints;
mod error;
mod etcd;
mod etcd_variables;
mod file;
mod flags;
mod help;
mod limit_flags;
mod login_flags;
mod node_trust;
mod passwords;
mod peers;
mod proxies;
mod reading;
mod sections;
mod slow_log_flags;
mod small_volume;
mod sources;
mod storage_flags;
mod subcommands;
#[cfg(test)]
mod tests;
mod time_unit;

pub(crate) use address::{HostPort, InvalidAddress};
pub use bounds::Bounds;
use capacity_flags::CapacityFlags;
pub(crate) use capacity_flags::available_cores;
pub(crate) use error::ConfigError;
pub(crate) use etcd::{
    EtcdPorts, EtcdSettings, InvalidEtcdSetting, SUBDIRECTORY as ETCD_SUBDIRECTORY, SelfSigned, member_name,
};
use flags::{AskClients, TlsFlags};
pub(crate) use flags::{Flags, LogFlags, LogFormat, LogLevel, default_data_dir};
pub(crate) use limit_flags::LimitFlags;
pub(crate) use login_flags::LoginFlags;
pub(crate) use node_trust::{NodeTrustFlags, Switch};
pub(crate) use passwords::hide_passwords;
pub(crate) use peers::refuse_shared_addresses;
pub(crate) use proxies::Proxies;
pub(crate) use reading::grammar;
pub(crate) use sections::{EtcdMetrics, NetworkSettings, RequestSettings};
pub(crate) use slow_log_flags::SlowLogFlags;
pub(crate) use sources::{Setting, Source, Sources, VARIABLE_PREFIX, Variables};
use storage_flags::StorageFlags;
pub(crate) use subcommands::{Command, DevFlags, RecoverFlags, RestoreFlags};
