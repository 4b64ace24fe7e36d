//! Divides a burst of work, such as thousands of handshakes, among the turns of a runtime.
//!
//! A runtime runs its tasks in the order in which they were woken. A request would therefore wait for the whole burst, and for
//! it again when its answer arrives. With a portion in each turn it waits for about two portions.

use std::time::{Duration, Instant};

/// The work of a portion in an idle runtime, and beside a heavy load.
const SMALLEST_PORTION: Duration = Duration::from_micros(400);
const LARGEST_PORTION: Duration = Duration::from_millis(3);

/// Counts the tasks that one source wakes or starts.
#[derive(Debug)]
pub(crate) struct Turns {
    /// The rest of the present portion.
    left: Duration,
}

impl Default for Turns {
    fn default() -> Turns {
        Turns {
            left: SMALLEST_PORTION,
        }
    }
}

impl Turns {
    /// Counts a task that takes about this time, and waits for the next turn if the portion is used up.
    ///
    /// A portion takes a quarter of the last turn, so that the burst also advances beside a heavy load.
    pub(crate) async fn count(&mut self, cost: Duration) {
        self.left = self.left.saturating_sub(cost);
        if self.left.is_zero() {
            let began = Instant::now();
            tokio::task::yield_now().await;
            self.left = (began.elapsed() / 4).clamp(SMALLEST_PORTION, LARGEST_PORTION);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_portion_grows_with_the_time_that_other_tasks_have_taken_up_to_a_limit() {
        let (mut turns, cost) = (Turns::default(), Duration::from_micros(100));
        let portion = |turns: &mut Turns| {
            (0..)
                .take_while(|_| turns.count(cost).now_or_never().is_some())
                .count()
        };
        assert_eq!(portion(&mut turns), 3);
        {
            let mut waiting = pin!(turns.count(cost));
            assert!(waiting.as_mut().now_or_never().is_none());
            std::thread::sleep(Duration::from_millis(40));
            waiting.await;
        }
        assert_eq!(portion(&mut turns), 29);
    }
}
