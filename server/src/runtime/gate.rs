//! The [`Gate`] of the node, for the threads that serve clients.
//!
//! The replica decides about it, and refuses the calls. The listeners do the rest, because a refusal alone moves no client
//! that has only one address, or that spreads its calls over all open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_replica::{Gate, Handshake};
use tokio::sync::watch;

/// Longest wait of a call at a node that is about to serve. The replica ends that state earlier, unless it hangs.
const LONGEST_OPENING: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    gate: Gate,
    handshake: Handshake,
    /// How often the node has sent its clients away.
    closings: u64,
}

/// The gate after the last batch of the event loop.
#[derive(Debug)]
pub(crate) struct SharedGate {
    position: watch::Sender<Position>,
    /// The gate is open, and the start is over. Each call asks for the gate, and this spares it a lock.
    is_open: AtomicBool,
}

impl Default for SharedGate {
    fn default() -> SharedGate {
        let (gate, handshake, closings) = (Gate::Opening, Handshake::Wait, 0);
        SharedGate {
            position: watch::Sender::new(Position {
                gate,
                handshake,
                closings,
            }),
            is_open: AtomicBool::new(false),
        }
    }
}

impl SharedGate {
    /// Publishes the gate. Returns whether that sends the connected clients away.
    pub(crate) fn publish(&self, gate: Gate, is_starting: bool) -> bool {
        let (before, handshake) = (self.get(), gate.handshake(is_starting));
        if (gate, handshake) == (before, self.handshake()) {
            return false;
        }
        let closes = before.admits_clients() && gate != Gate::Open && gate != before;
        self.is_open
            .store(gate == Gate::Open && !is_starting, Ordering::Release);
        self.position.send_modify(|position| {
            (position.gate, position.handshake) = (gate, handshake);
            position.closings += u64::from(closes);
        });
        closes
    }

    pub(crate) fn get(&self) -> Gate {
        match self.is_open.load(Ordering::Acquire) {
            true => Gate::Open,
            false => self.position.borrow().gate,
        }
    }

    /// Returns whether the node is sound, but has not caught up since its start.
    pub(crate) fn is_starting(&self) -> bool {
        self.handshake() == Handshake::Wait && self.get().admits_clients()
    }

    /// What becomes of a new gRPC connection.
    pub(crate) fn handshake(&self) -> Handshake {
        match self.is_open.load(Ordering::Acquire) {
            true => Handshake::Answer,
            false => self.position.borrow().handshake,
        }
    }

    /// Waits until a gRPC connection no longer has to wait. If it is answered, its stay begins then.
    pub(crate) async fn after_handshake(self: &Arc<Self>) -> Option<Visit> {
        let mut position = self.position.subscribe();
        let decided = position
            .wait_for(|position| position.handshake != Handshake::Wait)
            .await;
        let Position {
            handshake, closings, ..
        } = *decided.ok()?;
        let gate = self.clone();
        (handshake == Handshake::Answer).then_some(Visit { gate, closings })
    }

    /// Waits until the gate meets a condition.
    pub(crate) async fn until(&self, is_met: impl Fn(Gate) -> bool) {
        // `self` owns the sender, so the wait cannot fail.
        let mut position = self.position.subscribe();
        let _ = position.wait_for(|position| is_met(position.gate)).await;
    }

    /// Lets a call wait while the node is about to serve.
    pub(crate) async fn settled(&self) {
        let _ = tokio::time::timeout(LONGEST_OPENING, self.until(|gate| gate != Gate::Opening)).await;
    }

    /// Notes the arrival of a connection.
    pub(crate) fn visit(self: &Arc<Self>) -> Visit {
        Visit {
            gate: self.clone(),
            closings: self.position.borrow().closings,
        }
    }
}

/// The stay of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    gate: Arc<SharedGate>,
    /// The number of closings before its arrival.
    closings: u64,
}

impl Visit {
    pub(crate) fn gate(&self) -> &SharedGate {
        &self.gate
    }

    /// Returns whether the connection ends after its present answer. One that has arrived at a node without a leader
    /// stays, or all clients of a cluster without a quorum would reconnect for each call.
    pub(crate) fn must_end(&self) -> bool {
        match self.gate.get() {
            Gate::Open => false,
            gate => !gate.admits_clients() || self.gate.position.borrow().closings != self.closings,
        }
    }

    /// Waits until the gate closes behind this connection. One of HTTP/2 stays at a node that only lacks a leader. GOAWAY
    /// would fail the next calls of Rust's gRPC client, and if no node has a leader, a balancer accepts no new connection.
    pub(crate) async fn sent_away(&self, is_http2: impl Fn() -> bool) {
        let (mut position, mut seen) = (self.gate.position.subscribe(), self.closings);
        loop {
            let closed = position.wait_for(|position| position.closings != seen).await;
            match closed.map(|position| *position) {
                Ok(now) if now.gate.admits_clients() && is_http2() => seen = now.closings,
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use raftkv_replica::Outage;

    fn open() -> Arc<SharedGate> {
        let gate = Arc::new(SharedGate::default());
        gate.publish(Gate::Open, false);
        gate
    }

    fn is_sent_away(visit: &Visit) -> bool {
        visit.sent_away(|| false).now_or_never().is_some()
    }

    #[test]
    fn a_node_without_a_leader_sends_each_client_away_once() {
        let gate = open();
        let early = gate.visit();
        assert!(gate.publish(Gate::Leaderless, false) && !gate.publish(Gate::Leaderless, false));
        let late = gate.visit();
        assert!(early.must_end() && is_sent_away(&early));
        assert!(!late.must_end() && !is_sent_away(&late));
        gate.publish(Gate::Closed(Outage::Damaged), false);
        assert!(late.must_end() && is_sent_away(&late));
    }

    #[test]
    fn a_connection_at_a_closed_gate_gets_one_answer_unless_the_gate_opens_first() {
        let gate = open();
        gate.publish(Gate::Stalled, false);
        let visit = gate.visit();
        gate.publish(Gate::Closed(Outage::Damaged), false);
        assert!(visit.must_end() && !is_sent_away(&visit));
        gate.publish(Gate::Open, false);
        assert!(!visit.must_end() && !is_sent_away(&visit));
    }

    #[test]
    fn a_connection_that_has_waited_for_the_start_stays() {
        let gate = Arc::new(SharedGate::default());
        gate.publish(Gate::Open, true);
        let mut waiting = Box::pin(gate.after_handshake());
        gate.publish(Gate::Leaderless, true);
        assert!((&mut waiting).now_or_never().is_none());
        assert!(!gate.publish(Gate::Leaderless, false));
        let visit = waiting.now_or_never().flatten().expect("it is answered");
        assert!(!visit.must_end() && !is_sent_away(&visit));
    }
}
