//! The wrong logic of the planted bugs in `apply.rs`.

use raftkv_raft::{Envelope, Message, Raft, Write};

pub(super) fn commits(mut write: Write, raft: &Raft) -> Write {
    write.hard_state.commit = raft.commit();
    write
}

pub(super) fn without_last_entry(mut write: Write) -> Write {
    write.entries.pop();
    write
}

pub(super) fn without_first_entry(mut write: Write) -> Write {
    if write.entries.len() > 1 {
        write.entries.remove(0);
    }
    write
}

pub(super) fn truncating(mut write: Write) -> Write {
    write.truncate_from = Some(write.hard_state.commit).filter(|commit| commit.get() > 1);
    write
}

pub(super) fn is_late_in_its_term(raft: &Raft) -> bool {
    raft.leader() == Some(raft.id()) && raft.commit().get() > 10 * raft.term().0
}

pub(super) fn with_present_term(mut envelope: Envelope) -> Envelope {
    if let Message::VoteRequest { last, .. } = &mut envelope.message {
        last.term = envelope.term;
    }
    envelope
}

pub(super) fn granting(mut envelope: Envelope) -> Envelope {
    if let Message::VoteReply { verdict } = &mut envelope.message {
        *verdict = raftkv_raft::Verdict::Granted;
    }
    envelope
}

pub(super) fn in_next_term(mut envelope: Envelope) -> Envelope {
    if matches!(envelope.message, Message::Heartbeat { .. }) {
        envelope.term = envelope.term.next();
    }
    envelope
}

pub(super) fn overshot(mut envelope: Envelope, raft: &Raft) -> Envelope {
    if let Message::Heartbeat { commit, .. } = &mut envelope.message {
        *commit = Some(raft.commit());
    }
    envelope
}

pub(super) fn commit_all(mut envelope: Envelope, raft: &Raft) -> Envelope {
    if let Message::Append { commit, .. } = &mut envelope.message {
        *commit = raft.last().index;
    }
    envelope
}
