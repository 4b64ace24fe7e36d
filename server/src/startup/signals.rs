//! Signals and events that stop the process.

use std::future::pending;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// Signals within this time after the first one count as one request: `timeout`, and other programs that
/// signal a process and its group, send two at once.
const ONE_WISH: Duration = Duration::from_secs(1);

/// The signals that stop this process gracefully: SIGTERM, SIGINT (Ctrl-C), and SIGHUP (a closed terminal).
#[derive(Debug)]
pub(crate) struct StopSignals {
    /// Handlers of SIGTERM and SIGINT; `None`: the system provided none, so each signal ends the process at
    /// once.
    signals: Option<[Signal; 2]>,
    /// Handler of SIGHUP; `None`: ignored, as requested by `nohup`.
    hangup: Option<Signal>,
    first: Option<Instant>,
}

impl StopSignals {
    /// Installs the handlers. Requires a runtime.
    pub(crate) fn handle() -> StopSignals {
        let handled = || -> io::Result<_> {
            let signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
            let hangup = (!is_hangup_ignored()).then(|| signal(SignalKind::hangup()));
            Ok((signals, hangup.transpose()?))
        };
        let (signals, hangup) = match handled() {
            Ok((signals, hangup)) => (Some(signals), hangup),
            Err(error) => {
                tracing::warn!(%error, "failed to install signal handlers: SIGTERM will end the process \
                     immediately");
                (None, None)
            }
        };
        StopSignals {
            signals,
            hangup,
            first: None,
        }
    }

    /// Waits for the first signal, and on the next call for a separate second one. Returns its name.
    pub(crate) async fn requested(&mut self) -> &'static str {
        loop {
            let name = self.next().await;
            let now = Instant::now();
            if is_another_wish(self.first, now) {
                self.first.get_or_insert(now);
                return name;
            }
        }
    }

    async fn next(&mut self) -> &'static str {
        let Some([terminate, interrupt]) = &mut self.signals else {
            return pending().await;
        };
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            _ = hangup => "SIGHUP",
        }
    }
}

fn is_another_wish(first: Option<Instant>, now: Instant) -> bool {
    first.is_none_or(|first| now.saturating_duration_since(first) >= ONE_WISH)
}

/// Was this process started with SIGHUP ignored (`nohup`)? A handler would cancel that.
fn is_hangup_ignored() -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the present one to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Waits for the end of standard input if `is_watched`, and otherwise for ever.
pub(super) async fn input_ended(is_watched: bool) {
    let (ended, wait) = oneshot::channel::<()>();
    let read = move || {
        let mut ignored = [0; 1024];
        while std::io::stdin().read(&mut ignored).is_ok_and(|count| count > 0) {}
        drop(ended);
    };
    // A separate thread, because a blocked read in the runtime's pool would prevent the end of the runtime.
    let thread = std::thread::Builder::new().name("input".into());
    if is_watched && thread.spawn(read).is_ok() {
        let _ = wait.await;
    } else {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_within_a_second_are_one() {
        let first = Instant::now();
        assert!(is_another_wish(None, first));
        assert!(!is_another_wish(Some(first), first));
        assert!(!is_another_wish(Some(first), first + Duration::from_millis(999)));
        assert!(is_another_wish(Some(first), first + ONE_WISH));
    }
}
