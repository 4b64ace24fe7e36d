//! Known servers, their leader, and the choice of the server to ask next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, Status};
use tokio::time::Instant;

use crate::endpoint::{Dialling, Endpoint};
use crate::home::Home;
use crate::login::Credentials;
use crate::url::Url;

/// Time for which an endpoint is avoided after a failure, while there are others. It doubles with each
/// further failure up to [`AVOID_LONGEST`], because a server that hangs costs a time-out at every attempt.
const AVOID: Duration = Duration::from_millis(500);
const AVOID_LONGEST: Duration = Duration::from_secs(8);

/// Minimum interval between two requests for an unknown leader.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Interval at which an active client updates its list of members. New members are
/// needed when the known ones stop.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a client that only watches updates its list of members.
const WATCHED_MEMBERS_INTERVAL: Duration = Duration::from_secs(30);

/// Time for which watches avoid a server that has failed. A watch notices only after seconds that a server is
/// silent, so all other servers should be tried before it.
const AVOID_FOR_WATCHES: Duration = Duration::from_secs(120);

/// Preferred server of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    /// The leader, because any other node would have to forward the request; any
    /// server if the leader is unknown.
    Leader,
    /// The configured endpoints in their order, for stale reads and status requests,
    /// whose answer depends on the node.
    AsGiven,
    /// A server that has not failed recently, else the one whose failure is longest ago. For watches, which
    /// stay on their server.
    Lasting,
}

/// Servers that were configured or learnt from the cluster.
///
/// Invariants: `known` is never empty; the configured endpoints come first and are never removed.
#[derive(Debug)]
pub(crate) struct Endpoints {
    known: Vec<Known>,
    given: usize,
    /// True if all configured endpoints are URLs. They may lead through a proxy or a forwarded port, where the
    /// addresses of the members mean nothing. So no others are used, and nodes forward to the leader.
    is_fixed: bool,
    leader: Option<Address>,
    /// Highest term seen in an answer. Information from an older term does not change the leader.
    term: u64,
    /// Term and time of the last request for the leader.
    asked: Option<(u64, Instant)>,
    /// Time at which the members were last learnt.
    learnt_at: Option<Instant>,
    /// The options for learnt servers.
    dialling: Dialling,
}

#[derive(Debug)]
struct Known {
    endpoint: Arc<Endpoint>,
    avoid_until: Option<Instant>,
    /// Duration of the last avoidance after a failure; `None` if the endpoint has answered since.
    avoided: Option<Duration>,
    /// Time of the last failure, or of the last answer that no leader is known.
    useless_at: Option<Instant>,
}

impl Known {
    fn new(address: Address, dialling: &Dialling) -> Known {
        Known {
            endpoint: Endpoint::new(address, dialling),
            avoid_until: None,
            avoided: None,
            useless_at: None,
        }
    }

    fn is_free(&self, now: Instant) -> bool {
        self.avoid_until.is_none_or(|until| until <= now)
    }

    /// Records a failure, and reports whether it is new: all requests on a broken connection fail together,
    /// and count as one failure.
    fn failed(&mut self, now: Instant) -> bool {
        self.useless_at = Some(now);
        let is_first = self.is_free(now);
        if is_first {
            let longer = self
                .avoided
                .map_or(AVOID, |avoided| (avoided * 2).min(AVOID_LONGEST));
            self.avoided = Some(longer);
            self.avoid_until = Some(now + longer);
        }
        is_first
    }
}

impl Endpoints {
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.dialling.credentials.clone()
    }

    pub(crate) fn home(&self) -> Home {
        self.dialling.home.clone()
    }

    /// Starts with the configured endpoints.
    ///
    /// # Panics
    /// If `given` is empty.
    pub(crate) fn new(given: &[Address], dialling: Dialling) -> Endpoints {
        assert!(!given.is_empty(), "expected at least one endpoint");
        Endpoints {
            known: given
                .iter()
                .map(|address| Known::new(address.clone(), &dialling))
                .collect(),
            given: given.len(),
            is_fixed: given.iter().all(|address| Url::parse(&address.0).is_some()),
            leader: None,
            term: 0,
            asked: None,
            learnt_at: None,
            dialling: Dialling {
                home: dialling.home.of_learnt_addresses(),
                ..dialling
            },
        }
    }

    /// Returns the server to ask now: by preference, but without servers that failed
    /// recently while there are others.
    pub(crate) fn choose(&self, preference: Preference, now: Instant) -> Arc<Endpoint> {
        let mut in_order = self.known.iter();
        let is_free = |known: &&Known| known.is_free(now);
        let first_free = match preference {
            Preference::Leader => {
                let leads = |known: &&Known| Some(known.endpoint.address()) == self.leader.as_ref();
                // A server that failed and has not answered since may hang, so others are asked first.
                let answers = |known: &&Known| known.avoided.is_none();
                let leader = in_order.clone().filter(leads);
                let sound = in_order.clone().filter(answers);
                leader.chain(sound).chain(in_order.clone()).find(is_free)
            }
            Preference::AsGiven => in_order.clone().find(is_free),
            Preference::Lasting => in_order.clone().filter(is_free).min_by_key(|known| {
                let failed_lately = |at: &Instant| now.saturating_duration_since(*at) < AVOID_FOR_WATCHES;
                known.useless_at.filter(failed_lately)
            }),
        };
        // If all have failed, they take turns: the server whose failure is longest
        // ago had the most time to recover.
        let chosen = first_free.or_else(|| in_order.by_ref().min_by_key(|known| known.useless_at));
        Arc::clone(
            &chosen
                .expect("at least one endpoint is known, by construction")
                .endpoint,
        )
    }

    /// All configured and learnt servers.
    pub(crate) fn all(&self) -> Vec<Arc<Endpoint>> {
        self.known
            .iter()
            .map(|known| Arc::clone(&known.endpoint))
            .collect()
    }

    /// Reports whether only the configured endpoints are used.
    pub(crate) fn is_fixed(&self) -> bool {
        self.is_fixed
    }

    /// Reports whether there is a server that did not fail recently.
    pub(crate) fn has_free(&self, now: Instant) -> bool {
        self.known.iter().any(|known| known.is_free(now))
    }

    /// Records a failed attempt at `address`.
    pub(crate) fn failed(&mut self, address: &Address, now: Instant) {
        if self.known(address).is_some_and(|known| known.failed(now)) {
            // The nodes that were asked before the failure may have reported an outdated leader.
            self.asked = None;
        }
        if self.leader.as_ref() == Some(address) {
            self.leader = None;
        }
    }

    /// Records that the node at `address` knows no leader. It may be cut off or not part of a cluster, so it
    /// is avoided for a while.
    pub(crate) fn knows_no_leader(&mut self, address: &Address, now: Instant) {
        if let Some(known) = self.known(address) {
            (known.avoid_until, known.useless_at) = (Some(now + AVOID), Some(now));
        }
        if self.leader.as_ref() == Some(address) {
            self.leader = None;
        }
    }

    /// Records an answer from `address` in `term`.
    pub(crate) fn answered(&mut self, address: &Address, term: u64) {
        if let Some(known) = self.known(address) {
            (known.avoid_until, known.avoided) = (None, None);
        }
        if term > self.term {
            self.term = term;
            self.leader = None;
        }
    }

    fn known(&mut self, address: &Address) -> Option<&mut Known> {
        self.known
            .iter_mut()
            .find(|known| known.endpoint.address() == address)
    }

    /// Records a report that `address` is the leader. Reports whether it can be asked at once, which is not
    /// the case if it failed recently: a leader that stops names itself until it has transferred leadership,
    /// and other nodes name a dead leader until they notice.
    pub(crate) fn leads(&mut self, address: Address, now: Instant) -> bool {
        if self.is_fixed {
            return false;
        }
        match self.known(&address) {
            Some(known) if known.useless_at.is_some_and(|at| now - at < AVOID) => return false,
            Some(known) => known.avoid_until = None,
            None => self.known.push(Known::new(address.clone(), &self.dialling)),
        }
        self.leader = Some(address);
        true
    }

    /// Reports whether it is time to ask for the leader and the members; true for one caller per interval.
    pub(crate) fn should_ask(&mut self, now: Instant) -> bool {
        let is_due = self
            .asked
            .is_none_or(|(term, at)| term < self.term || now - at >= ASK_INTERVAL);
        let is_old = self
            .learnt_at
            .is_none_or(|learnt_at| now - learnt_at >= MEMBERS_INTERVAL);
        let ask = !self.is_fixed && is_due && (self.leader.is_none() || is_old);
        if ask {
            self.asked = Some((self.term, now));
        }
        ask
    }

    /// Reports the same for a client that may only watch. It needs the list of members when its node stops.
    pub(crate) fn should_ask_beside_watch(&mut self, now: Instant) -> bool {
        let is_old = self
            .learnt_at
            .is_none_or(|learnt_at| now - learnt_at >= WATCHED_MEMBERS_INTERVAL);
        is_old && self.should_ask(now)
    }

    /// Updates the members and the leader from the status of a node.
    pub(crate) fn learn(&mut self, status: &Status, now: Instant) {
        // A node without members is not part of a cluster yet.
        if self.is_fixed || status.term < self.term || status.members.is_empty() {
            return;
        }
        (self.term, self.learnt_at) = (status.term, Some(now));
        let mut learnt: BTreeMap<Address, Known> = self
            .known
            .drain(self.given..)
            .map(|known| (known.endpoint.address().clone(), known))
            .collect();
        for member in &status.members {
            if self
                .known
                .iter()
                .any(|known| *known.endpoint.address() == member.address)
            {
                continue;
            }
            let known = learnt.remove(&member.address);
            self.known
                .push(known.unwrap_or_else(|| Known::new(member.address.clone(), &self.dialling)));
        }
        let leader = status
            .members
            .iter()
            .find(|member| Some(&member.name) == status.leader.as_ref());
        self.leader = leader.map(|member| member.address.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use super::*;
    use crate::silence::Silence;
    use raftkv_protocol::{Member, NodeId, NodeName, Revision, RoleName};

    fn endpoints(given: &[&str]) -> Endpoints {
        let given: Vec<Address> = given.iter().map(|text| Address::from(*text)).collect();
        Endpoints::new(
            &given,
            Dialling {
                connections: NonZeroUsize::MIN,
                tls: None,
                trust: crate::connection::Trust::default(),
                credentials: None,
                silence: Silence::default(),
                home: Home::default(),
            },
        )
    }

    fn status(term: u64, leader: &str, members: &[&str]) -> Status {
        let member = |text: &&str| Member {
            name: NodeName::from(*text),
            identity: NodeId(1),
            address: Address::from(*text),
            http: None,
            voter: true,
        };
        Status {
            name: NodeName::from("a:1"),
            role: RoleName::Follower,
            leader: Some(NodeName::from(leader)),
            term,
            commit_index: 1,
            applied_index: 1,
            revision: Revision(1),
            cluster: None,
            version: String::new(),
            members: members.iter().map(member).collect(),
            ready: true,
            not_ready_because: None,
        }
    }

    fn chosen(endpoints: &Endpoints, preference: Preference, now: Instant) -> String {
        endpoints.choose(preference, now).address().to_string()
    }

    #[test]
    fn writes_go_to_the_leader_and_stale_reads_to_the_node_that_was_named() {
        let mut endpoints = endpoints(&["a:1", "b:1"]);
        let now = Instant::now();
        assert_eq!(chosen(&endpoints, Preference::Leader, now), "a:1");
        endpoints.learn(&status(2, "c:1", &["a:1", "b:1", "c:1"]), Instant::now());
        assert_eq!(chosen(&endpoints, Preference::Leader, now), "c:1");
        assert_eq!(chosen(&endpoints, Preference::AsGiven, now), "a:1");
    }

    #[test]
    fn a_client_with_urls_uses_no_address_of_a_member() {
        let (mut endpoints, now) = (endpoints(&["http://proxy:1"]), Instant::now());
        endpoints.learn(&status(2, "b:1", &["a:1", "b:1"]), now);
        assert!(!endpoints.leads(Address::from("b:1"), now));
        assert!(!endpoints.should_ask(now));
        endpoints.failed(&Address::from("http://proxy:1"), now);
        assert_eq!(chosen(&endpoints, Preference::Leader, now), "http://proxy:1");
    }

    #[test]
    fn an_endpoint_that_failed_is_passed_over_for_a_while_and_forgotten_as_leader() {
        let mut endpoints = endpoints(&["a:1", "b:1"]);
        let now = Instant::now();
        assert!(endpoints.leads(Address::from("b:1"), now));
        endpoints.failed(&Address::from("b:1"), now);
        assert_eq!(chosen(&endpoints, Preference::Leader, now), "a:1");
        endpoints.failed(&Address::from("a:1"), now + Duration::from_millis(1));
        assert_eq!(
            chosen(&endpoints, Preference::Leader, now),
            "b:1",
            "all failed, this one first"
        );
        assert!(!endpoints.has_free(now));
        assert!(endpoints.has_free(now + AVOID));
    }

    #[test]
    fn an_endpoint_that_goes_on_failing_is_tried_less_and_less_often_until_it_answers() {
        let mut endpoints = endpoints(&["a:1"]);
        let address = Address::from("a:1");
        let mut now = Instant::now();
        for expected in [1, 2, 4, 8, 16, 16] {
            endpoints.failed(&address, now);
            endpoints.failed(&address, now);
            let until = now + AVOID * expected;
            assert!(
                !endpoints.has_free(until - Duration::from_millis(1)),
                "{expected}"
            );
            assert!(endpoints.has_free(until), "{expected}");
            now = until;
        }
        endpoints.answered(&address, 1);
        endpoints.failed(&address, now);
        assert!(endpoints.has_free(now + AVOID));
    }

    #[test]
    fn a_newer_term_makes_the_leader_unknown_and_an_older_status_changes_nothing() {
        let mut endpoints = endpoints(&["a:1"]);
        let now = Instant::now();
        endpoints.learn(&status(2, "b:1", &["a:1", "b:1"]), Instant::now());
        assert!(!endpoints.should_ask(now), "the leader is known");
        endpoints.answered(&Address::from("a:1"), 3);
        assert!(endpoints.should_ask(now));
        assert!(!endpoints.should_ask(now), "someone else asks already");
        endpoints.learn(&status(2, "b:1", &["a:1", "b:1"]), Instant::now());
        assert_eq!(chosen(&endpoints, Preference::Leader, now), "a:1");
    }

    #[test]
    fn members_that_left_are_forgotten_and_those_that_stay_keep_their_connections() {
        let mut endpoints = endpoints(&["a:1"]);
        endpoints.learn(&status(2, "b:1", &["a:1", "b:1", "c:1"]), Instant::now());
        let before = endpoints.choose(Preference::Leader, Instant::now());
        endpoints.learn(&status(3, "b:1", &["b:1"]), Instant::now());
        let after = endpoints.choose(Preference::Leader, Instant::now());
        assert!(Arc::ptr_eq(&before, &after));
        assert_eq!(endpoints.known.len(), 2, "the endpoint that the user named stays");
    }

    #[test]
    fn where_all_have_failed_they_take_turns() {
        let mut endpoints = endpoints(&["a:1", "b:1"]);
        let mut now = Instant::now();
        // This server hung for long, and is avoided for longer than the other.
        for _ in 0..4 {
            endpoints.failed(&Address::from("b:1"), now);
            now += AVOID_LONGEST;
        }
        let mut turns = Vec::new();
        for _ in 0..4 {
            let chosen = chosen(&endpoints, Preference::Leader, now);
            endpoints.failed(&Address::from(&*chosen), now);
            turns.push(chosen);
            now += Duration::from_millis(1);
        }
        assert_eq!(turns, ["a:1", "b:1", "a:1", "b:1"]);
    }

    #[test]
    fn a_watch_finds_the_one_server_that_is_not_silent_whichever_it_is() {
        const NAMES: [&str; 6] = ["a:1", "b:1", "c:1", "d:1", "e:1", "f:1"];
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let servers = &NAMES[..rng.usize(1..=NAMES.len())];
            let healthy = servers[rng.usize(..servers.len())];
            let mut endpoints = endpoints(servers);
            let mut now = Instant::now();
            let is_found = servers.iter().any(|_| {
                let chosen = chosen(&endpoints, Preference::Lasting, now);
                now += Silence::default().watch;
                endpoints.failed(&Address::from(&*chosen), now);
                chosen == healthy
            });
            assert!(is_found, "seed {seed}: {healthy} of {servers:?}");
        }
    }

    #[test]
    fn who_was_of_no_use_a_moment_ago_is_not_believed_to_lead() {
        let mut endpoints = endpoints(&["a:1"]);
        let (address, now) = (Address::from("a:1"), Instant::now());
        assert!(endpoints.leads(address.clone(), now));
        endpoints.failed(&address, now);
        assert!(!endpoints.leads(address.clone(), now), "it names itself");
        assert!(endpoints.should_ask(now), "so it is not known who leads");
        assert!(endpoints.leads(address, now + AVOID), "it may be back");
    }

    #[test]
    fn who_knows_no_leader_is_passed_over_for_a_while_and_who_hangs_is_asked_last() {
        let mut endpoints = endpoints(&["a:1", "b:1", "c:1"]);
        let now = Instant::now();
        endpoints.failed(&Address::from("a:1"), now);
        let later = now + AVOID;
        assert_eq!(chosen(&endpoints, Preference::Leader, later), "b:1");
        endpoints.knows_no_leader(&Address::from("b:1"), later);
        assert_eq!(chosen(&endpoints, Preference::Leader, later), "c:1");
        endpoints.knows_no_leader(&Address::from("c:1"), later);
        assert_eq!(chosen(&endpoints, Preference::Leader, later), "a:1");
        assert_eq!(chosen(&endpoints, Preference::Leader, later + AVOID), "b:1");
    }
}
