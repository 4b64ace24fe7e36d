//! The parts of watches. Each exists once, and is encoded once for each protocol, however many
//! watches receive it. All of them count towards the budget of the node until the last socket has sent them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use raftkv_protocol::{Revision, WatchEvent, WatchPart};

use crate::sync::AtomicU64;

/// Size from which a part is compared with those that are still in use, in bytes.
const COMPARED_BYTES: u64 = 4 << 10;

/// A protocol in which parts are sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    Grpc,
    Gateway,
    EventStream,
    Native,
}

/// The complete message for the first receiver of a part.
#[derive(Debug)]
pub(crate) struct Encoded {
    pub(crate) message: Bytes,
    /// Length of its beginning, which can differ between receivers.
    pub(crate) head_bytes: usize,
}

/// A share of the budget, until it is dropped.
#[derive(Debug)]
struct Share {
    total: Arc<AtomicU64>,
    bytes: AtomicU64,
}

impl Share {
    fn new(total: &Arc<AtomicU64>, bytes: u64) -> Share {
        let share = Share {
            total: total.clone(),
            bytes: AtomicU64::new(0),
        };
        share.add(bytes);
        share
    }

    fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        self.total.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// An encoding, which send buffers can hold longer than its part exists.
struct Counted {
    message: Box<[u8]>,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

/// A part and its encodings.
#[derive(Debug)]
pub(crate) struct SharedPart {
    pub(crate) part: WatchPart,
    /// Bytes of its keys and values.
    pub(crate) credit_bytes: u64,
    forms: [OnceLock<Encoded>; 4],
    share: Share,
    _events: Share,
}

impl SharedPart {
    /// The encoding in a protocol. Only the first caller runs `encode`, which returns the message and the length of
    /// its head.
    pub(crate) fn encoded(&self, form: Form, encode: impl FnOnce() -> (Vec<u8>, usize)) -> &Encoded {
        self.forms[form as usize].get_or_init(|| {
            let (message, head_bytes) = encode();
            let counted = Counted {
                _share: Share::new(&self.share.total, message.len() as u64),
                message: message.into(),
            };
            Encoded {
                message: Bytes::from_owner(counted),
                head_bytes,
            }
        })
    }

    /// Counts memory of the queues that refer to this part.
    pub(super) fn add_references(&self, bytes: usize) {
        self.share.add(bytes as u64);
    }
}

/// First key, first and last revision, and size of a part. Parts that agree in these are almost always equal.
type Outline = (Bytes, Revision, Revision, u64);

/// The parts that are in use.
#[derive(Debug, Default)]
pub(crate) struct SharedParts {
    total: Arc<AtomicU64>,
    /// Number of the events in all parts.
    events: Arc<AtomicU64>,
    by_outline: BTreeMap<Outline, Weak<SharedPart>>,
    /// Number of entries at which those of dropped parts are removed.
    cleanup_at: usize,
}

impl SharedParts {
    pub(super) fn counting(events: Arc<AtomicU64>) -> SharedParts {
        SharedParts {
            events,
            ..SharedParts::default()
        }
    }

    /// Memory of all parts and their encodings, in bytes.
    pub(super) fn held_bytes(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Copies a part, so that a slow reader does not keep a whole batch in memory. If an equal part is still in
    /// use, it is returned instead: lagging watches continue at different moments, but often at the same revision.
    pub(crate) fn share(&mut self, part: &WatchPart, size_bytes: u64) -> Arc<SharedPart> {
        let Some(first) = part.events.first().filter(|_| size_bytes >= COMPARED_BYTES) else {
            return self.copy(part, size_bytes);
        };
        let key = Bytes::copy_from_slice(first.key());
        let outline = (key, first.revision(), part.through, size_bytes);
        let known = self.by_outline.get(&outline).and_then(Weak::upgrade);
        if let Some(equal) = known.filter(|known| known.part == *part) {
            return equal;
        }
        if self.by_outline.len() >= self.cleanup_at {
            self.by_outline.retain(|_, part| part.strong_count() > 0);
            self.cleanup_at = 2 * self.by_outline.len() + 64;
        }
        let shared = self.copy(part, size_bytes);
        self.by_outline.insert(outline, Arc::downgrade(&shared));
        shared
    }

    fn copy(&self, part: &WatchPart, size_bytes: u64) -> Arc<SharedPart> {
        Arc::new(SharedPart {
            part: WatchPart {
                events: part.events.iter().map(owned).collect(),
                ..*part
            },
            credit_bytes: part.credit_bytes(),
            forms: Default::default(),
            share: Share::new(&self.total, size_of::<SharedPart>() as u64 + size_bytes),
            _events: Share::new(&self.events, part.events.len() as u64),
        })
    }
}

fn owned(event: &WatchEvent) -> WatchEvent {
    let copy = |bytes: &mut Bytes| *bytes = Bytes::copy_from_slice(bytes);
    let mut event = event.clone();
    let previous = match &mut event {
        WatchEvent::Put { kv, previous } => {
            copy(&mut kv.key);
            copy(&mut kv.record.value);
            previous
        }
        WatchEvent::Delete { key, previous, .. } => {
            copy(key);
            previous
        }
    };
    if let Some(previous) = previous {
        copy(&mut previous.value);
    }
    event
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::PartKind;

    use super::*;

    fn deletes(keys: [&'static str; 2]) -> WatchPart {
        let delete = |key: &'static str| WatchEvent::Delete {
            key: key.into(),
            revision: Revision(2),
            previous: None,
        };
        WatchPart {
            kind: PartKind::Changes,
            through: Revision(2),
            events: keys.map(delete).into(),
        }
    }

    #[test]
    fn equal_parts_exist_once_and_count_until_their_encoding_is_sent() {
        let mut parts = SharedParts::default();
        let first = parts.share(&deletes(["a", "b"]), COMPARED_BYTES);
        let one = parts.held_bytes();
        assert!(Arc::ptr_eq(
            &first,
            &parts.share(&deletes(["a", "b"]), COMPARED_BYTES)
        ));
        assert_eq!(parts.held_bytes(), one);
        let similar = parts.share(&deletes(["a", "c"]), COMPARED_BYTES);
        assert_eq!(
            (&similar.part, parts.held_bytes()),
            (&deletes(["a", "c"]), 2 * one)
        );

        let unsent = first.encoded(Form::Grpc, || (vec![0; 100], 0)).message.clone();
        first.encoded(Form::Grpc, || panic!("it is encoded once"));
        drop((first, similar));
        assert_eq!(parts.held_bytes(), 100);
        drop(unsent);
        assert_eq!(parts.held_bytes(), 0);
    }

    #[test]
    fn in_any_order_the_budget_returns_when_the_last_receiver_is_done() {
        crate::sync::check(|| {
            let mut parts = SharedParts::default();
            let part = parts.share(&deletes(["a", "b"]), COMPARED_BYTES);
            // One receiver for each form: a second one would block in a `OnceLock`, which the checker does not see.
            let receivers = [Form::Grpc, Form::Gateway].map(|form| {
                let part = part.clone();
                shuttle::thread::spawn(move || part.encoded(form, || (vec![0; 100], 0)).message.clone())
            });
            part.add_references(10);
            drop(part);
            let unsent = receivers.map(|receiver| receiver.join().expect("no panic"));
            assert_eq!(parts.held_bytes(), 200);
            drop(unsent);
            assert_eq!(parts.held_bytes(), 0);
        });
    }
}
