//! Compares the settings that should be equal on all members.
//!
//! Suppose that A and B keep history for a day, and C for an hour. Nothing shows the slip until C leads, and then the history
//! of all nodes is gone. So each member reports its values to the others, and one that does not have the most common value
//! warns. A member that reports nothing does not count.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{NodeId, NodeMessage};
use raftkv_raft::{self as raft, Time};

use super::Peers;
use super::discovery::TELL_INTERVAL;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Time for which a report counts. It outlasts a few lost ones.
const REPORT_LIFE: Duration = TELL_INTERVAL.saturating_mul(5);

/// The setting whose value is a checksum of a file. A warning does not show that, because anybody can read the status.
const ACCESS: &str = "access";

/// Names of settings, with their values.
type Values = Vec<(String, String)>;

/// A setting in which this node differs from the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DifferingSetting {
    /// The name of its flag, without the dashes.
    pub name: String,
    /// The values and the cure.
    pub warning: String,
}

#[derive(Debug, Default)]
pub(crate) struct SharedSettings {
    /// Checksum of this node's access file, which can change while it runs.
    pub(crate) access_file: Option<u32>,
    reports: BTreeMap<NodeId, (Values, Time)>,
    next_report: Time,
}

impl SharedSettings {
    fn own(&self, shared: &SharedState) -> Values {
        let access = self.access_file.map(|checksum| checksum.to_string());
        let mut values = shared.config.shared.clone();
        values.push((ACCESS.to_owned(), access.unwrap_or_default()));
        values
    }

    fn report(&self, shared: &SharedState, member: NodeId, out: &mut Outbox) {
        let identity = shared.config.introduction.identity;
        let to = shared.address_of(raft::NodeId(member.0));
        if let Some(to) = to.filter(|_| member != identity && !shared.config.shared.is_empty()) {
            let values = self.own(shared);
            out.send(to, NodeMessage::Settings { identity, values });
        }
    }
}

impl Peers {
    /// Repeats the report of this node. It needs no timer, because the announcements have the same interval.
    pub(super) fn report_settings(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let settings = &mut self.settings;
        if now >= settings.next_report {
            settings.next_report = now.after(TELL_INTERVAL);
            settings.reports.retain(|_, (_, at)| now.since(*at) < REPORT_LIFE);
            for member in shared.members.current().everyone() {
                settings.report(shared, member.identity, out);
            }
        }
    }

    /// Notes a report. A node that is new here, or has new values, has just started, and gets an answer at once.
    pub(crate) fn settings_received(
        &mut self,
        shared: &SharedState,
        now: Time,
        (member, values): (NodeId, Values),
        out: &mut Outbox,
    ) {
        if shared.is_member(member) {
            let before = self.settings.reports.insert(member, (values.clone(), now));
            if before.is_none_or(|(before, _)| before != values) {
                self.settings.report(shared, member, out);
            }
        }
    }

    /// The settings for which another value is at least as common among the members as that of this node.
    pub(crate) fn differing_settings(&self, shared: &SharedState, now: Time) -> Vec<DifferingSetting> {
        let differs = |(name, own): (String, String)| {
            let mut holders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for member in &shared.members.current().members {
                let report = self.settings.reports.get(&member.identity);
                let values = report.filter(|(_, at)| now.since(*at) < REPORT_LIFE);
                if let Some((_, value)) =
                    values.and_then(|(values, _)| values.iter().find(|one| one.0 == name))
                {
                    holders.entry(value).or_default().push(&member.name.0);
                }
            }
            let allies = holders.remove(&*own).map_or(0, |names| names.len());
            let is_odd = holders.values().any(|names| names.len() > allies);
            let warning = is_odd.then(|| warning(&name, &own, &holders))?;
            Some(DifferingSetting { name, warning })
        };
        self.settings
            .own(shared)
            .into_iter()
            .filter_map(differs)
            .collect()
    }
}

/// `others` has the members for each other value.
fn warning(name: &str, own: &str, others: &BTreeMap<&str, Vec<&str>>) -> String {
    if name == ACCESS {
        let names = Vec::from_iter(others.values().flatten().copied()).join(", ");
        return format!(
            "the setting {name} differs: the file of this node is not that of {names}. Give all nodes the same file"
        );
    }
    let others = others
        .iter()
        .map(|(value, names)| format!("{value} on {}", names.join(", ")));
    format!(
        "the setting {name} differs: it is {own} on this node, but {}. Give all nodes the same value, and restart those that change",
        Vec::from_iter(others).join(", and ")
    )
}
