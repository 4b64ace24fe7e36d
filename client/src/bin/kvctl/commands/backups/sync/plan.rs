//! The differences between a prefix and its source.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_client::{KeyValue, Lifetime, Revision};

use super::source::{Exemption, Source};
use crate::outcome::Outcome;

/// What a sync does with a key that is not as in the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Create {
        new: Bytes,
    },
    Change {
        old: Bytes,
        new: Bytes,
    },
    Delete {
        old: Bytes,
    },
    /// The source lacks the key, but `--delete` was not given.
    Keep,
    Skip(Exemption),
}

impl Step {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Step::Create { .. } => "create",
            Step::Change { .. } => "change",
            Step::Delete { .. } => "delete",
            Step::Keep => "keep",
            Step::Skip(_) => "skip",
        }
    }

    /// The values before and after the step; `None` if it writes nothing.
    pub(super) fn values(&self) -> Option<(Option<&Bytes>, Option<&Bytes>)> {
        match self {
            Step::Create { new } => Some((None, Some(new))),
            Step::Change { old, new } => Some((Some(old), Some(new))),
            Step::Delete { old } => Some((Some(old), None)),
            Step::Keep | Step::Skip(_) => None,
        }
    }
}

/// What happens to the keys that the source lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Surplus {
    Kept,
    Deleted,
}

/// The steps that make one revision of a prefix equal to the source.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) revision: Revision,
    pub(super) steps: BTreeMap<Bytes, Step>,
    /// The last change of each key that exists and is not exempt. While these stay the same, the plan is valid.
    pub(super) basis: BTreeMap<Bytes, Revision>,
    /// The number of temporary keys for which the source has another value. They are left alone, so the prefix stays unequal.
    pub(super) overridden: u64,
}

impl Plan {
    /// Takes a key of the prefix into account.
    pub(super) fn compare(
        &mut self,
        source: &Source,
        (kv, lifetime): (KeyValue, Lifetime),
        surplus: Surplus,
    ) {
        // The received key keeps a whole read buffer in memory.
        let (key, record) = (Bytes::copy_from_slice(&kv.key), kv.record);
        let mut wanted = source.wanted(&key);
        if record.lease.is_some() || lifetime != Lifetime::Unlimited {
            self.overridden += u64::from(matches!(wanted, Ok(Some(new)) if *new != record.value));
            wanted = Err(Exemption::Temporary);
        }
        if wanted.is_ok() {
            self.basis.insert(key.clone(), record.mod_revision);
        }
        let old = record.value;
        let step = match (wanted, surplus) {
            (Err(exemption), _) => Step::Skip(exemption),
            (Ok(Some(new)), _) if *new == old => return,
            (Ok(Some(new)), _) => Step::Change {
                old,
                new: new.clone(),
            },
            (Ok(None), Surplus::Kept) => Step::Keep,
            (Ok(None), Surplus::Deleted) => Step::Delete { old },
        };
        self.steps.insert(key, step);
    }

    /// Adds the keys that only the source has, after all keys of the prefix were compared.
    pub(super) fn complete(&mut self, source: &Source) {
        for (key, value) in source
            .values
            .iter()
            .filter(|(key, _)| !self.basis.contains_key(*key))
        {
            let step = value.clone().map_or_else(Step::Skip, |new| Step::Create { new });
            self.steps.entry(key.clone()).or_insert(step);
        }
    }

    /// The keys to write, with their new values; `None` deletes the key.
    pub(super) fn writes(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.steps
            .iter()
            .filter_map(|(key, step)| Some((key, step.values()?.1)))
    }

    pub(super) fn has_writes(&self) -> bool {
        self.writes().next().is_some()
    }

    /// The outcome of a sync that has followed this plan, or would follow it.
    pub(super) fn outcome(&self) -> Outcome {
        match self.overridden {
            0 => Outcome::Done,
            _ => Outcome::ConditionFailed,
        }
    }

    /// The numbers of the keys to create, to change, to delete and to keep.
    pub(super) fn totals(&self) -> [u64; 4] {
        ["create", "change", "delete", "keep"]
            .map(|name| self.steps.values().filter(|step| step.name() == name).count() as u64)
    }
}
