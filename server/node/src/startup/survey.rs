//! Reads a data directory, and changes nothing. It does not read all tables, so its time depends only on the log.

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_log::membership::Membership;
use raftkv_log::{Log, LogError, ReadableLog, SurveyedLog, is_segment};
use raftkv_protocol::{ClusterId, Member, NodeId};
use raftkv_raft::Index;
use raftkv_replica::{DamageRecord, Fence, Origin, Quarantine, RemainingFiles, Restored, RestoredLog};
use raftkv_store::history::{History, store_of};
use raftkv_store::snapshot::{current_copy, metadata_copies};
use raftkv_store::{Checkpoint, StoreError, StoreNumber, current_store};

use super::decide::{self, Facts, Identity, State, Unfinished};
use super::files::{self, GIVEN_UP, MOVING, base_directory, store_of_base};
use super::recovery_mark::{self, Stage};
use super::{Directory, Fault, Purpose, Settings};
use crate::data_directory::identity::{self, IdentityError};
use crate::data_directory::{damage_record, fence, origin, quarantine};

/// A store, and the metadata of its last flush.
type Surveyed = (StoreNumber, Option<Checkpoint>);

/// The repairs that this start has made. Each is made once, so that the loop ends.
#[derive(Debug, Default)]
pub(super) struct Tried {
    pub(super) has_cut_log: bool,
    pub(super) has_given_up_history: bool,
    pub(super) has_restored_identity: bool,
    pub(super) has_opened: bool,
    /// Damage that only the opening of the state has shown.
    pub(super) state: Option<Fault>,
}

/// The facts, and what the steps need of the files.
pub(super) struct Survey<D: Directory> {
    pub(super) facts: Facts,
    /// The faults in the order in which they are reported. One that blocks the start is first.
    faults: Vec<Fault>,
    pub(super) entries: Vec<String>,
    /// 0 unless the identity is intact.
    pub(super) identity: NodeId,
    pub(super) origin: Option<Origin>,
    pub(super) quarantine: Option<Quarantine>,
    pub(super) fence: Option<Fence>,
    pub(super) record: DamageRecord,
    pub(super) log: Option<SurveyedLog<D::Disk>>,
    pub(super) store: StoreNumber,
    pub(super) flushed: Option<Checkpoint>,
    /// The last entry of a damaged state, if the log is damaged too and another voter is known.
    pub(super) flushed_by_copy: Option<Index>,
    /// The node on an empty store, if the state is replaceable.
    pub(super) stand_in: Option<Restored>,
    /// Whether the fault is one that a later survey would find too.
    pub(super) shows_the_fault: bool,
}

impl<D: Directory> Survey<D> {
    /// An error of the disk counts only if a second survey meets one too.
    pub(super) fn of(directory: &D, settings: &Settings, tried: &mut Tried) -> Survey<D> {
        let survey = Survey::once(directory, settings, tried);
        match survey.shows_the_fault && survey.faults.iter().any(Fault::is_read_error) {
            true => Survey::once(directory, settings, tried),
            false => survey,
        }
    }

    /// The most important fault.
    pub(super) fn refusal(&mut self) -> Fault {
        self.faults.remove(0)
    }

    fn once(directory: &D, settings: &Settings, tried: &mut Tried) -> Survey<D> {
        let mut survey = Survey {
            facts: Facts::default(),
            faults: Vec::new(),
            entries: Vec::new(),
            identity: NodeId(0),
            origin: None,
            quarantine: None,
            fence: None,
            record: DamageRecord::default(),
            log: None,
            store: StoreNumber::FIRST,
            flushed: None,
            flushed_by_copy: None,
            stand_in: None,
            shows_the_fault: tried.state.is_none(),
        };
        if let Err(fault) = survey.read(directory, settings, tried) {
            survey.facts.is_blocked = true;
            survey.faults.insert(0, fault);
        }
        survey
    }

    /// Notes damage, and returns `None` for it. Any other fault ends the survey.
    fn unless_damaged<T>(&mut self, read: Result<T, impl Into<Fault>>) -> Result<Option<T>, Fault> {
        match read.map_err(Into::into) {
            Err(fault) if fault.is_damage() => {
                self.faults.push(fault);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    fn read(&mut self, directory: &D, settings: &Settings, tried: &mut Tried) -> Result<(), Fault> {
        let disk = directory.disk();
        self.entries = directory.entries().map_err(files::failed(directory, "listing"))?;
        self.facts.unfinished = match recovery_mark::read(disk)?.map(|mark| mark.stage) {
            Some(Stage::Log | Stage::Base) => Some(Unfinished::Recovery),
            Some(Stage::Restore) => Some(Unfinished::Restore),
            Some(Stage::Superseded) => Some(Unfinished::Emptying),
            None => self.has(MOVING).then_some(Unfinished::Move),
        };
        match self.facts.unfinished {
            None => {}
            Some(Unfinished::Recovery) if settings.purpose == Purpose::Recover => {}
            Some(Unfinished::Recovery) => return Err(Fault::RecoveryUnfinished),
            Some(Unfinished::Restore | Unfinished::Emptying) => return Err(Fault::RestoreUnfinished),
            Some(Unfinished::Move) => return Ok(()),
        }
        self.read_identity(disk, settings)?;
        self.read_marks(disk)?;
        let log_faults = self.faults.len();
        self.read_log(disk, settings)?;
        self.read_state(directory, tried)?;
        let has_voters = |flushed: Option<&Checkpoint>| {
            let members = members_in(disk, flushed);
            members
                .iter()
                .any(|member| member.voter && member.name != settings.name)
        };
        if matches!(
            self.faults.get(log_faults),
            Some(Fault::Log(LogError::Damaged { .. }))
        ) && self.log.is_none()
            && !tried.has_cut_log
        {
            if self.facts.state == State::Damaged && has_voters(None) {
                let copy = current_store(disk)
                    .ok()
                    .and_then(|store| current_copy(disk, store));
                self.flushed_by_copy = copy.map(|copy| copy.applied.index);
            }
            let flushed = self.flushed.as_ref().map(|flushed| flushed.applied.index);
            if let Some(flushed) = flushed.or(self.flushed_by_copy)
                && self.unless_damaged(Log::can_cut_damaged(disk, self.identity, flushed))? == Some(true)
            {
                self.facts.log = decide::Log::Cuttable;
            }
        }
        self.facts.knows_others =
            settings.has_contacts || (!self.faults.is_empty() && has_voters(self.flushed.as_ref()));
        Ok(())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry == name)
    }

    /// Returns whether a mark says that the state can differ from that of the other members.
    fn is_state_doubted(&self) -> bool {
        self.has("quarantine") || self.has(fence::NAME)
    }

    fn read_identity(&mut self, disk: &D::Disk, settings: &Settings) -> Result<(), Fault> {
        self.facts.identity = match self.unless_damaged(identity::load(disk))? {
            None => owner_of_intact_log(disk, settings).map_or(Identity::Damaged, Identity::InTheLog),
            Some(None) if self.has(GIVEN_UP) => {
                self.faults.push(Fault::Behind);
                Identity::GivenUp
            }
            Some(None) if self.entries.iter().any(|name| is_segment(name)) => {
                self.faults.push(IdentityError::LogWithoutIdentity.into());
                owner_of_intact_log(disk, settings).map_or(Identity::Damaged, Identity::InTheLog)
            }
            Some(None) => Identity::Missing,
            Some(Some((identity, found))) if found != settings.name => {
                // Only this file is another node's. A whole directory of another node is a mistake of the operator.
                let Err(foreign @ LogError::Foreign { .. }) =
                    Log::survey(disk.clone(), settings.log, identity)
                else {
                    let expected = settings.name.clone();
                    return Err(IdentityError::OtherName { found, expected }.into());
                };
                self.faults.push(foreign.into());
                Identity::Damaged
            }
            Some(Some((identity, _))) => {
                self.identity = identity;
                Identity::Intact
            }
        };
        Ok(())
    }

    fn read_marks(&mut self, disk: &D::Disk) -> Result<(), Fault> {
        let quarantine = self.unless_damaged(quarantine::load(disk))?;
        let origin = self.unless_damaged(origin::load(disk))?;
        let fence = self.unless_damaged(fence::load(disk))?;
        self.facts.has_damaged_mark = quarantine.is_none() || origin.is_none() || fence.is_none();
        self.fence = fence.flatten();
        (self.quarantine, self.origin) = (quarantine.flatten(), origin.flatten());
        self.record = damage_record::load(disk, self.identity)?;
        Ok(())
    }

    fn read_log(&mut self, disk: &D::Disk, settings: &Settings) -> Result<(), Fault> {
        let surveyed = match self.facts.identity {
            Identity::Intact | Identity::Missing => {
                self.unless_damaged(Log::survey(disk.clone(), settings.log, self.identity))?
            }
            Identity::Damaged | Identity::InTheLog(_) | Identity::GivenUp => None,
        };
        self.facts.log = match &surveyed {
            None => decide::Log::Damaged,
            Some(None) => decide::Log::Missing,
            Some(Some(_)) => decide::Log::Intact,
        };
        self.log = surveyed.flatten();
        let end = self
            .log
            .as_ref()
            .map(|log| (log.owner().cluster, log.last().index));
        self.facts.is_unused_restore = self
            .origin
            .is_some_and(|origin| Some((origin.cluster, origin.last)) == end);
        Ok(())
    }

    fn read_state(&mut self, directory: &D, tried: &mut Tried) -> Result<(), Fault> {
        let disk = directory.disk();
        let log_base = self.log.as_ref().map(|log| log.base().index);
        let state = tried
            .state
            .take()
            .map_or_else(|| state_in(directory, log_base), Err)
            .and_then(|state| self.of_own_cluster(state));
        let Some((store, flushed)) = self.unless_damaged(state)? else {
            return self.find_placeholder(disk);
        };
        match History::survey(disk, store, flushed.as_ref()) {
            Err(error) if flushed.is_some() && is_of_history(&error) && !tried.has_given_up_history => {
                self.faults.push(error.into());
                self.facts.state = State::DamagedHistory;
            }
            surveyed => {
                if self.unless_damaged(surveyed)?.is_none() {
                    return self.find_placeholder(disk);
                }
            }
        }
        let applied = flushed.as_ref().map(|flushed| flushed.applied);
        let covered = match &self.log {
            Some(log) => log.check_against(applied).map_err(Fault::from),
            None if self.facts.log == decide::Log::Missing && applied.is_some() => {
                Err(Fault::StateWithoutLog)
            }
            None => Ok(()),
        };
        if self.unless_damaged(covered)?.is_none() {
            self.facts.log = decide::Log::Damaged;
        }
        let is_doubted = self.is_state_doubted() || self.record.store >= Some(store);
        self.facts.sound_state_of = flushed.as_ref().and_then(cluster_of).filter(|_| !is_doubted);
        (self.store, self.flushed) = (store, flushed);
        Ok(())
    }

    /// Refuses the state of another cluster than that of the log. After a recovery, the log has the change between them.
    fn of_own_cluster(&self, state: Surveyed) -> Result<Surveyed, Fault> {
        if let (Some(log), (store, Some(flushed))) = (&self.log, &state)
            && let Some(theirs) = cluster_of(flushed)
            && let ours = log.owner().cluster
            && theirs != ours
            && (RestoredLog::of_surveyed(log).configurations.iter())
                .all(|entry| entry.id.index <= flushed.applied.index)
        {
            return Err(Fault::from(StoreError::Damaged {
                file: base_directory(*store),
                offset: 0,
                what: format!("it belongs to cluster {theirs}, but the log to cluster {ours}"),
            }));
        }
        Ok(state)
    }

    /// Checks whether the node can run without its damaged state.
    fn find_placeholder(&mut self, disk: &D::Disk) -> Result<(), Fault> {
        self.facts.state = State::Damaged;
        let Some(log) = &self.log else { return Ok(()) };
        let highest = self.entries.iter().filter_map(|name| store_of_base(name)).max();
        self.store = self.record.stand_in(current_store(disk).ok(), highest);
        let owner = (log.owner().cluster, self.identity);
        self.stand_in = Restored::without_state(
            RestoredLog::of_surveyed(log),
            owner,
            self.store,
            metadata_copies(disk)?,
        );
        if self.stand_in.is_some() {
            self.facts.state = State::Replaceable;
        }
        Ok(())
    }
}

/// The current store and its checkpoint. The log must begin at the end of that state, or before.
pub(super) fn state_in<D: Directory>(directory: &D, log_base: Option<Index>) -> Result<Surveyed, Fault> {
    let store = current_store(directory.disk())?;
    let flushed = directory.survey_base(store)?;
    let applied = flushed
        .as_ref()
        .map_or(Index::FIRST, |flushed| flushed.applied.index);
    match log_base.filter(|base| *base > applied) {
        None => Ok((store, flushed)),
        Some(base) => Err(Fault::StateBeforeLog {
            directory: directory.path().join(base_directory(store)),
            applied: applied.get(),
            starts_after: base.get(),
        }),
    }
}

fn is_of_history(error: &StoreError) -> bool {
    matches!(error, StoreError::Damaged { file, .. } if store_of(file).is_some())
}

fn cluster_of(flushed: &Checkpoint) -> Option<ClusterId> {
    Some(
        Membership::decode(&flushed.configurations.last()?.payload)
            .ok()?
            .cluster,
    )
}

/// The latest list of members that is readable in the log, the state, or the copies of its metadata.
pub fn members_in(disk: &impl Disk, flushed: Option<&Checkpoint>) -> Vec<Member> {
    let membership = last_configuration(disk, flushed).and_then(|payload| Membership::decode(&payload).ok());
    membership
        .map(|membership| membership.members)
        .unwrap_or_default()
}

/// The readable part of files that a node cannot use; `None`: they name no cluster.
pub(super) fn remains_in<D: Directory>(disk: &D::Disk, survey: &Survey<D>) -> Option<RemainingFiles> {
    let flushed = survey.flushed.as_ref();
    let membership = Membership::decode(&last_configuration(disk, flushed)?).ok()?;
    let in_log = ReadableLog::survey(disk).ok().and_then(|log| log.last_readable());
    let in_state = flushed.map(|flushed| (flushed.applied.term.0, flushed.applied.index.get()));
    let last = in_log.max(in_state).unwrap_or_default();
    Some(RemainingFiles {
        membership,
        last,
        // A node that was behind may have applied entries that were never committed.
        is_state_trusted: !survey.is_state_doubted() && survey.facts.identity != Identity::GivenUp,
    })
}

/// The owner of the log, if that is intact after the last flush, and gives it the name of this node.
fn owner_of_intact_log(disk: &impl Disk, settings: &Settings) -> Option<NodeId> {
    let owner = ReadableLog::survey(disk).ok()?.owner?.node;
    if !matches!(Log::survey(disk.clone(), settings.log, owner), Ok(Some(_))) {
        let flushed = current_copy(disk, current_store(disk).ok()?)?.applied.index;
        Log::can_cut_damaged(disk, owner, flushed).ok()?.then_some(())?;
    }
    let is_this_node = |member: &Member| member.identity == owner && member.name == settings.name;
    members_in(disk, None).iter().any(is_this_node).then_some(owner)
}

/// The payload of the latest configuration that is readable.
pub(super) fn last_configuration(disk: &impl Disk, flushed: Option<&Checkpoint>) -> Option<Bytes> {
    let log = ReadableLog::survey(disk).ok();
    let in_log = log.iter().filter_map(|log| log.configurations.last());
    let copies = metadata_copies(disk).unwrap_or_default();
    let in_state = copies
        .iter()
        .chain(flushed)
        .filter_map(|flushed| flushed.configurations.last());
    let latest = in_log
        .map(|entry| (entry.id.index, &entry.payload))
        .chain(in_state.map(|stored| (stored.id.index, &stored.payload)))
        .max_by_key(|(index, _)| *index);
    latest.map(|(_, payload)| payload.clone())
}

/// Returns whether the owner of the log has become a voter, as far as the files show.
pub(super) fn was_voter(disk: &impl Disk, flushed: Option<&Checkpoint>) -> bool {
    let owner = ReadableLog::survey(disk).ok().and_then(|log| log.owner);
    let is_owner = |member: &Member| Some(member.identity) == owner.map(|owner| owner.node);
    members_in(disk, flushed)
        .iter()
        .any(|member| member.voter && is_owner(member))
}
