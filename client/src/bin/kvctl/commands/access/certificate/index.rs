//! The file `ca.index`, in which an authority records what it has issued and revoked.
//!
//! A renewal overwrites NAME.pem, so only the index knows all certificates of a name. It repeats the revocations, so
//! that none is lost when somebody replaces ca.crl with an older copy. Serial numbers are hexadecimal:
//!
//! ```text
//! issued 5f03...9a carol
//! revoked 5f03...9a
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The serial number of a certificate.
pub(super) type Serial = Vec<u8>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) issued: BTreeMap<String, BTreeSet<Serial>>,
    pub(super) revoked: BTreeSet<Serial>,
}

impl Index {
    /// The error is the number of a damaged line.
    pub(super) fn parse(text: &str) -> Result<Index, usize> {
        let mut index = Index::default();
        for (number, line) in (1_usize..).zip(text.split_inclusive('\n')) {
            index.read_line(line).ok_or(number)?;
        }
        Ok(index)
    }

    fn read_line(&mut self, line: &str) -> Option<()> {
        // A line without its end may have lost a part of the name or number.
        match Vec::from_iter(line.strip_suffix('\n')?.split_whitespace())[..] {
            ["issued", serial, name] => self.record(name, from_hex(serial)?),
            ["revoked", serial] => self.revoked.insert(from_hex(serial)?),
            _ => return None,
        };
        Some(())
    }

    /// Records a certificate of a name. Returns whether it was unknown.
    pub(super) fn record(&mut self, name: &str, serial: Serial) -> bool {
        self.issued.entry(name.to_owned()).or_default().insert(serial)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, serials) in &self.issued {
            for serial in serials {
                writeln!(f, "issued {} {name}", hex(serial))?;
            }
        }
        self.revoked
            .iter()
            .try_for_each(|serial| writeln!(f, "revoked {}", hex(serial)))
    }
}

pub(super) fn hex(serial: &[u8]) -> String {
    serial.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Serial> {
    let byte = |start| u8::from_str_radix(text.get(start..start + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_read_as_it_was_written_and_damage_is_noticed() {
        let text = "issued 01ff bob\nissued 02 carol\nissued 03 carol\nrevoked 02\n";
        let index = Index::parse(text).unwrap();
        assert_eq!(index.issued["carol"], [vec![2], vec![3]].into());
        assert_eq!(index.to_string(), text);
        assert_eq!(Index::parse("issued 02 carol\nissued 03 car"), Err(2));
        for line in ["revoked 012\n", "revoked xy\n", "issued 02\n", "\0\0\n"] {
            assert_eq!(Index::parse(line), Err(1), "{line:?}");
        }
    }
}
