//! Checks of the member table: public ids, URLs and reservations (I31).
//!
//! Each committed configuration must follow from the one before, by a request that the rules allow, or by the
//! rules for nodes that join, move and report their URLs. A refused request has no effect. Each answer shows a
//! committed list, and each refusal has its reason in one.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Answer, ErrorCode, ListedMember, MAX_RESERVATIONS, MemberCommand, MemberId, MemberList,
    MemberTableChange, MemberTableError, MemberTableRequest, NodeName, Promotion, Response, Urls,
};
use raftkv_raft::Entry;
use raftkv_raft::simulation::mark;

use super::Observer;

/// Committed lists and the requests of operators.
#[derive(Debug, Default)]
pub(super) struct MemberTables {
    /// Each committed list with the index of its entry, ascending.
    lists: Vec<(u64, MemberList)>,
    /// Changes by public id, once for each request that is neither refused nor visible in a list.
    open: Vec<MemberTableChange>,
    /// Commands by name. They can explain the same changes of members.
    by_name: Vec<MemberCommand>,
    /// The voters that requests have named.
    switches: Vec<Vec<NodeName>>,
    /// URLs with which the processes were started.
    advertised: Vec<(NodeName, Urls)>,
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct MemberTableRequestSent {
    request: MemberTableRequest,
    /// Index that the node which decides has committed at least.
    floor: u64,
    /// True if the node was still applying its log when it was asked.
    met_a_replay: bool,
}

/// Returns the address in a URL; `None` if it is invalid. Operators draw no other invalid URLs than these.
fn address(url: &str) -> Option<String> {
    let (scheme, address) = url.split_once("://")?;
    (["http", "https"].contains(&scheme) && address.contains(':')).then(|| address.to_lowercase())
}

fn has_address(urls: &[String], wanted: &str) -> bool {
    urls.iter().any(|url| address(url).as_deref() == Some(wanted))
}

/// Returns the peer URLs of all members and reservations.
fn peer_urls(list: &MemberList) -> BTreeMap<MemberId, &Vec<String>> {
    let members = list.members.iter().map(|listed| (listed.id, &listed.urls.peer));
    let reserved = list.reservations.iter().map(|one| (one.id, &one.peer_urls));
    members.chain(reserved).collect()
}

fn member(list: &MemberList, id: MemberId) -> Option<&ListedMember> {
    list.members.iter().find(|listed| listed.id == id)
}

/// Returns all reasons for which a list does not allow a change.
fn objections(list: &MemberList, change: &MemberTableChange) -> Vec<MemberTableError> {
    let (id, urls) = match change {
        MemberTableChange::Reserve(reservation) => (reservation.id, Some(&reservation.peer_urls)),
        MemberTableChange::Update { id, peer_urls } => (*id, Some(peer_urls)),
        MemberTableChange::Promote(id) | MemberTableChange::Remove(id) => (*id, None),
    };
    let all = peer_urls(list);
    let is_taken = |wanted: String| {
        let mut members = list.members.iter();
        members.any(|other| other.id != id && *other.member.address.0 == *wanted)
            || all
                .iter()
                .any(|(other, urls)| *other != id && has_address(urls, &wanted))
    };
    let is_voter = member(list, id).is_some_and(|listed| listed.member.voter);
    let reserved = list.reservations.iter().find(|one| one.id == id);
    let reserved = reserved.map(|one| one.promotion);
    let voters = list.members.iter().filter(|listed| listed.member.voter).count();
    let is_new = matches!(change, MemberTableChange::Reserve(_));
    let promotes = matches!(change, MemberTableChange::Promote(_));
    let rules = [
        (
            MemberTableError::BadUrls,
            urls.is_some_and(|urls| urls.is_empty() || urls.iter().any(|url| address(url).is_none())),
        ),
        (
            MemberTableError::UrlExists,
            urls.into_iter()
                .flatten()
                .filter_map(|url| address(url))
                .any(is_taken),
        ),
        (
            MemberTableError::IdExists,
            is_new && (id.0 == 0 || all.contains_key(&id)),
        ),
        (
            MemberTableError::TooManyReservations,
            is_new && list.reservations.len() >= MAX_RESERVATIONS,
        ),
        (MemberTableError::NotFound, !is_new && !all.contains_key(&id)),
        (
            MemberTableError::NotLearner,
            promotes && (is_voter || reserved == Some(Promotion::CaughtUp)),
        ),
        (
            MemberTableError::NotCaughtUp,
            promotes && reserved == Some(Promotion::Asked),
        ),
        (
            MemberTableError::OnlyVoter,
            matches!(change, MemberTableChange::Remove(_)) && is_voter && voters == 1,
        ),
    ];
    let broken = rules.into_iter().filter(|(_, is_broken)| *is_broken);
    broken.map(|(error, _)| error).collect()
}

/// Returns whether a list can be the reason for a refusal. Two reasons also depend on the state of other nodes.
fn explains(list: &MemberList, change: &MemberTableChange, error: MemberTableError) -> bool {
    let objections = objections(list, change);
    match (error, change) {
        (MemberTableError::NotCaughtUp, MemberTableChange::Promote(_)) if objections.is_empty() => true,
        (
            MemberTableError::NoLiveMajority,
            MemberTableChange::Promote(id) | MemberTableChange::Remove(id),
        ) => objections.is_empty() && member(list, *id).is_some(),
        _ => objections.contains(&error),
    }
}

/// Checks that a switch of the voters changes only the role of a member, and holds each learner.
fn check_switched(old: &ListedMember, new: &ListedMember) -> Result<(), String> {
    let is_held = new.member.voter || new.promotion == Promotion::Asked;
    match is_held && (old.id, &old.urls) == (new.id, &new.urls) {
        true => Ok(()),
        false => Err(format!("a switch has turned {old:?} into {new:?}")),
    }
}

/// Returns whether a list shows the result of a change.
fn shows(list: &MemberList, change: &MemberTableChange) -> bool {
    let urls = peer_urls(list);
    match change {
        MemberTableChange::Reserve(reservation) => urls.contains_key(&reservation.id),
        MemberTableChange::Update { id, peer_urls } => urls.get(id) == Some(&peer_urls),
        MemberTableChange::Promote(id) => member(list, *id).is_some_and(|listed| listed.member.voter),
        MemberTableChange::Remove(id) => !urls.contains_key(id),
    }
}

impl MemberTables {
    /// Returns the member tables of another cluster on the same machines.
    pub(super) fn with_the_same_processes(&self) -> MemberTables {
        MemberTables {
            advertised: self.advertised.clone(),
            ..MemberTables::default()
        }
    }

    /// Likewise for a copy of this cluster that ends with this entry.
    pub(super) fn as_of(&self, index: u64) -> MemberTables {
        MemberTables {
            lists: self
                .lists
                .iter()
                .filter(|(at, _)| *at <= index)
                .cloned()
                .collect(),
            ..self.with_the_same_processes()
        }
    }

    /// Adds a configuration without a check: the first one, or that of a recovered cluster.
    pub(super) fn begin_with(&mut self, entry: &Entry) {
        self.lists = vec![(entry.id.index.get(), listed(entry).1)];
    }

    /// Checks that a change was requested and is allowed. Each request explains one change.
    fn take(&mut self, before: &MemberList, change: &MemberTableChange) -> Result<(), String> {
        let place = self.open.iter().position(|open| open == change);
        let place = place.ok_or_else(|| format!("{change:?} was not requested, or was refused"))?;
        self.open.swap_remove(place);
        match objections(before, change).first() {
            Some(error) => Err(format!("{change:?} had to be refused as {error:?}")),
            None => Ok(()),
        }
    }

    fn was_commanded(&self, is_it: impl Fn(&MemberCommand) -> bool) -> bool {
        self.by_name.iter().any(is_it)
    }

    pub(super) fn was_replace_commanded(&self, of: &NodeName) -> bool {
        self.was_commanded(|command| matches!(command, MemberCommand::Replace { name, .. } if name == of))
    }

    /// Checks the step from one list to the next. `leaving` are voters that the next configuration drops.
    fn check_step(
        &mut self,
        before: &MemberList,
        after: &MemberList,
        leaving: &BTreeSet<MemberId>,
    ) -> Result<(), String> {
        if peer_urls(after).len() != after.members.len() + after.reservations.len() {
            return Err("an id is used twice".to_owned());
        }
        let has_voters = |names: &Vec<NodeName>| {
            after
                .members
                .iter()
                .all(|new| new.member.voter == names.contains(&new.member.name))
        };
        let is_switch = self.switches.iter().any(has_voters);
        for new in &after.members {
            let identity = new.member.identity;
            match before.members.iter().find(|old| old.member.identity == identity) {
                Some(old)
                    if is_switch
                        && (old.member.voter, old.promotion) != (new.member.voter, new.promotion) =>
                {
                    check_switched(old, new)?
                }
                Some(old) => self.check_member(before, old, new)?,
                None => match member(before, new.id) {
                    Some(old) => check_successor(old, new)?,
                    None => self.check_new_member(before, new)?,
                },
            }
        }
        for old in &before.members {
            // A voter is removed in two entries. The first one counts, and the second one leaves no voter out.
            let is_removed =
                leaving.contains(&old.id) || (!old.member.voter && member(after, old.id).is_none());
            let removes = |command: &MemberCommand| match command {
                MemberCommand::Remove { name, .. } | MemberCommand::Replace { name, .. } => {
                    *name == old.member.name
                }
                _ => false,
            };
            if is_removed && !self.was_commanded(removes) {
                self.take(before, &MemberTableChange::Remove(old.id))?;
            }
        }
        for new in &after.reservations {
            match before.reservations.iter().find(|old| old.id == new.id) {
                None => self.take(before, &MemberTableChange::Reserve(new.clone()))?,
                Some(old) if old == new => {}
                Some(old) if old.promotion != new.promotion => return Err(format!("{old:?} has changed")),
                Some(_) => self.take(before, &update(new.id, &new.peer_urls))?,
            }
        }
        let ids = peer_urls(after);
        let mut ended = before
            .reservations
            .iter()
            .filter(|old| !ids.contains_key(&old.id));
        ended.try_for_each(|old| self.take(before, &MemberTableChange::Remove(old.id)))
    }

    fn check_member(
        &mut self,
        before: &MemberList,
        old: &ListedMember,
        new: &ListedMember,
    ) -> Result<(), String> {
        let name = &new.member.name;
        if new.id != old.id || (!new.member.voter && (old.member.voter || new.promotion != old.promotion)) {
            return Err(format!("{name} has another id, role or time of promotion"));
        }
        let promotes = |command: &MemberCommand| matches!(command, MemberCommand::Promote { name: of, .. } if of == name);
        if new.member.voter && old.promotion == Promotion::Asked && !self.was_commanded(promotes) {
            self.take(before, &MemberTableChange::Promote(new.id))?;
            mark("operators: a learner was promoted by its public id");
        }
        let reports = self.advertised.iter().filter(|(of, _)| of == name);
        let reports = Vec::from_iter(reports.map(|(_, urls)| urls));
        if new.urls.client != old.urls.client && !reports.iter().any(|urls| urls.client == new.urls.client) {
            return Err(format!("{name} has never reported its client URLs"));
        }
        let address = &*new.member.address.0;
        if old.member.address != new.member.address {
            let kept: &[String] = if has_address(&old.urls.peer, address) {
                &old.urls.peer
            } else {
                &[]
            };
            return match new.urls.peer == kept {
                true => Ok(()),
                false => Err(format!("{name} has moved, and must have the peer URLs {kept:?}")),
            };
        }
        let is_reported = old.urls.peer.is_empty()
            && has_address(&new.urls.peer, address)
            && reports.iter().any(|urls| urls.peer == new.urls.peer);
        if new.urls.peer == old.urls.peer || is_reported {
            return Ok(());
        }
        mark("operators: the peer URLs of a member were updated");
        self.take(before, &update(new.id, &new.urls.peer))
    }

    /// Checks that a new member takes the reservation for its address, if there is one.
    fn check_new_member(&self, before: &MemberList, new: &ListedMember) -> Result<(), String> {
        let mut reservations = before.reservations.iter();
        let reserved = reservations.find(|one| has_address(&one.peer_urls, &new.member.address.0));
        let (id, peer) = reserved.map_or((MemberId(new.member.identity.0), Vec::new()), |reserved| {
            mark("operators: a node joined through a reservation");
            (reserved.id, reserved.peer_urls.clone())
        });
        let adds = |command: &MemberCommand| match command {
            MemberCommand::Add { name, promotion, .. } => {
                (name, *promotion) == (&new.member.name, new.promotion)
            }
            MemberCommand::Replace { name, .. } => {
                (name, Promotion::CaughtUp) == (&new.member.name, new.promotion)
            }
            _ => false,
        };
        let is_as_asked =
            reserved.is_none_or(|one| one.promotion == new.promotion) || self.was_commanded(adds);
        match (new.id, &new.urls.peer) == (id, &peer) && is_as_asked && !new.member.voter {
            true => Ok(()),
            false => Err(format!(
                "{} has joined with the reservation {reserved:?}",
                new.member.name
            )),
        }
    }
}

/// Checks that an id passes only to a node in the same place; `rejoins.rs` checks the reason.
fn check_successor(old: &ListedMember, new: &ListedMember) -> Result<(), String> {
    match (&old.member.name, &old.member.address) == (&new.member.name, &new.member.address) {
        true => Ok(()),
        false => Err(format!("{} has taken the id of another member", new.member.name)),
    }
}

fn update(id: MemberId, urls: &[String]) -> MemberTableChange {
    let peer_urls = urls.to_vec();
    MemberTableChange::Update { id, peer_urls }
}

/// Decodes a configuration entry: the ids of its leaving voters, and its list.
fn listed(entry: &Entry) -> (BTreeSet<MemberId>, MemberList) {
    let (members, member_table) =
        Membership::decode_with_member_table(&entry.payload).expect("a node has decoded it");
    let leaving = members
        .leaving
        .iter()
        .map(|member| member_table.id_of(member.identity));
    let has_no_successor = |id: &MemberId| {
        members
            .members
            .iter()
            .all(|one| member_table.id_of(one.identity) != *id)
    };
    (
        leaving.filter(has_no_successor).collect(),
        member_table.list(&members),
    )
}

impl Observer {
    /// Checks a committed configuration.
    pub(super) fn member_table_decided(&mut self, entry: &Entry) {
        self.rejoins_decided(entry);
        let Some((_, before)) = self.member_tables.lists.last().cloned() else {
            return self.member_tables.begin_with(entry);
        };
        let (leaving, after) = listed(entry);
        if let Err(what) = self.member_tables.check_step(&before, &after, &leaving) {
            let what = format!("entry {} makes {after:?} of {before:?}: {what}", entry.id);
            self.violate("I31", None, what);
        }
        self.member_tables.lists.push((entry.id.index.get(), after));
    }

    /// Returns the latest committed list.
    pub(crate) fn member_list(&self) -> Option<&MemberList> {
        self.member_tables.lists.last().map(|(_, list)| list)
    }

    /// Records the URLs with which a process starts.
    pub(super) fn note_urls(&mut self, name: &NodeName, urls: &Urls) {
        self.member_tables.advertised.push((name.clone(), urls.clone()));
    }

    /// Records a command by name.
    pub(crate) fn command_sent(&mut self, command: &MemberCommand) {
        if !self.member_tables.by_name.contains(command) {
            self.member_tables.by_name.push(command.clone());
        }
    }

    /// Records a request to make these members the voters.
    pub(crate) fn switch_sent(&mut self, names: &[NodeName]) {
        self.member_tables.switches.push(names.to_vec());
    }

    /// Records a request by public id.
    pub(crate) fn member_table_request_sent(
        &mut self,
        slot: usize,
        request: &MemberTableRequest,
    ) -> MemberTableRequestSent {
        if let MemberTableRequest::Change(change) = request {
            self.member_tables.open.push(change.clone());
        }
        // A deposed leader can refuse a request by an old list.
        let present = self.current.iter().filter_map(|&view| self.views.get(view));
        let commits = present
            .filter(|view| view.leads.is_some())
            .map(|view| view.commit);
        let asked = self.views.get(self.current[slot]);
        MemberTableRequestSent {
            request: request.clone(),
            floor: commits.fold(self.decided.len() as u64, u64::min),
            met_a_replay: asked.is_some_and(|view| view.is_replaying()),
        }
    }

    /// Checks the answer to a request by public id.
    pub(crate) fn member_table_answered(
        &mut self,
        slot: usize,
        call: &MemberTableRequestSent,
        response: &Response,
    ) {
        // An empty node can have joined another cluster while the request waited.
        let Some(view) = self.views.get(self.current[slot]) else {
            return;
        };
        // A restarted node lists no members until it has applied its log (R81). The batch in which it
        // refuses a request can also end that replay.
        let met_a_replay = call.met_a_replay || view.is_replaying();
        if !call.request.is_change() && response.outcome.is_err() && met_a_replay {
            return;
        }
        if let Err(what) = self.check_member_table_answer(call, response) {
            let what = format!("{call:?} got {:?}: {what}", response.outcome);
            self.violate("I31", Some(slot), what);
        }
    }

    fn check_member_table_answer(
        &mut self,
        call: &MemberTableRequestSent,
        response: &Response,
    ) -> Result<(), String> {
        let answer = match &response.outcome {
            Ok(Answer::MemberTable(answer)) => Some(&**answer),
            Ok(_) => return Err("it is of another kind".to_owned()),
            Err(failure) if failure.code == ErrorCode::OutcomeUnknown => {
                mark("operators: a change by public id had an unknown outcome");
                return Ok(());
            }
            Err(_) => None,
        };
        let lists = &self.member_tables.lists;
        let MemberTableRequest::Change(change) = &call.request else {
            return match answer {
                // A node without a cluster has an empty list.
                Some(Ok(list)) if *list == MemberList::default() => Ok(()),
                Some(Ok(list)) => self.check_list(list, lists),
                Some(Err(_)) | None => Err("every node lists the members".to_owned()),
            };
        };
        let since = &lists[lists
            .partition_point(|(index, _)| *index <= call.floor)
            .saturating_sub(1)..];
        match answer {
            Some(Ok(list)) if shows(list, change) => return self.check_list(list, since),
            Some(Ok(_)) => return Err("the list does not show the change".to_owned()),
            Some(Err(error)) if !since.iter().any(|(_, list)| explains(list, change, *error)) => {
                return Err(format!("no list gives this reason: {since:?}"));
            }
            Some(Err(_)) => mark("operators: a change by public id was refused for its reason"),
            None => {}
        }
        let place = self.member_tables.open.iter().position(|open| open == change);
        let place = place.ok_or("it was refused, but has changed the list")?;
        self.member_tables.open.swap_remove(place);
        Ok(())
    }

    /// Checks that a list is one of the committed ones, and that its leader has led.
    fn check_list(&self, list: &MemberList, committed: &[(u64, MemberList)]) -> Result<(), String> {
        let is_it =
            |other: &MemberList| (&other.members, &other.reservations) == (&list.members, &list.reservations);
        if !committed.iter().any(|(_, other)| is_it(other)) {
            return Err(format!("the committed lists are {committed:?}"));
        }
        let has_led = |listed: &ListedMember| {
            let identity = listed.member.identity.0;
            self.leaders
                .values()
                .any(|&view| self.views[view].identity == identity)
        };
        match list.leader.and_then(|id| member(list, id)).is_none_or(has_led) {
            true => Ok(()),
            false => Err("its leader was never elected".to_owned()),
        }
    }
}
