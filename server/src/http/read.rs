//! Reads of one key, and the options of all reads: the consistency level, and the revision or time to read.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Consistency, Header, KeySpan, Previous, RangePage, RangeRequest, ReadBasis, Record, Request,
    Revision, Shape,
};

use super::api::{Api, unexpected};
use super::error::HttpError;
use super::number::Seconds;
use super::parameter;
use super::query::{Query, refused};
use super::read_state::ReadState;

/// The options of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadOf {
    pub(super) at: At,
    pub(super) consistency: Consistency,
    pub(super) with_ttl: bool,
}

impl ReadOf {
    /// Reads the options from the query.
    pub(super) fn parse(query: &Query<'_>) -> Result<ReadOf, HttpError> {
        Ok(ReadOf {
            at: at(query)?,
            consistency: consistency(query)?,
            with_ttl: query.is_set(&parameter::WITH_TTL)?,
        })
    }
}

/// The parts of each record that `keys_only` and `count_only` select.
pub(super) fn shape(keys_only: bool, count_only: bool) -> Result<Shape, &'static str> {
    match (keys_only, count_only) {
        (false, false) => Ok(Shape::Records),
        (true, false) => Ok(Shape::KeysOnly),
        (false, true) => Ok(Shape::CountOnly),
        (true, true) => Err("keys_only and count_only exclude each other: give one"),
    }
}

/// The meaning of `previous`.
pub(super) fn previous(is_set: bool) -> Previous {
    match is_set {
        true => Previous::Wanted,
        false => Previous::Unwanted,
    }
}

fn at(query: &Query<'_>) -> Result<At, HttpError> {
    let revision = query.whole(&parameter::REVISION)?;
    let ago_ms = query.duration_ms(&parameter::AGO)?;
    match (revision, ago_ms) {
        (None, None) => Ok(At::Latest),
        (Some(0), None) => Err(refused(
            &parameter::REVISION,
            "is 0; the empty store has revision 1",
        )),
        (Some(revision), None) => Ok(At::Revision(Revision(revision))),
        (None, Some(ago_ms)) => Ok(At::Ago { ago_ms }),
        (Some(_), Some(_)) => Err(HttpError::bad_request(
            "revision and ago exclude each other: give one",
        )),
    }
}

fn consistency(query: &Query<'_>) -> Result<Consistency, HttpError> {
    let max_staleness_ms = query.whole(&parameter::MAX_STALENESS_MS)?;
    let consistency = match query.get(&parameter::CONSISTENCY) {
        None | Some(b"linearizable") => Consistency::Linearizable,
        Some(b"leader_lease") => Consistency::LeaderLease,
        Some(b"stale") => Consistency::Stale,
        Some(_) => {
            let problem = "is not linearizable, leader_lease or stale";
            return Err(refused(&parameter::CONSISTENCY, problem));
        }
    };
    // Only stale reads have a maximum staleness.
    match (consistency, max_staleness_ms) {
        (consistency, None) => Ok(consistency),
        (Consistency::Stale, Some(max_staleness_ms)) => Ok(Consistency::StaleWithin { max_staleness_ms }),
        (_, Some(_)) => Err(HttpError::bad_request(
            "max_staleness_ms requires consistency=stale; other reads are never stale",
        )),
    }
}

/// The remaining time to live of the key at `index` of a page, if it was requested and the key has one.
pub(super) fn remaining(page: &RangePage, index: usize) -> Option<Seconds> {
    page.remaining_ms.as_ref()?.get(index)?.map(Seconds)
}

/// The result of a read.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) header: Header,
    /// `None`: the key does not exist.
    pub(super) record: Option<Record>,
    /// The remaining time to live, if it was requested and the key has one.
    pub(super) remaining: Option<Seconds>,
    /// Method by which the read was served, unless it was linearizable.
    pub(super) basis: Option<ReadBasis>,
    /// The state that was read, unless it was a plain read of the latest.
    pub(super) at: Option<ReadState>,
}

impl Api {
    /// Reads one key.
    pub(super) async fn read(&self, key: &Bytes, of: ReadOf) -> Result<Reading, HttpError> {
        self.limits.check_key(key)?;
        let request = match of.at {
            // Only pages contain times to live.
            At::Latest if !of.with_ttl => Request::Get {
                key: key.clone(),
                consistency: of.consistency,
            },
            at => Request::Range(RangeRequest {
                at,
                consistency: of.consistency,
                with_lifetimes: of.with_ttl,
                ..RangeRequest::new(KeySpan::one(key))
            }),
        };
        let (header, answer) = self.ask(request).await?;
        let remaining = match &answer {
            Answer::Range(page) => remaining(page, 0),
            _ => None,
        };
        let (record, basis, at) = match answer {
            Answer::Found(record) => (Some(record), None, None),
            Answer::NotFound => (None, None, None),
            Answer::Read { record, basis } => (record, Some(basis), None),
            Answer::Range(page) => {
                let (basis, at) = (page.basis, ReadState::of(&page));
                let record = page.kvs.into_iter().next().map(|kv| kv.record);
                (record, basis, Some(at))
            }
            other => return Err(unexpected(&other)),
        };
        Ok(Reading {
            header,
            record,
            remaining,
            basis,
            at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<ReadOf> {
        let query = Query::parse(Some(text), &super::super::handlers::GET).expect(text);
        ReadOf::parse(&query).ok()
    }

    #[test]
    fn a_read_says_what_it_wants_to_be_promised() {
        let consistency = |text| parse(text).map(|of| of.consistency);
        assert_eq!(consistency(""), Some(Consistency::Linearizable));
        assert_eq!(
            consistency("consistency=leader_lease"),
            Some(Consistency::LeaderLease)
        );
        assert_eq!(
            consistency("max_staleness_ms=50&consistency=stale"),
            Some(Consistency::StaleWithin { max_staleness_ms: 50 })
        );
        for wrong in [
            "consistency=eventual",
            "max_staleness_ms=50",
            "consistency=stale&max_staleness_ms=x",
        ] {
            assert_eq!(consistency(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_read_may_be_of_the_past() {
        let at = |text| parse(text).map(|of| of.at);
        assert_eq!(at(""), Some(At::Latest));
        assert_eq!(at("revision=7"), Some(At::Revision(Revision(7))));
        assert_eq!(at("ago=5m"), Some(At::Ago { ago_ms: 300_000 }));
        for wrong in ["revision=0", "revision=x", "ago=5", "revision=7&ago=5m"] {
            assert_eq!(at(wrong), None, "{wrong}");
        }
    }
}
