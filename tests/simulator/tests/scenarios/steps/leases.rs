//! Leases and sessions.

use raftkv_protocol::{
    Answer, Command, Keys, LeaseId, LeaseQuery, LeaseState, Lifetime, Op, Previous, Request, Response,
    SessionId, Test, Txn,
};

use super::{Cluster, Moves, write_request};

/// Attaches both keys to a lease, unless the first one exists.
pub(crate) fn put_on_lease(id: LeaseId) -> Request {
    let put = |key| Op::Put {
        key,
        value: b"value",
        lifetime: Lifetime::Lease(id),
        previous: Previous::Unwanted,
    };
    write_request(&Command::Txn(Txn {
        compare: vec![raftkv_protocol::Compare {
            keys: Keys::One(b"a"),
            test: Test::Absent,
        }],
        then: vec![put(b"a"), put(b"b")],
        otherwise: Vec::new(),
    }))
}

/// The lease that a response has granted.
pub(crate) fn granted(response: &Response) -> LeaseId {
    match response.outcome {
        Ok(Answer::LeaseGranted { id, .. }) => id,
        _ => panic!("{response:?}"),
    }
}

/// The session that a response has opened.
pub(crate) fn opened(response: &Response) -> SessionId {
    match response.outcome {
        Ok(Answer::SessionOpened { session, .. }) => session,
        _ => panic!("{response:?}"),
    }
}

/// Asks this machine for the state of a lease.
pub(crate) fn lease(cluster: &mut Cluster, machine: usize, id: LeaseId) -> Option<LeaseState> {
    let answer = cluster.call(machine, Request::Lease(LeaseQuery::One(id)));
    match answer.outcome {
        Ok(Answer::Lease(state)) => state,
        _ => panic!("{answer:?}"),
    }
}

/// A cluster with one lease, and its leader.
pub(crate) fn with_lease(seed: u64, ttl_ms: u64) -> (Cluster, usize, LeaseId) {
    let mut cluster = Cluster::ready(seed);
    let id = granted(&cluster.call(0, write_request(&Command::GrantLease { id: None, ttl_ms })));
    let leader = cluster.leader().unwrap();
    (cluster, leader, id)
}
