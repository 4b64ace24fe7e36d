//! Fencing token: the proof that a client holds a lock.

use std::fmt;

use bytes::Bytes;
use raftkv_protocol::{Compare, Keys, Relation, Revision, Test};

use crate::into_bytes::{IntoBytes, bytes};

/// Fencing token of a holder: its key in the queue, and the create revision of that key. Of two holders of
/// one lock, the later one has the greater revision.
///
/// A token is plain data. The holder can pass it to another program, which then
/// guards its own writes with it.
///
/// # Locks and fencing tokens
/// Locks, semaphores and elections are fair queues of keys that are attached
/// to leases. The holder has a [`FencingToken`]. A transaction that is [guarded by](crate::Transaction::guarded_by)
/// this token is refused as soon as another client may hold the lock. A holder that was paused or cut off can
/// therefore do no harm, even if it does not know yet that the lock is lost.
/// ```
/// use raftkv_client::{Client, Error, Operation, Transaction};
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), raftkv_client::Error> {
/// # let example = Example::start();
/// # let client = example.client();
/// let guard = client.lock("lock/report").acquire().await?;
/// let write = Transaction::new().guarded_by(guard.token()).then([Operation::put("report", "done")]);
/// client.transact(write.clone()).await?;
/// guard.release().await?;
/// match client.transact(write).await {
///     Err(Error::NotHeld { token }) => println!("too late: {token}"),
///     other => panic!("the lock was released, so this is not applied: {other:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FencingToken {
    key: Bytes,
    revision: Revision,
}

impl FencingToken {
    /// Creates the token of the holder whose key is `key`, created at `revision`.
    pub fn new<K>(key: impl IntoBytes<K>, revision: Revision) -> FencingToken {
        FencingToken {
            key: bytes(key),
            revision,
        }
    }

    /// Returns the holder's key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the create revision of the key. Other systems can use it for fencing: they remember the
    /// greatest revision seen, and reject requests with a smaller one.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the condition that the key still belongs to this holder.
    pub(crate) fn compare(&self) -> Compare<'_> {
        Compare {
            keys: Keys::One(&self.key),
            test: Test::CreateRevision(Relation::Equal, self.revision),
        }
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = String::from_utf8_lossy(&self.key);
        write!(f, "the key {key:?} of revision {}", self.revision)
    }
}
