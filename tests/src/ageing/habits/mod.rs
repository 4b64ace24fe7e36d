//! What the clients of a life do between two flushes. Each habit keeps the same amount of live data in each tenth.
//!
//! ```text
//! quiet.rs       reads, monitoring, and leases that are only renewed
//! kubernetes.rs  a small control plane
//! queue.rs       a queue of jobs
//! visitors.rs    short-lived clients
//! members.rs     a member that moves, or is replaced
//! ```

mod kubernetes;
mod members;
mod queue;
mod quiet;
mod visitors;

use super::Life;
use super::site::Site;
use kubernetes::Kubernetes;
use members::Guest;
use queue::Queue;
use quiet::Renewals;

/// A way to use a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Habit {
    /// Leases are renewed.
    Renewals,
    /// A small Kubernetes control plane updates objects, writes Events, lists, watches and compacts.
    Kubernetes,
    /// A queue with random ids is polled, and its consumer sometimes pauses.
    Queue,
    /// Short-lived clients use logins, tokens, locks, sessions and idempotency keys.
    Visitors,
    /// A member gets a new address or is replaced, 300 times in a life.
    Members,
}

impl Habit {
    /// All habits.
    pub const ALL: [Habit; 5] = [
        Habit::Renewals,
        Habit::Kubernetes,
        Habit::Queue,
        Habit::Visitors,
        Habit::Members,
    ];

    /// About how much it adds to the tail of the log between two flushes, where each write counts a KiB besides its entries.
    pub(super) fn log_bytes_a_flush(self) -> u64 {
        match self {
            Habit::Renewals | Habit::Visitors => 1 << 10,
            Habit::Kubernetes => 10 << 10,
            Habit::Queue => 5 << 10,
            Habit::Members => 0,
        }
    }
}

/// The clients of all habits of a life.
pub(super) struct Clients {
    renewals: Option<Renewals>,
    kubernetes: Option<Kubernetes>,
    queue: Option<Queue>,
    has_visitors: bool,
    guest: Option<Guest>,
}

impl Clients {
    /// Stores the data that stays for the whole life.
    pub(super) async fn begin(life: &Life, site: &Site) -> Clients {
        let has = |habit| life.habits.contains(&habit);
        let mut clients = Clients {
            renewals: None,
            kubernetes: None,
            queue: has(Habit::Queue).then(Queue::new),
            has_visitors: has(Habit::Visitors),
            guest: None,
        };
        quiet::store_settings(site).await;
        if has(Habit::Renewals) {
            clients.renewals = Some(Renewals::begin(site).await);
        }
        if has(Habit::Kubernetes) {
            clients.kubernetes = Some(Kubernetes::begin(site).await);
        }
        if clients.has_visitors {
            visitors::add_user(site).await;
        }
        // Changes of the members alone would need a third of the life for that.
        if life.habits == [Habit::Members] {
            quiet::fill_the_log(site).await;
        }
        if has(Habit::Members) {
            clients.guest = Some(Guest::begin(life, site).await);
        }
        clients
    }

    /// Makes the calls before this flush. It is the last of its tenth if `left_in_tenth` is 1.
    pub(super) async fn step(&mut self, site: &Site, flush: u64, left_in_tenth: u64) {
        quiet::read_and_monitor(site, flush).await;
        if let Some(renewals) = &self.renewals {
            renewals.step(site).await;
        }
        if let Some(kubernetes) = &mut self.kubernetes {
            kubernetes.step(site, flush).await;
        }
        if let Some(queue) = &mut self.queue {
            queue.step(site, left_in_tenth).await;
        }
        if self.has_visitors {
            visitors::step(site, flush).await;
        }
        if let Some(guest) = &mut self.guest {
            guest.step(site, flush).await;
        }
    }
}
