//! Takes over the data of etcd: a snapshot for `server restore`, or the directory of a stopped member for
//! `server etcd`. The files of etcd are only read.
//!
//! Each member loads its data before it meets the others. So every refusal comes first, and members can compare
//! what they would serve. One of them keeps the result, and the others join it.
//!
//! ```text
//! found.rs     finds the files, and remembers their state
//! members.rs   decides who takes part, and who gets a place in the new cluster
//! loading.rs   loads the database
//! entries.rs   applies the entries of the log that the database lacks
//! meeting.rs   selects the member whose data the cluster gets
//! asking.rs    the sockets and the file of the meeting
//! ```

mod asking;
mod entries;
mod found;
mod loading;
mod meeting;
mod members;

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use raftkv_etcd_data::{Cluster, Database, Log};
use raftkv_log::disk::RealDisk;
use raftkv_node::recovery::Succession;
use raftkv_protocol::{Address, Revision};
use raftkv_store::history::History;

use super::restore::{self, NewFiles};
use crate::config::{EtcdSettings, HostPort, InvalidAddress};
use crate::error::ServerError;
use crate::logging::excerpt;
use crate::startup::ServerSettings;
use crate::transport::Tls;
pub(super) use asking::BALLOT;
use asking::{Asking, Outcome};
pub(super) use found::{FOUND, Fields};
pub(super) use loading::Source;
use loading::unusable;
use meeting::Report;
use members::Plan;

/// Number of omitted keys of the API v2 that the log names.
const NAMED_V2_KEYS: usize = 20;

/// The part that the other members of etcd's cluster have in an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Others {
    /// They meet this member and keep their places, except for those that `--lost-members` names.
    Meet,
    /// They are dropped, as by etcd's `--force-new-cluster`. This member becomes the only voter, also if it is a
    /// learner.
    Dropped,
}

/// The files of a member of etcd.
pub(super) struct EtcdFiles {
    member: PathBuf,
    database: PathBuf,
    log: PathBuf,
}

/// The result of loading and meeting.
enum Taken {
    Imported(History<RealDisk>),
    /// The node at this address runs the new cluster, which has this revision.
    Elsewhere(Address, Revision),
}

impl EtcdFiles {
    /// Prepares the data directory of a node without a log. Returns the address of the member
    /// to join, if another one has newer data.
    pub(super) fn take_over(
        &self,
        settings: &ServerSettings,
        tls: Option<Arc<Tls>>,
        (etcd, others): (&EtcdSettings, Others),
    ) -> Result<Option<HostPort>, ServerError> {
        let file = self.lock()?;
        let mut database = Database::open(&file).map_err(unusable(&self.database))?;
        let applied = database.applied_index().map_err(unusable(&self.database))?;
        let log = Log::read(&self.log, applied).map_err(unusable(&self.log))?;
        let own = Report {
            cluster: log.cluster,
            member: log.member,
            position: log.position,
        };
        let (source, plan) = self.inspect(&file, log, own, (etcd, others))?;
        // From here on other members rely on the report, so this node must notice if etcd runs again.
        FOUND.replace(&RealDisk::open(&settings.storage.data_dir)?, &Fields::of(own), "")?;
        self.import(settings, tls, source, &plan)
    }

    /// Reads all files of etcd, and writes nothing.
    fn inspect(
        &self,
        file: &File,
        log: Log,
        mut own: Report,
        (etcd, others): (&EtcdSettings, Others),
    ) -> Result<(Source, Plan), ServerError> {
        let snapshots = self.member.join("snap");
        let received = self.received_database(&log)?;
        let path = received.as_ref().unwrap_or(&self.database);
        let file = received.as_ref().map_or_else(|| file.try_clone(), File::open);
        let mut source = Source::of_member(path, file.map_err(unusable(path))?, etcd.omits_unsupported)?;
        let applied = source.database.applied_index().map_err(unusable(path))?;
        source.unapplied = match received {
            None => log.unapplied,
            Some(_) => {
                Log::read(&self.log, applied)
                    .map_err(unusable(&self.log))?
                    .unapplied
            }
        };
        if applied == own.position.index {
            // The database can be ahead of the log.
            own.position.term = own
                .position
                .term
                .max(source.database.applied_term().map_err(unusable(path))?);
        }
        let cluster =
            Cluster::read(&snapshots, &self.log, &mut source.database).map_err(unusable(&self.log))?;
        warn_of_version_2(&cluster);
        let plan = Plan::new(
            (own, cluster),
            &source.corrupt_members()?,
            source.unapplied.is_some(),
            (etcd, others),
        );
        Ok((source, plan.map_err(|problem| self.refusal(problem))?))
    }

    /// The database that the leader has sent, if etcd ended before that file replaced the member's own.
    fn received_database(&self, log: &Log) -> Result<Option<PathBuf>, ServerError> {
        if log.unapplied.is_some() {
            return Ok(None);
        }
        let directory = self.member.join("snap");
        let index_of = |path: PathBuf| {
            let index = path.file_name()?.to_str()?.strip_suffix(".snap.db")?;
            Some((u64::from_str_radix(index, 16).ok()?, path))
        };
        let files = fs::read_dir(&directory).map_err(unusable(&directory))?;
        let files = files.flatten().filter_map(|entry| index_of(entry.path()));
        let newest = files.filter(|(index, _)| *index <= log.position.index).max();
        Ok(newest.map(|(_, path)| path))
    }

    fn import(
        &self,
        settings: &ServerSettings,
        tls: Option<Arc<Tls>>,
        source: Source,
        plan: &Plan,
    ) -> Result<Option<HostPort>, ServerError> {
        let own_revision = source.summary.revision;
        let mut elsewhere = None;
        let created = restore::create(&settings.storage, Succession::Independent, |new| {
            match load_and_meet(new, settings, tls, source, plan)? {
                Taken::Imported(history) => Ok((history, None)),
                Taken::Elsewhere(address, revision) => {
                    elsewhere = Some((address, revision));
                    // An error removes the loaded files.
                    Err(self.refusal("another member is the source".to_owned()))
                }
            }
        });
        let Some((address, revision)) = elsewhere else {
            created?;
            tracing::info!("the data of etcd is imported");
            return Ok(None);
        };
        if revision < own_revision && !plan.view.corrupt.contains(&plan.view.own.member) {
            return Err(self.refusal(format!(
                "it has revision {own_revision}, but the raftkv cluster at {address} has only revision {revision}. If \
                 that cluster has served no client, stop it and remove its data; otherwise move this directory away"
            )));
        }
        tracing::info!(%address, "another member has imported the newest data of etcd");
        address
            .0
            .parse()
            .map(Some)
            .map_err(|error: InvalidAddress| self.refusal(error.to_string()))
    }

    fn refusal(&self, problem: String) -> ServerError {
        unusable(&self.member)(io::Error::other(problem))
    }
}

fn warn_of_version_2(cluster: &Cluster) {
    if !cluster.v2_keys.is_empty() {
        let first: Vec<_> = cluster.v2_keys.iter().take(NAMED_V2_KEYS).map(excerpt).collect();
        tracing::warn!(
            keys = cluster.v2_keys.len(),
            first = first.join(", "),
            "the import omits the keys of the API v2, which raftkv does not serve; they stay in the files of etcd"
        );
    }
}

fn load_and_meet(
    new: &NewFiles<'_>,
    settings: &ServerSettings,
    tls: Option<Arc<Tls>>,
    source: Source,
    plan: &Plan,
) -> Result<Taken, ServerError> {
    let mut member = new.member();
    member.address = settings.network.own_address().into();
    let member_table = plan.member_table(&member);
    if plan.is_alone() {
        return source.load(new, (member, &member_table)).map(Taken::Imported);
    }
    let asking = Asking::new(tls, settings.requests.bounds.question_timeout())?;
    // A member that comes late needs no data of its own.
    if let Some((address, revision)) = asking.find_cluster(&plan.view) {
        return Ok(Taken::Elsewhere(address, revision));
    }
    let loaded = source
        .unapplied
        .is_some()
        .then(|| source.load_and_hash(new, (member, &member_table), plan.needs_hold()));
    let (history, hash) = loaded.transpose()?.unzip();
    let outcome = asking.meet(new, settings.network.listen(), plan.view.clone(), hash)?;
    Ok(match outcome {
        Outcome::Import => Taken::Imported(history.expect("only a member with a hash is selected")),
        Outcome::Join(address, revision) => Taken::Elsewhere(address, revision),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_received_database_is_used_only_if_the_log_needs_and_knows_it() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = directory.path().join("snap");
        fs::create_dir(&snapshots).unwrap();
        let file = |index: u64| snapshots.join(format!("{index:016x}.snap.db"));
        for index in [10, 20, 30] {
            File::create(file(index)).unwrap();
        }
        let files = EtcdFiles {
            member: directory.path().to_owned(),
            database: snapshots.join("db"),
            log: directory.path().join("wal"),
        };
        let mut log = Log::default();
        log.position.index = 25;
        assert_eq!(files.received_database(&log).unwrap(), Some(file(20)));
        log.unapplied = Some(Vec::new());
        assert_eq!(files.received_database(&log).unwrap(), None);
    }
}
