//! The format of a stored undo plan: [`MAGIC`], a record with the subject, and a record for each page.
//! A record is its length and CRC-32C as little-endian `u32`, and a body in postcard.
//!
//! The subject is the cluster and the requested range. If the undo lists its revisions, they and the covered ranges follow.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::UndoSubject;
use crate::block::BlockFormat;
use crate::{ClusterId, DiffPage, KeySpan};

const MAGIC: &[u8] = b"raftkv undo plan 1\n";
const BLOCKS: BlockFormat = BlockFormat::counting_data(u32::MAX);

/// The differences of an undo, in storage that the caller provides.
///
/// The writes of an undo can displace the history that it restores. So all pages are stored before the first
/// write. Times are milliseconds of any one clock.
#[derive(Debug)]
pub struct UndoPlan<S> {
    storage: S,
    /// Position of each page.
    offsets: Vec<u64>,
    /// Position after the last complete record.
    end: u64,
}

impl<S: Read + Write + Seek> UndoPlan<S> {
    /// Starts a plan in empty storage, or continues the plan that it contains after the last complete page.
    ///
    /// # Errors
    /// If the storage fails. `InvalidData` if it contains anything but a plan for this cluster and subject.
    pub fn open(
        mut storage: S,
        cluster: Option<ClusterId>,
        subject: &UndoSubject,
    ) -> io::Result<UndoPlan<S>> {
        let listed = subject
            .revisions
            .as_ref()
            .map(|revisions| (revisions, &subject.spans));
        let listed = listed.map(|listed| encode(&listed)).unwrap_or_default();
        let mut magic = Vec::new();
        storage.rewind()?;
        (&mut storage).take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        let mut plan = UndoPlan {
            storage,
            offsets: Vec::new(),
            end: MAGIC.len() as u64,
        };
        if magic.is_empty() {
            plan.storage.write_all(MAGIC)?;
            plan.append(&[encode(&(cluster, &subject.span)), listed].concat())?;
            return Ok(plan);
        }
        if magic != MAGIC {
            return Err(invalid("the file is not the plan of an undo"));
        }
        match plan.read::<(Option<ClusterId>, KeySpan)>()? {
            ((other, _), _) if other != cluster => return Err(invalid("it belongs to another cluster")),
            ((_, other), _) if other != subject.span => {
                return Err(invalid("it belongs to another key or prefix"));
            }
            (_, other) if other != listed => {
                return Err(invalid(
                    "it belongs to other revisions, or to a user with other rights",
                ));
            }
            _ => {}
        }
        loop {
            plan.end = plan.storage.stream_position()?;
            match plan.read::<(u64, DiffPage)>() {
                Ok(_) => plan.offsets.push(plan.end),
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(plan),
                Err(error) => return Err(error),
            }
        }
    }

    /// The storage of the plan.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// Adds a page that was read at `now_ms`.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn push(&mut self, page: &DiffPage, now_ms: u64) -> io::Result<()> {
        let offset = self.end;
        self.append(&encode(&(now_ms, page)))?;
        self.offsets.push(offset);
        Ok(())
    }

    /// The page with this number, if it is stored, with the times to live that remain at `now_ms`.
    ///
    /// # Errors
    /// If the storage fails or is damaged.
    pub fn page(&mut self, number: usize, now_ms: u64) -> io::Result<Option<DiffPage>> {
        let Some(&offset) = self.offsets.get(number) else {
            return Ok(None);
        };
        self.storage.seek(SeekFrom::Start(offset))?;
        let ((read_ms, mut page), _) = self.read::<(u64, DiffPage)>()?;
        let aged = |remaining_ms: u64| remaining_ms.saturating_sub(now_ms.saturating_sub(read_ms));
        for difference in &mut page.differences {
            difference.before_remaining_ms = difference.before_remaining_ms.map(aged);
            difference.change.remaining_ms = difference.change.remaining_ms.map(aged);
        }
        Ok(Some(page))
    }

    fn append(&mut self, body: &[u8]) -> io::Result<()> {
        let header = BLOCKS.header(body).map_err(io::Error::other)?;
        self.storage.seek(SeekFrom::Start(self.end))?;
        self.storage.write_all(&header)?;
        self.storage.write_all(body)?;
        self.end = self.storage.stream_position()?;
        Ok(())
    }

    /// Reads the next record, and returns it with the rest of its body.
    fn read<T: DeserializeOwned>(&mut self) -> io::Result<(T, Vec<u8>)> {
        let body = BLOCKS.read(&mut self.storage)?.ok();
        let record = body
            .as_ref()
            .and_then(|body| postcard::take_from_bytes(body).ok());
        let (record, rest) = record.ok_or_else(|| invalid("the file is damaged"))?;
        Ok((record, rest.to_vec()))
    }
}

fn encode(record: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(record).expect("plain data always encodes")
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{At, Change, Difference, Revision};

    fn page(remaining_ms: u64) -> DiffPage {
        let change = Change {
            revision: Revision(3),
            record: None,
            remaining_ms: None,
            time_us: None,
            author: None,
        };
        let difference = Difference {
            key: "k".into(),
            before: None,
            before_remaining_ms: Some(remaining_ms),
            change,
        };
        DiffPage {
            from: Revision(2),
            to: Revision(3),
            differences: vec![difference],
            cursor: None,
        }
    }

    fn open(bytes: &[u8]) -> io::Result<UndoPlan<io::Cursor<Vec<u8>>>> {
        let subject = UndoSubject::between(KeySpan::all(), At::Revision(Revision(2)), None);
        UndoPlan::open(io::Cursor::new(bytes.to_vec()), None, &subject)
    }

    #[test]
    fn a_plan_of_version_0_8_opens() {
        let mut stored = MAGIC.to_vec();
        // No cluster and all keys; then a page that was read at time 0, in which revision 3 has deleted `k`.
        for body in [&[0, 0, 0][..], &[0, 2, 3, 1, 1, b'k', 0, 1, 9, 3, 0, 0, 0, 0, 0]] {
            stored.extend(
                [body.len() as u32, crc32c::crc32c(body)]
                    .map(u32::to_le_bytes)
                    .as_flattened(),
            );
            stored.extend(body);
        }
        assert_eq!(open(&stored).unwrap().page(0, 0).unwrap(), Some(page(9)));
    }

    #[test]
    fn the_plan_of_listed_revisions_serves_only_them() {
        let listed = |text: &str| UndoSubject::listed(KeySpan::all(), text.parse().unwrap()).unwrap();
        let stored = UndoPlan::open(io::Cursor::new(Vec::new()), None, &listed("3,5"))
            .unwrap()
            .storage;
        assert!(UndoPlan::open(stored.clone(), None, &listed("5,3")).is_ok());
        assert!(UndoPlan::open(stored.clone(), None, &listed("3-5")).is_err());
        assert!(open(stored.get_ref()).is_err());
    }

    #[test]
    fn the_length_of_a_record_counts_only_its_body() {
        let whole = open(b"").unwrap().storage.into_inner();
        let (header, body) = whole[MAGIC.len()..].split_at(8);
        let golden = [body.len() as u32, crc32c::crc32c(body)].map(u32::to_le_bytes);
        assert_eq!(header, golden.as_flattened());
    }

    #[test]
    fn a_time_to_live_runs_while_the_plan_is_stored() {
        let mut plan = open(b"").unwrap();
        plan.push(&page(500), 1000).unwrap();
        for (now_ms, remaining_ms) in [(900, 500), (1200, 300), (9000, 0)] {
            assert_eq!(plan.page(0, now_ms).unwrap(), Some(page(remaining_ms)));
        }
    }

    #[test]
    fn a_cut_plan_continues_and_a_damaged_page_is_never_used() {
        let mut plan = open(b"").unwrap();
        plan.push(&page(1), 0).unwrap();
        plan.push(&page(2), 0).unwrap();
        let whole = plan.storage.get_ref();
        for length in plan.offsets[1] as usize..whole.len() {
            let mut cut = open(&whole[..length]).unwrap();
            cut.push(&page(2), 0).unwrap();
            assert_eq!(cut.storage.get_ref(), whole);
        }
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(!open(&damaged).is_ok_and(|plan| plan.offsets.len() == 2), "{at}");
        }
    }
}
