//! A start that finds damage in files which the state does not need: history, and log up to the last flush.

use raftkv_protocol::Revision;

use super::storage::{self, Storage};
use crate::config::Config;
use crate::data_directory::identity;
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::log::{Log, LogDamage, LogError};
use crate::replica::Node;
use crate::store::StoreError;
use crate::store::history::{History, store_of};

/// The losses of a start.
#[derive(Debug, Default)]
pub(super) struct GivenUp {
    log: Option<LogDamage>,
    /// The damage, and the oldest revision that remains.
    history: Option<(String, Revision)>,
}

/// Opens the data directory, and gives up such files if that is necessary and allowed.
pub(super) fn open(config: &Config, may_repair: bool) -> Result<(Storage, GivenUp), ServerError> {
    let mut given_up = GivenUp::default();
    loop {
        match storage::open(config) {
            Err(error) if may_repair && given_up.cure(config, &error) => {}
            opened => return Ok((opened?, given_up)),
        }
    }
}

impl GivenUp {
    pub(super) fn report_to(&self, node: &mut Node) {
        if let Some(damage) = &self.log {
            node.log_given_up(damage);
        }
        if let Some((cause, oldest_kept)) = &self.history {
            node.history_given_up(cause, *oldest_kept);
        }
    }

    /// Returns whether the cause of `error` was removed. Each kind is cured only once.
    fn cure(&mut self, config: &Config, error: &ServerError) -> bool {
        let cured = match error {
            ServerError::Log(LogError::Damaged { .. }) if self.log.is_none() => cut_log(config).map(|cut| {
                self.log = cut;
                self.log.is_some()
            }),
            ServerError::Store(error @ StoreError::Damaged { file, .. })
                if self.history.is_none() && store_of(file).is_some() =>
            {
                give_up_history(config).map(|oldest_kept| {
                    self.history = oldest_kept.map(|oldest_kept| (error.damage(), oldest_kept));
                    self.history.is_some()
                })
            }
            _ => Ok(false),
        };
        cured.unwrap_or_else(|obstacle| {
            if !obstacle.is_damage() {
                tracing::warn!(error = %obstacle, "failed to give up a damaged file");
            }
            false
        })
    }
}

fn cut_log(config: &Config) -> Result<Option<LogDamage>, ServerError> {
    let disk = RealDisk::open(&config.data_dir)?;
    let (Ok(Some((node, _))), Some((_, flushed))) = (identity::load(&disk), storage::flushed(config, &disk)?)
    else {
        return Ok(None);
    };
    Ok(Log::cut_damaged(&disk, node, flushed.applied.index)?)
}

fn give_up_history(config: &Config) -> Result<Option<Revision>, ServerError> {
    let disk = RealDisk::open(&config.data_dir)?;
    let Some((store, flushed)) = storage::flushed(config, &disk)? else {
        return Ok(None);
    };
    Ok(History::give_up_damaged(&disk, store, &flushed)?)
}
