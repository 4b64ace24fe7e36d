//! Lists of keys and their changes, as text, as a table or as JSON.

use serde_json::Value;

use crate::outcome::CommandError;
use crate::output::table::Table;
use crate::output::{Format, Printed, Reader, document};

/// A list in one of the output formats. It is written in parts, because it may be larger than memory.
pub(crate) struct Report {
    format: Format,
    table: Table,
    printed: Printed,
    count: u64,
}

impl Report {
    /// Starts a list with this name in JSON, and these columns in a table.
    pub(crate) fn new(format: Format, name: &str, header: &[&str]) -> Report {
        let mut printed = Printed::default();
        if format == Format::Json {
            printed.push(format!("{{\"{name}\":[").as_bytes());
        }
        Report {
            format,
            table: Table::new(header),
            printed,
            count: 0,
        }
    }

    /// Number of items so far.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Adds an item, in the one of its three forms that is needed.
    pub(crate) fn add(
        &mut self,
        text: impl FnOnce() -> String,
        row: impl FnOnce() -> Vec<String>,
        json: impl FnOnce() -> Value,
    ) {
        let comma = if self.count == 0 { "" } else { "," };
        match self.format {
            Format::Text => self.printed.push(text().as_bytes()),
            Format::Table => self.table.push(row()),
            Format::Json => {
                self.printed.push(comma.as_bytes());
                self.printed.push(document(&json()).trim_ascii_end());
            }
        }
        self.count += 1;
    }

    /// Writes the items so far.
    pub(crate) fn write(&mut self) -> Result<Reader, CommandError> {
        self.printed.push(&self.table.take_full());
        self.printed.write()
    }

    /// Writes the rest. In JSON, the fields of the object `fields` follow the list.
    pub(crate) fn finish(&mut self, fields: &Value) -> Result<(), CommandError> {
        self.printed.push(&self.table.take_rows());
        if self.format == Format::Json {
            self.printed.push(b"],");
            self.printed.push(&document(fields)[1..]);
        }
        self.printed.write().map(drop)
    }
}
