//! Commands for sessions, and their expiry.

use raftkv_protocol::{Answer, ErrorCode, Failure, Once, Owner, SessionId};
use raftkv_raft::simulation::{mark, planted};

use super::{MembershipStatus, Sessions, expired};
use crate::effects::kind;
use crate::tables::context::Context;
use crate::tables::outcome::Outcome;
use crate::tables::shares::check_room;

impl Sessions {
    pub(crate) fn open_session(
        &mut self,
        session: SessionId,
        ttl_ms: u64,
        context: &mut Context<'_>,
    ) -> Outcome {
        check_room(
            "sessions",
            (self.count(), self.count_of(Owner::of_session(session))),
            context.rules.max_sessions,
            "share one client between tasks, or use at-most-once writes, which need no session; unused sessions expire",
        )?;
        if self.ttl_ms(session).is_some() {
            let message = format!("session {session} already exists: open it under another id");
            return Err(Failure::new(ErrorCode::Overloaded, message));
        }
        let deadline_us = context.deadline_after(ttl_ms);
        self.open(session, ttl_ms, deadline_us);
        context.effects.add(kind::SESSION_SET, session.0);
        context.effects.add(ttl_ms, deadline_us);
        Ok(Answer::SessionOpened { session, ttl_ms })
    }

    pub(crate) fn keep_session(&mut self, session: SessionId, context: &mut Context<'_>) -> Outcome {
        let ttl_ms = self.ttl_ms(session).ok_or_else(|| expired(session))?;
        self.renew_session(session, ttl_ms, context);
        Ok(Answer::SessionDone)
    }

    fn renew_session(&mut self, session: SessionId, ttl_ms: u64, context: &mut Context<'_>) {
        let deadline_us = context.deadline_after(ttl_ms);
        self.renew(session, deadline_us);
        context.effects.add(kind::SESSION_SET, session.0);
        context.effects.add(ttl_ms, deadline_us);
    }

    /// Closes a session. Succeeds also if the session no longer exists.
    pub(crate) fn close_session(&mut self, session: SessionId, context: &mut Context<'_>) -> Outcome {
        if self.end(session) {
            context.effects.add(kind::SESSION_ENDED, session.0);
        }
        Ok(Answer::SessionDone)
    }

    /// Renews the session of a write. Returns the outcome if the write must not be executed.
    pub(crate) fn begin_write(&mut self, once: Once, context: &mut Context<'_>) -> Option<Outcome> {
        planted!("X25_session_made_silently" => self.open_if_unknown(once.session, context));
        let Some(ttl_ms) = self.ttl_ms(once.session) else {
            mark("session: write refused, it has ended");
            return Some(Err(expired(once.session)));
        };
        self.renew_session(once.session, ttl_ms, context);
        match self.membership_status(once) {
            MembershipStatus::Answered(outcome) => Some(outcome),
            MembershipStatus::Fresh => {
                context.effects.add(kind::SESSION_WRITE, once.sequence);
                None
            }
        }
    }

    pub(crate) fn expire_sessions(&mut self, left: &mut usize, context: &mut Context<'_>) {
        while *left > 0
            && let Some((_, id)) = self.first_due(context.log_time_us)
        {
            mark("session expired");
            self.end(id);
            context.effects.add(kind::SESSION_ENDED, id.0);
            *left -= 1;
        }
    }
}
