//! When does a leader send something although it has no new entries? It sends the periodic heartbeat, and it tells
//! followers of a new commit index. Each message wakes two processes, which is most of what a quiet cluster costs.

use super::Leader;
use super::reading::Asked;
use super::replication::send_commit;
use crate::progress::{Progress, State};
use crate::shared::Shared;
use crate::simulation::mark;
use crate::{Config, Index, Message, NodeId, Round, Time};

/// The times of the next periodic heartbeat.
#[derive(Debug)]
pub(super) struct Beats {
    /// Its time if a peer has not answered the last one.
    early: Time,
    /// Its time if all have.
    late: Time,
    /// The round of the last one. Before the first one, it is a round that no peer has answered.
    round: Round,
}

impl Beats {
    pub(super) fn starting(now: Time, config: &Config) -> Beats {
        Beats::after(now, config, Round(u64::MAX))
    }

    fn after(now: Time, config: &Config, round: Round) -> Beats {
        Beats {
            early: now.after(config.heartbeat_interval),
            late: now.after(config.rest_interval()),
            round,
        }
    }
}

/// Decides when a commit index is sent without entries.
///
/// While proposals are less than two delays apart, the next append will probably carry the index, so the notice waits for
/// one delay. Otherwise waiting would only cost a timer and delay the followers' watches, so it leaves at once.
#[derive(Debug)]
pub(super) struct Notices {
    proposed_at: Time,
    is_busy: bool,
    due: Time,
}

impl Notices {
    pub(super) fn starting(now: Time) -> Notices {
        Notices {
            proposed_at: now,
            is_busy: true,
            due: Time::NEVER,
        }
    }

    pub(super) fn proposed(&mut self, now: Time, config: &Config) {
        self.is_busy = now.since(self.proposed_at) / 2 < config.commit_notice_delay;
        self.proposed_at = now;
    }

    pub(super) fn due(&self) -> Time {
        self.due
    }
}

impl Leader {
    /// Time of the next periodic heartbeat. A leader whose peers all answer has nothing to repeat, so it can rest.
    pub(super) fn beat_due(&self) -> Time {
        let has_answered = |peer: &Progress| peer.acknowledged >= Some(self.beats.round);
        match self.peers.values().all(has_answered) {
            true => self.beats.late,
            false => self.beats.early,
        }
    }

    /// Sends the periodic heartbeat. It announces the leader and the commit index, and lets stalled peers
    /// continue (R32, R77).
    pub(super) fn beat(&mut self, shared: &mut Shared, now: Time) {
        self.is_leave_asked = false;
        self.patience = shared.election_timeout(now);
        let last = shared.log.last().index;
        for progress in self.peers.values_mut() {
            progress.beat(now, last);
        }
        self.start_round(shared, now, Asked::All);
        self.beats = Beats::after(now, &shared.config, self.round);
    }

    /// Sends or schedules a notice for each peer that does not know the commit index for all that it was sent.
    pub(super) fn arrange_notices(&mut self, shared: &mut Shared, now: Time) {
        if !self.notices.is_busy {
            self.tell_acknowledged_commits(shared);
        }
        let is_needed = |peer| lacks(peer, shared.commit()) || lacks_unacknowledged(peer, shared.commit());
        self.notices.due = match self.peers.values().any(is_needed) {
            true => self.notices.due.min(now.after(shared.config.commit_notice_delay)),
            false => Time::NEVER,
        };
    }

    /// A peer whose acknowledgement is still missing may have a slow disk. Its watches need not wait for that disk, so
    /// it gets the index in an empty append.
    pub(super) fn send_due_notices(&mut self, shared: &mut Shared, now: Time) {
        if now < self.notices.due {
            return;
        }
        self.notices.due = Time::NEVER;
        for (peer, progress) in &mut self.peers {
            if lacks_unacknowledged(progress, shared.commit()) {
                send_commit(shared, *peer, progress);
            }
        }
        self.tell_acknowledged_commits(shared);
    }

    fn tell_acknowledged_commits(&mut self, shared: &mut Shared) {
        for (peer, progress) in &mut self.peers {
            if lacks(progress, shared.commit()) {
                mark("commit sent by a heartbeat of its own");
                send_heartbeat(shared, *peer, progress, Round::NONE);
            }
        }
    }
}

/// Returns whether the peer has acknowledged a committed entry, and does not know that it is committed.
fn lacks(peer: &Progress, commit: Index) -> bool {
    peer.sent_commit < peer.commit_to_tell(commit)
}

/// Likewise for an entry that it was sent, and has not acknowledged yet.
fn lacks_unacknowledged(peer: &Progress, commit: Index) -> bool {
    matches!(peer.state(), State::Replicate(_))
        && peer.sent_commit.max(peer.matched()) < peer.commit_to_append(commit)
}

pub(super) fn send_heartbeat(shared: &mut Shared, peer: NodeId, progress: &mut Progress, round: Round) {
    let commit = progress.commit_to_tell(shared.commit());
    progress.sent_commit = progress.sent_commit.max(commit);
    let heartbeat = Message::Heartbeat {
        session: progress.session,
        commit,
        round,
    };
    shared.send(peer, heartbeat);
}
