//! Filters, order and limit of a read in a transaction of the etcd API.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{Order, Record, Revision};

/// Attribute by which records are sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SortBy {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The revision that created the key.
    CreateRevision,
    /// The revision that last changed the key.
    ModRevision,
    /// The value, bytewise.
    Value,
}

/// The records that a read returns: it filters, then sorts, then applies the limit. The default selects all
/// records in the order of their keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Query {
    /// Past revision to read. A transaction only checks that history contains it, and omits the records.
    pub at: Option<Revision>,
    /// Filter on the revision that created the key.
    pub created: RangeInclusive<Revision>,
    /// Filter on the revision that last changed the key.
    pub modified: RangeInclusive<Revision>,
    /// Attribute to sort by. Records in which it is equal are in ascending order of their keys.
    pub sort_by: SortBy,
    /// Direction of the sort.
    pub order: Order,
    /// Maximum number of records; `None`: all.
    pub limit: Option<u32>,
}

impl Default for Query {
    fn default() -> Query {
        Query {
            at: None,
            created: Query::ANY,
            modified: Query::ANY,
            sort_by: SortBy::Key,
            order: Order::Ascending,
            limit: None,
        }
    }
}

impl Query {
    /// The filter that every revision passes.
    pub const ANY: RangeInclusive<Revision> = Revision(0)..=Revision(u64::MAX);

    /// Returns whether a record passes the filters.
    #[must_use]
    pub fn admits(&self, record: &Record) -> bool {
        self.created.contains(&record.create_revision) && self.modified.contains(&record.mod_revision)
    }

    /// Compares two keys with their records by their positions in the result.
    #[must_use]
    pub fn compare(&self, (a_key, a): (&[u8], &Record), (b_key, b): (&[u8], &Record)) -> Ordering {
        let ascending = match self.sort_by {
            SortBy::Key => a_key.cmp(b_key),
            SortBy::Version => a.version.cmp(&b.version),
            SortBy::CreateRevision => a.create_revision.cmp(&b.create_revision),
            SortBy::ModRevision => a.mod_revision.cmp(&b.mod_revision),
            SortBy::Value => a.value.cmp(&b.value),
        };
        let ordering = match self.order {
            Order::Ascending => ascending,
            Order::Descending => ascending.reverse(),
        };
        ordering.then_with(|| a_key.cmp(b_key))
    }
}
