//! Effects of the current batch, and the number of pending requests.

use raftkv_protocol::Response;

use super::{Effect, LogEvent, Token};

/// Effects that the next poll returns.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    effects: Vec<Effect>,
    /// Requests that were accepted and not answered yet.
    waiting: usize,
}

impl Outbox {
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn log_event(&mut self, log_event: LogEvent) {
        self.effects.push(Effect::LogEvent(log_event));
    }

    /// Counts a request as pending. [`Outbox::finish`] must be called for it exactly once.
    pub(super) fn take_request(&mut self) {
        self.waiting += 1;
    }

    /// Stops counting a request that is accepted anew.
    pub(super) fn release_request(&mut self) {
        self.waiting -= 1;
    }

    /// Answers a request that was never pending.
    pub(super) fn refuse(&mut self, token: Token, response: Response) {
        self.effects.push(Effect::Answer { token, response });
    }

    /// Answers a pending request.
    pub(super) fn finish(&mut self, token: Token, response: Response) {
        self.finish_by(Effect::Answer { token, response });
    }

    /// Ends a pending request with an effect other than an answer.
    pub(super) fn finish_by(&mut self, effect: Effect) {
        self.waiting = self
            .waiting
            .checked_sub(1)
            .expect("each request taken is answered exactly once");
        self.effects.push(effect);
    }

    /// Number of pending requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    /// Moves the effects to `effects`. If that is empty, as usual, the two vectors are swapped and nothing is
    /// copied.
    pub(super) fn drain_into(&mut self, effects: &mut Vec<Effect>) {
        if effects.is_empty() {
            std::mem::swap(effects, &mut self.effects);
        } else {
            effects.append(&mut self.effects);
        }
    }
}
