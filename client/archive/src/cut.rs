//! Decides which changes, leases and users belong to the state at a target.
//!
//! The keys are exact: a revision is included completely or not at all. Leases and users have no revisions, so they
//! are those of the last sample before the target. The first later sample adds the leases of newer keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::archive::{ArchivedChange, Moment, Source, StateSummary};
use raftkv_protocol::{ArchivedLease, ClusterVersion, LeaseId, Revision};

use super::format::{Sample, Segment};
use super::plan::{Chain, Pass, Point, Target};
use super::sealing::Seal;

/// Time to live of a lease that began and ended between two samples, in milliseconds.
pub(crate) const UNSEEN_LEASE_MS: u64 = 60_000;

/// The state so far, without its keys.
#[derive(Debug)]
pub(crate) struct Cut {
    /// The place of the target, if it is a time.
    pass: Option<Pass>,
    /// False for the newest state, whose end only the last segment shows.
    is_past: bool,
    source: Source,
    /// Span, seal and revision of the full backup.
    span: u64,
    seal: Option<Seal>,
    base: Revision,
    /// The highest revision that can belong to the state.
    limit: Revision,
    /// The last revision whose changes are included so far, at least in part.
    begun: Revision,
    /// The last complete one.
    revision: Revision,
    /// The number of the last segment that lies completely within the state.
    pub(crate) included: u64,
    /// The last moment within the state, and the first after it.
    moment: Option<Moment>,
    beyond: Option<Moment>,
    is_reached: bool,
    cluster_version: ClusterVersion,
    last_id: u64,
    leases: BTreeMap<LeaseId, ArchivedLease>,
    users: Vec<(Bytes, Bytes)>,
    /// New leases of the first sample after the target, ascending.
    later: Option<Vec<ArchivedLease>>,
}

impl Cut {
    pub(crate) fn new(chain: &Chain, target: Target) -> Cut {
        let (limit, pass) = match target {
            Target::Newest => (chain.end().revision, None),
            Target::Revision(revision) => (revision, None),
            Target::Pass(pass) => (pass.revision.max(chain.backup.revision), Some(pass)),
            Target::Time(_) => unreachable!("an extract first finds the place of a time"),
        };
        Cut {
            pass,
            is_past: target != Target::Newest,
            source: chain.backup.source,
            span: chain.backup.span,
            seal: chain.backup.seal,
            base: chain.backup.revision,
            limit,
            included: 0,
            begun: Revision(0),
            revision: Revision(0),
            moment: None,
            beyond: None,
            is_reached: false,
            cluster_version: ClusterVersion::V1,
            last_id: 0,
            leases: BTreeMap::new(),
            users: Vec::new(),
            later: None,
        }
    }

    /// Takes the next segment of the chain. Returns its changes that the full backup lacks and the state has.
    pub(crate) fn take(&mut self, segment: Segment) -> Result<Vec<ArchivedChange>, &'static str> {
        let (header, mut changes, sample) = (segment.header, segment.body.changes, segment.body.sample);
        let is_first = self.moment.is_none();
        if (header.source, header.span) != (self.source, self.span)
            || is_first && header.seal != self.seal
            || is_first && !sample.as_ref().is_some_and(|sample| sample.is_complete)
        {
            return Err("it does not belong to the full backup");
        }
        changes.retain(|change| self.includes(change) && change.revision > self.base);
        let through = header.through.revision;
        if !self.is_reached {
            self.revision = through.min(self.limit);
            let is_late = !is_first && through >= self.base && self.is_after_target(header.number);
            self.is_reached = through > self.limit || is_late && self.begun <= through;
        }
        match sample {
            Some(sample) if self.is_reached => {
                self.beyond.get_or_insert(sample.moment);
                self.later
                    .get_or_insert(ArchivedLease::joined(sample.granted, sample.callers));
            }
            Some(sample) => self.apply(sample),
            None => {}
        }
        if !self.is_reached {
            self.included = header.number;
        }
        Ok(changes)
    }

    fn is_after_target(&self, segment: u64) -> bool {
        self.pass.is_some_and(|pass| segment >= pass.later)
    }

    fn includes(&mut self, change: &ArchivedChange) -> bool {
        if !self.is_reached && change.revision != self.begun {
            if change.revision > self.limit {
                (self.is_reached, self.beyond) = (true, Some(change.moment));
                self.revision = Revision(change.revision.0 - 1).min(self.limit);
            } else {
                (self.begun, self.moment) = (change.revision, Some(change.moment));
            }
        }
        !self.is_reached
    }

    fn apply(&mut self, sample: Sample) {
        if sample.is_complete {
            self.leases.clear();
        }
        for id in &sample.ended {
            self.leases.remove(id);
        }
        let granted = ArchivedLease::joined(sample.granted, sample.callers);
        self.leases
            .extend(granted.into_iter().map(|lease| (lease.id, lease)));
        if let Some(users) = sample.users {
            self.users = users;
        }
        self.moment = Some(sample.moment);
        (self.cluster_version, self.last_id) = (sample.cluster_version, sample.last_id);
    }

    /// Returns whether the segments so far contain the state. Later ones can still improve its leases and users.
    pub(crate) fn has_state(&self) -> bool {
        let has_tables = self.pass.is_none() || self.is_after_target(self.included + 1);
        self.is_reached || self.is_past && self.revision == self.limit && self.moment.is_some() && has_tables
    }

    /// Returns whether later segments have no effect.
    pub(crate) fn is_done(&self) -> bool {
        self.later.is_some()
    }

    pub(crate) fn point(&self) -> Point {
        Point {
            revision: self.revision,
            time_us: match self.pass {
                Some(pass) => pass.time_us,
                None => self.moment.map_or(0, |moment| moment.time_us),
            },
        }
    }

    /// The rows of users, roles and tokens.
    pub(crate) fn users(&self) -> &[(Bytes, Bytes)] {
        &self.users
    }

    /// Replaces those rows. A cluster that was raised later needs the first version that has users.
    pub(crate) fn replace_users(&mut self, rows: Vec<(Bytes, Bytes)>) {
        self.users = rows;
        self.cluster_version = self.cluster_version.max(ClusterVersion::V2);
    }

    /// Log time of the state. It pauses without a leader, so the next known moment limits it.
    pub(crate) fn log_time_us(&self) -> u64 {
        let Some(moment) = self.moment else { return 0 };
        let passed_us = self.point().time_us.saturating_sub(moment.time_us);
        let max_us = self.beyond.map_or(u64::MAX, |beyond| beyond.log_time_us);
        moment.log_time_us + passed_us.min(max_us.saturating_sub(moment.log_time_us))
    }

    /// Adds the lease of a key of the state, unless the last sample has it.
    pub(crate) fn need_lease(&mut self, id: LeaseId) {
        let later = self.later.as_deref().unwrap_or_default();
        self.leases.entry(id).or_insert_with(|| {
            let found = later.binary_search_by_key(&id, |lease| lease.id);
            let (ttl_ms, caller) = (UNSEEN_LEASE_MS, None);
            found.map_or(ArchivedLease { id, ttl_ms, caller }, |at| later[at])
        });
    }

    /// The leases, and the summary of a state with this many keys.
    pub(crate) fn finish(self, keys: u64) -> (Vec<ArchivedLease>, StateSummary) {
        let summary = StateSummary {
            source: self.source,
            revision: self.revision,
            log_time_us: self.log_time_us(),
            cluster_version: self.cluster_version,
            last_id: self.last_id,
            items: keys + self.leases.len() as u64,
            users: self.users,
        };
        (self.leases.into_values().collect(), summary)
    }
}
