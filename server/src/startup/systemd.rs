//! Notifications for systemd (`Type=notify`): readiness, status and the watchdog.

use std::time::Duration;

use raftkv_protocol::Status;
use sd_notify::NotifyState;
use tokio::sync::oneshot;

use crate::queues::{EventQueue, LoopEvent};

/// Variable with the address for notifications.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Interval between reports until the node is ready for the first time.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between later reports, unless the watchdog needs a shorter one.
const RUNNING_INTERVAL: Duration = Duration::from_secs(1);

/// Reports the state of the node until its thread ends. Returns at once without systemd.
///
/// Each report needs an answer of the node thread, so the watchdog expires if that thread hangs. A missing
/// majority changes only the status, because a restart would not repair it.
pub(super) async fn report(node: EventQueue) {
    if std::env::var_os(SOCKET_VARIABLE).is_none() {
        return;
    }
    let watchdog = sd_notify::watchdog_enabled();
    let running_interval = watchdog.map_or(RUNNING_INTERVAL, |limit| RUNNING_INTERVAL.min(limit / 4));
    let (mut has_started, mut has_warned) = (false, false);
    while let Some(status) = status(&node).await {
        let summary = summary(&status);
        let mut states = vec![NotifyState::Status(&summary)];
        states.extend(watchdog.map(|_| NotifyState::Watchdog));
        states.extend((status.ready && !has_started).then_some(NotifyState::Ready));
        match sd_notify::notify(&states) {
            Ok(()) => has_started |= status.ready,
            Err(_) if has_warned => {}
            Err(error) => {
                tracing::warn!(%error, "failed to notify systemd at {SOCKET_VARIABLE}");
                has_warned = true;
            }
        }
        tokio::time::sleep(if has_started {
            running_interval
        } else {
            STARTING_INTERVAL
        })
        .await;
    }
}

/// Reports a step of a long start, and asks for another minute.
pub(crate) fn report_progress(step: &str) {
    // The start does not depend on this message.
    let _ = sd_notify::notify(&[
        NotifyState::Status(step),
        NotifyState::ExtendTimeoutUsec(60_000_000),
    ]);
}

/// Reports the beginning of a graceful stop.
pub(super) fn report_stop() {
    // The stop does not depend on this message.
    let _ = sd_notify::notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Uses the event queue, which an overload of requests can not fill.
async fn status(node: &EventQueue) -> Option<Status> {
    let (answer, answered) = oneshot::channel();
    node.send(LoopEvent::Statistics(answer));
    Some(answered.await.ok()?.node.status)
}

/// One line for `systemctl status`.
fn summary(status: &Status) -> String {
    let summary = match (&status.leader, &status.not_ready_because) {
        (Some(leader), _) if status.ready => format!("{} is ready; the leader is {leader}", status.name),
        (_, Some(reason)) => format!("{} is not ready: {reason}", status.name),
        (_, None) => format!("{} is not ready", status.name),
    };
    // A line break would begin another notification.
    summary.replace(char::is_control, " ")
}
