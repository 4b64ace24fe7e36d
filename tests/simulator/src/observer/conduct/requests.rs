//! Checks that each request is answered by its deadline, and that a write is applied before its answer (I62). A read
//! must see all that was committed when it arrived, whether or not a client knows of that yet (I16).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raftkv_protocol::{
    Answer, Command, Consistency, MAX_TXN_RANGE_BYTES, Request, Response, Revision, decode_inner,
};
use raftkv_raft::{Index, Time};
use raftkv_replica::{Input, Output, Replica, Token};

use super::{Floor, Verdict};

/// Time for which a follower holds the leader's answer until it has applied the write itself. It is also the least time
/// for which it waits for a former leader.
const FORWARDED_WAIT: Duration = Duration::from_secs(1);

/// Time by which an answer may miss its deadline.
const GRACE: Duration = Duration::from_millis(100);

struct Pending {
    request: Request,
    arrived: Time,
    deadline: Time,
    /// The revision that a linearizable get must see.
    floor: u64,
    /// The arrival of the leader's answer.
    forwarded_at: Option<Time>,
}

#[derive(Default)]
pub(super) struct Requests {
    pending: BTreeMap<Token, Pending>,
    /// Not later than the first deadline.
    next_look: Time,
    /// The committed index at the polls that have seen it rise, and the time of the last poll.
    committed: VecDeque<(Time, u64)>,
    polled_at: Time,
    /// The highest revision in an answer.
    shown: Revision,
}

impl Requests {
    /// The most that a pending write can store. A transaction can also write stored values again.
    pub(super) fn max_stored_bytes(&self, token: Token) -> u64 {
        let Some(Request::Write(write)) = self.pending.get(&token).map(|pending| &pending.request) else {
            return 0;
        };
        let is_transaction = matches!(
            decode_inner(write.encoded()),
            Ok(Command::Txn(_) | Command::EtcdTxn(_))
        );
        (write.encoded().len() + usize::from(is_transaction) * MAX_TXN_RANGE_BYTES) as u64
    }

    /// Frees the pending reads from what was committed when they arrived, because a rollback may have undone it.
    pub(super) fn forget_floors(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.floor = 0);
    }

    pub(super) fn note(&mut self, now: Time, input: &Input, committed: Option<Floor>) {
        match input {
            Input::Request {
                token,
                request,
                deadline,
                ..
            } => {
                let floor = match request {
                    Request::Get {
                        consistency: Consistency::Linearizable | Consistency::LeaderLease,
                        ..
                    } => committed,
                    _ => None,
                };
                let pending = Pending {
                    request: request.clone(),
                    arrived: now,
                    deadline: *deadline,
                    floor: floor.map_or(0, |floor| floor.revision),
                    forwarded_at: None,
                };
                self.pending.insert(*token, pending);
                self.next_look = self.next_look.min(*deadline);
            }
            Input::Forwarded { token, .. } => {
                if let Some(pending) = self.pending.get_mut(token) {
                    pending.forwarded_at = Some(now);
                }
            }
            _ => {}
        }
    }

    /// `committed` is the end of the committed log before this poll.
    pub(super) fn check(
        &mut self,
        node: &Replica,
        now: Time,
        outputs: &[Output],
        committed: Option<Floor>,
    ) -> Verdict {
        for output in outputs {
            match output {
                Output::Answer { token, response } => {
                    if response.outcome.is_ok() {
                        self.shown = self.shown.max(response.header.revision);
                    }
                    if let Some(pending) = self.pending.remove(token) {
                        pending.check_answer(node, now, response)?;
                    }
                }
                Output::BeginWatch(begin) => drop(self.pending.remove(&begin.token)),
                _ => {}
            }
        }
        if let Some(start) = node
            .local_watch_start()
            .filter(|start| start.revision < self.shown)
        {
            let what = format!(
                "would begin a watch after {}, but has shown {}",
                start.revision, self.shown
            );
            return Err(("I23", what));
        }
        // The last poll counts: after a pause, a read by lease needs one more for its second check (R70).
        let polled_at = std::mem::replace(&mut self.polled_at, now);
        if polled_at.since(self.next_look) > GRACE {
            let first = self.pending.iter().min_by_key(|(_, pending)| pending.deadline);
            self.next_look = first.map_or(Time::NEVER, |(_, pending)| pending.deadline);
            let late = polled_at.since(self.next_look);
            if let Some((token, Pending { request, .. })) = first.filter(|_| late > GRACE) {
                return Err((
                    "I62",
                    format!("has not answered {token:?} {late:?} after its deadline: {request:?}"),
                ));
            }
        }
        committed.map_or(Ok(()), |committed| {
            self.check_freshness(node, now, polled_at < now, committed.index)
        })
    }

    /// Every kind of linearizable read, and each read with a limit of staleness, relies on the time as of which the node
    /// takes its state for complete.
    fn check_freshness(
        &mut self,
        node: &Replica,
        now: Time,
        is_first_poll_now: bool,
        committed: u64,
    ) -> Verdict {
        if is_first_poll_now && self.committed.back().is_none_or(|(_, known)| *known < committed) {
            self.committed.push_back((now, committed));
        }
        let fresh_as_of = node.fresh_as_of();
        let applied = node
            .store()
            .and_then(|store| store.applied())
            .map_or(1, Index::get);
        while let Some((_, index)) = self.committed.pop_front_if(|(at, _)| Some(*at) <= fresh_as_of) {
            if applied < index {
                let what =
                    format!("takes entry {applied} for the newest as of a time when {index} was committed");
                return Err(("I16", what));
            }
        }
        Ok(())
    }
}

impl Pending {
    fn check_answer(&self, node: &Replica, now: Time, response: &Response) -> Verdict {
        let Ok(answer) = &response.outcome else {
            return Ok(());
        };
        let shown = response.header.revision.0;
        if shown < self.floor {
            let what = format!(
                "reads at revision {shown}, but {} was committed when the read arrived",
                self.floor
            );
            return Err(("I16", what));
        }
        let (Answer::Put { revision } | Answer::Deleted { revision, .. }) = answer else {
            return Ok(());
        };
        // The wait takes at most half of the time that the client has left.
        let left = self.deadline.min(self.arrived.after(FORWARDED_WAIT)).since(now);
        let has_waited = self
            .forwarded_at
            .is_some_and(|at| now.since(at) >= left / 2 - left / 100);
        if node.store().is_none_or(|store| store.revision() < *revision) && !has_waited {
            return Err((
                "I62",
                format!("acknowledges revision {revision} before it has applied it"),
            ));
        }
        Ok(())
    }
}
