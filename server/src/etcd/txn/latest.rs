//! The latest records of the single keys in a transaction. One request to the node reads many of them.

use std::vec::IntoIter;

use bytes::Bytes;
use raftkv_protocol::{Answer, Consistency, Header, MAX_PAGE_BYTES, Record, Request, Revision};

use crate::etcd::range::check_response;
use crate::etcd::session::Session;
use crate::etcd::{Result, errors};
use crate::runtime::Reservation;

/// Maximum number of keys in one request, for which the node thread serves no other one.
const KEYS_AT_ONCE: usize = 256;

/// The state of a key at the revision of the header.
pub(super) struct Version {
    pub(super) header: Header,
    pub(super) record: Option<Record>,
}

impl Version {
    /// Returns whether the key certainly had this state at an earlier revision.
    pub(super) fn existed_at(&self, revision: Revision) -> bool {
        let changed = self.record.as_ref().map(|record| record.mod_revision);
        changed.unwrap_or(self.header.revision) <= revision
    }

    /// Memory that is reserved for it.
    pub(super) fn bytes(&self) -> usize {
        value_bytes(self.record.as_ref())
    }
}

fn value_bytes(record: Option<&Record>) -> usize {
    record.map_or(0, |record| record.value.len())
}

/// Reads a list of keys in order, and ahead of their use.
pub(super) struct Latest<'a> {
    session: &'a Session,
    unread: &'a [&'a Bytes],
    /// The rest of the last answer.
    ahead: Option<(Header, IntoIter<Option<Record>>)>,
    at_once: usize,
}

impl<'a> Latest<'a> {
    pub(super) fn new(session: &'a Session, keys: &'a [&'a Bytes]) -> Latest<'a> {
        Latest {
            session,
            unread: keys,
            ahead: None,
            at_once: KEYS_AT_ONCE,
        }
    }

    /// Returns the state of the next key. The memory of all records that it reads is added to `held`.
    pub(super) async fn next(&mut self, consistency: Consistency, held: &mut Reservation) -> Result<Version> {
        if self.ahead.as_ref().is_none_or(|(_, rest)| rest.len() == 0) {
            self.read(consistency, held).await?;
        }
        let (header, rest) = self.ahead.as_mut().ok_or_else(errors::defect)?;
        Ok(Version {
            header: *header,
            record: rest.next().ok_or_else(errors::defect)?,
        })
    }

    async fn read(&mut self, consistency: Consistency, held: &mut Reservation) -> Result<()> {
        let (session, keys) = (self.session, self.admitted_keys(consistency)?);
        let (&first, further) = keys.split_first().ok_or_else(errors::defect)?;
        let read = || async {
            let key = first.clone();
            let mut admitted = session.admitted(Request::Get { key, consistency })?;
            admitted.further_keys = (!further.is_empty()).then(|| further.iter().copied().cloned().collect());
            let (header, answer) = session.service.ask(admitted).await?;
            Result::Ok((header, records_of(keys, answer)?))
        };
        let size = |(_, records): &(Header, Vec<Option<Record>>)| {
            records.iter().map(|record| value_bytes(record.as_ref())).sum()
        };
        let before = held.bytes();
        let (header, records) = held.add(read, size).await?;
        check_response(held)?;
        // The node would look up large values in vain, because an answer ends at the size of a page.
        self.at_once = match held.bytes() - before >= MAX_PAGE_BYTES as usize {
            true => records.len(),
            false => (2 * self.at_once).min(KEYS_AT_ONCE),
        };
        self.unread = &self.unread[records.len()..];
        self.ahead = Some((header, records.into_iter()));
        Ok(())
    }

    /// Checks the keys of the next request. Rate limits count it by the first one, so all have the same limits.
    fn admitted_keys(&self, consistency: Consistency) -> Result<&'a [&'a Bytes]> {
        let (session, keys) = (self.session, &self.unread[..self.unread.len().min(self.at_once)]);
        let mut first = None;
        for (place, &key) in keys.iter().enumerate() {
            session.limits().check_key(key).map_err(errors::of_read)?;
            let key = key.clone();
            let get = session.check(Request::Get { key, consistency })?;
            match &first {
                None => first = Some(get),
                Some(first) if session.service.node.counts_alike(first, &get) => {}
                Some(_) => return Ok(&keys[..place]),
            }
        }
        Ok(keys)
    }
}

/// The state of each of the first keys that an answer covers.
fn records_of(keys: &[&Bytes], answer: Answer) -> Result<Vec<Option<Record>>> {
    Ok(match answer {
        Answer::Found(record) => vec![Some(record)],
        Answer::NotFound => vec![None],
        Answer::Read { record, .. } => vec![record],
        Answer::Range(page) => {
            let mut kvs = page.kvs.into_iter().peekable();
            let covered = keys.iter().take(page.count as usize);
            covered
                .map(|&key| Some(kvs.next_if(|kv| kv.key == *key)?.record))
                .collect()
        }
        other => return Err(errors::unexpected(&other)),
    })
}
