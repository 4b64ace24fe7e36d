//! The start of a server: opens its data and its ports, and starts its threads.
//!
//! ```text
//! server.rs         starts and stops a server
//! settings.rs       all settings as one value
//! shared_settings.rs those that the members compare
//! listeners.rs      binds the ports
//! exposure.rs       refuses addresses that would be open to strangers
//! storage.rs        opens the data directory, by the loop of `life`
//! damage.rs         explains errors that come from damaged files
//! etcd_data.rs      refuses directories and snapshots of etcd
//! fence.rs          notices that the fence of a running node was lifted
//! node_thread.rs    assembles the node and runs its event loop
//! signals.rs        signals of the system that stop a server
//! systemd.rs        reports readiness and liveness to systemd
//! ```

pub(crate) mod damage;
pub(crate) mod etcd_data;
mod exposure;
mod fence;
pub(crate) mod listeners;
mod node_thread;
mod server;
mod settings;
mod shared_settings;
mod signals;
pub(crate) mod storage;
pub(crate) mod systemd;

pub(crate) use server::{ServerHandle, check_settings, run};
pub(crate) use settings::{ServerSettings, StorageSettings};
pub(crate) use signals::StopSignals;
