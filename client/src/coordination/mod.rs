//! Locks, semaphores and elections: fair queues of keys that are attached to leases.
//!
//! A client joins a queue by putting a key below the queue's name, attached to a lease of its own. The order
//! of the queue is that of the keys' create revisions. The first key holds the lock; of a semaphore with N
//! permits, the first N keys hold one each. A waiting client watches only the key before its own, so that a
//! release wakes a single client. A key is deleted with its lease: by a revocation when the holder releases
//! the lock, or by expiry when the holder is gone.
//!
//! The create revision of the holder's key is its *fencing token*. It grows from holder to holder. The
//! cluster refuses a write that names the token ([`crate::Transaction::guarded_by`]) as soon as another
//! client may hold the lock.
//!
//! The keys are `NAME/` followed by the lease's id in 16 hexadecimal digits, or without padding as etcd clients
//! write it. Other keys below the name are ignored. Any program can join a queue by this convention, also over
//! HTTP.

mod election;
mod lock;
mod place;
mod queue;
mod semaphore;
mod token;
mod waiters;

pub use election::{Election, Leader, Leaders, Leadership};
pub use lock::{Lock, LockGuard};
pub use semaphore::{Permit, Semaphore};
pub use token::FencingToken;
pub(crate) use waiters::Waiters;

use std::time::Duration;

/// Default time to live of the leases, and so the time until a crashed holder is replaced.
const DEFAULT_TTL: Duration = Duration::from_secs(10);
