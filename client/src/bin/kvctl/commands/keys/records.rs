//! Lists of records on standard output. A list is written in parts, because it may be larger than memory.

use raftkv_client::{Client, KeyValue, Lifetime, Revision, Shape};

use crate::connection::lease_times::LeaseTimes;
use crate::outcome::CommandError;
use crate::output::escape::escaped;
use crate::output::table::Table;
use crate::output::{self, Format, Printed, Reader};

/// Position of the column with the time to live: after the lease, before the value.
const TTL_COLUMN: usize = 5;

/// List that is being printed.
pub(crate) struct Records {
    format: Format,
    shape: Shape,
    with_ttl: bool,
    /// `None` if the times of leases are not wanted or can not be read.
    leases: Option<LeaseTimes>,
    printed: Printed,
    table: Table,
    is_empty: bool,
}

impl Records {
    pub(crate) fn new(client: &Client, format: Format, shape: Shape, with_ttl: bool) -> Records {
        let mut header = output::record_header(shape);
        if with_ttl {
            header.insert(TTL_COLUMN, "TTL");
        }
        Records {
            format,
            shape,
            with_ttl,
            leases: with_ttl.then(|| LeaseTimes::new(client)),
            printed: Printed::default(),
            table: Table::new(&header),
            is_empty: true,
        }
    }

    pub(crate) async fn push(&mut self, kv: &KeyValue, lifetime: Lifetime) -> Result<Reader, CommandError> {
        let lifetime = self.lease_time(kv).await.unwrap_or(lifetime);
        let ttl = self.with_ttl.then(|| ttl_text(kv, lifetime));
        let part = match (self.format, ttl) {
            (Format::Text, None) => output::line(kv, self.shape),
            (Format::Text, Some(ttl)) => {
                let mut cells = vec![escaped(&kv.key).to_string(), ttl];
                cells.extend((self.shape == Shape::Records).then(|| escaped(&kv.record.value).to_string()));
                (cells.join("\t") + "\n").into_bytes()
            }
            (Format::Json, _) => {
                let mut item = output::kv_json(kv, self.shape);
                if let Lifetime::Remaining(remaining) = lifetime {
                    item["remaining_seconds"] = (remaining.as_millis() as f64 / 1000.0).into();
                }
                output::list_item(&item, self.is_empty)
            }
            (Format::Table, ttl) => {
                let mut row = output::record_row(&kv.key, &kv.record, self.shape);
                row.splice(TTL_COLUMN..TTL_COLUMN, ttl);
                self.table.push(row);
                self.table.take_full()
            }
        };
        self.is_empty = false;
        self.printed.push(&part);
        self.printed.write_full()
    }

    /// Returns the remaining time of the key's lease. A failure does not end the list, because a stale read
    /// works without a leader, and the read of a lease does not.
    async fn lease_time(&mut self, kv: &KeyValue) -> Option<Lifetime> {
        match self.leases.as_mut()?.remaining(kv.record.lease?).await {
            Ok(remaining) => remaining.map(Lifetime::Remaining),
            Err(error) => {
                eprintln!("kvctl: cannot read the remaining times of leases: {error}");
                self.leases = None;
                None
            }
        }
    }

    /// Ends a complete list; `at` is the revision that was read.
    pub(crate) fn finish(mut self, at: Option<Revision>) -> Result<(), CommandError> {
        match self.format {
            Format::Text => {}
            Format::Table => self.printed.push(&self.table.take()),
            Format::Json => self.printed.push(&output::list_end(at, self.is_empty)),
        }
        self.printed.write().map(drop)
    }

    /// Ends an incomplete list. A JSON document stays open, so that no program accepts it as complete.
    pub(crate) fn abort(mut self) -> Result<(), CommandError> {
        self.printed.push(&self.table.take_rows());
        self.printed.write().map(drop)
    }
}

/// Formats the remaining time in whole seconds, rounded up.
fn ttl_text(kv: &KeyValue, lifetime: Lifetime) -> String {
    match lifetime {
        Lifetime::Remaining(remaining) => {
            let kind = if kv.record.lease.is_some() { "lease:" } else { "" };
            format!("{kind}{}s", remaining.as_millis().div_ceil(1000))
        }
        Lifetime::Unlimited | Lifetime::Unknown if kv.record.lease.is_some() => "lease".to_owned(),
        Lifetime::Unlimited | Lifetime::Unknown => "-".to_owned(),
    }
}
