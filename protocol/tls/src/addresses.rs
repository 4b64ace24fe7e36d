//! Connections to a host with several addresses (RFC 8305, "happy eyeballs").
//!
//! A host name can resolve to addresses that do not answer: outdated ones, or ones of an address family that
//! the network does not route. Each address therefore gets its own attempt, and the first connection wins.
//! Name resolution has its own timeout, because a resolver can need seconds when its first name server is
//! down.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

/// Timeout of name resolution. Long enough for two unresponsive name servers (5 s each by default) before one
/// that answers.
pub const RESOLUTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval between the starts of two attempts, as recommended by the RFC. After a failure the next one
/// starts immediately.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Addresses of one host and port in the order of the attempts; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(Vec<SocketAddr>);

impl Addresses {
    /// Resolves `host:port`, within [`RESOLUTION_TIMEOUT`].
    ///
    /// # Errors
    /// If the name is unknown, or the resolver does not answer in time.
    pub async fn resolve(address: &str) -> io::Result<Addresses> {
        let Ok(found) = timeout(RESOLUTION_TIMEOUT, lookup_host(address)).await else {
            let message = format!("the name could not be resolved within {RESOLUTION_TIMEOUT:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        };
        Addresses::new(found?.collect()).ok_or_else(|| {
            let message = "the name has no address";
            io::Error::new(io::ErrorKind::NotFound, message)
        })
    }

    /// Orders addresses so that IPv4 and IPv6 alternate, starting with the family of the first one. `None` if
    /// `found` is empty.
    #[must_use]
    pub fn new(found: Vec<SocketAddr>) -> Option<Addresses> {
        let is_first_v4 = found.first()?.is_ipv4();
        let (first, second): (Vec<_>, Vec<_>) = found
            .into_iter()
            .partition(|address| address.is_ipv4() == is_first_v4);
        let mut second = second.into_iter();
        let mut ordered = Vec::new();
        for address in first {
            ordered.push(address);
            ordered.extend(second.next());
        }
        ordered.extend(second);
        Some(Addresses(ordered))
    }

    /// Rotates the order so that `last` comes last, if it is one of the addresses.
    #[must_use]
    pub fn ending_with(mut self, last: SocketAddr) -> Addresses {
        let place = self.0.iter().position(|address| *address == last);
        self.0.rotate_left(place.map_or(0, |place| place + 1));
        self
    }

    /// Starts one attempt for each address, 250 ms apart, until the first one succeeds; the others are then
    /// dropped. Each attempt needs its own timeout.
    ///
    /// # Errors
    /// The error of the last failure, if all attempts failed.
    pub async fn race<T, E, F>(&self, attempt: impl FnMut(SocketAddr) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        race(&self.0, ATTEMPT_DELAY, attempt).await
    }
}

/// Runs the attempts of [`Addresses::race`].
///
/// # Panics
/// If there are no candidates.
async fn race<C: Copy, T, E, F>(
    candidates: &[C],
    delay: Duration,
    mut attempt: impl FnMut(C) -> F,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    let mut candidates = candidates.iter().copied();
    loop {
        let next = candidates.next();
        running.extend(next.map(|candidate| Box::pin(attempt(candidate))));
        let has_more = candidates.len() > 0;
        tokio::select! {
            biased;
            outcome = first_of(&mut running) => match outcome {
                Err(error) if !has_more && running.is_empty() => return Err(error),
                Err(_) => {}
                success => return success,
            },
            () = sleep(delay), if has_more => {}
        }
    }
}

/// Waits for the first attempt that ends, removes it and returns its outcome.
async fn first_of<F: Future>(running: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for index in 0..running.len() {
            if let Poll::Ready(outcome) = running[index].as_mut().poll(context) {
                drop(running.swap_remove(index));
                return Poll::Ready(outcome);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const DELAY: Duration = Duration::from_millis(1);

    /// Behaviour of a simulated host.
    #[derive(Clone, Copy, Debug)]
    enum Host {
        Answers(u32),
        Refuses(u32),
        Silent,
    }

    async fn outcome(hosts: &[Host], started: &RefCell<usize>) -> Result<u32, u32> {
        race(hosts, DELAY, |host| {
            *started.borrow_mut() += 1;
            async move {
                match host {
                    Host::Answers(number) => Ok(number),
                    Host::Refuses(number) => Err(number),
                    Host::Silent => std::future::pending().await,
                }
            }
        })
        .await
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hold_up_the_next_one() {
        use Host::{Answers, Refuses, Silent};
        for (hosts, expected, attempts) in [
            (&[Answers(1), Answers(2)][..], Ok(1), 1),
            (&[Silent, Answers(2), Answers(3)], Ok(2), 2),
            (&[Silent, Refuses(2), Silent, Answers(4)], Ok(4), 4),
            (&[Refuses(1), Refuses(2)], Err(2), 2),
        ] {
            let started = RefCell::new(0);
            assert_eq!(outcome(hosts, &started).await, expected, "{hosts:?}");
            assert_eq!(started.into_inner(), attempts, "{hosts:?}");
        }
    }

    #[tokio::test]
    async fn the_next_attempt_starts_at_once_after_a_failure() {
        let refuse_then_answer = |host: u32| async move {
            match host {
                1 => Err(()),
                _ => Ok(host),
            }
        };
        let unreachable_delay = Duration::from_secs(3600);
        assert_eq!(race(&[1, 2], unreachable_delay, refuse_then_answer).await, Ok(2));
    }

    #[test]
    fn families_take_turns() {
        let order = |found: &[&str]| {
            let found = found.iter().map(|text| text.parse().unwrap()).collect();
            Addresses::new(found).map(|addresses| {
                let texts = addresses.0.iter().map(SocketAddr::to_string);
                texts.collect::<Vec<_>>()
            })
        };
        assert_eq!(
            order(&[
                "[2001:db8::1]:1",
                "[2001:db8::2]:1",
                "[2001:db8::3]:1",
                "192.0.2.1:1"
            ])
            .unwrap(),
            [
                "[2001:db8::1]:1",
                "192.0.2.1:1",
                "[2001:db8::2]:1",
                "[2001:db8::3]:1"
            ]
        );
        assert_eq!(
            order(&["192.0.2.1:1", "[2001:db8::1]:1", "[2001:db8::2]:1"]).unwrap(),
            ["192.0.2.1:1", "[2001:db8::1]:1", "[2001:db8::2]:1"]
        );
        assert_eq!(order(&[]), None);
    }

    #[tokio::test]
    async fn an_address_needs_no_resolver() {
        let found = Addresses::resolve("127.0.0.1:7001").await.unwrap();
        assert_eq!(
            found,
            Addresses::new(vec!["127.0.0.1:7001".parse().unwrap()]).unwrap()
        );
    }
}
