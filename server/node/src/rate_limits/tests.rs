use proptest::prelude::*;
use raftkv_protocol::{
    AuthRequest, CheckedCommand, Compare, Condition, Consistency, KeySpan, Limits, Op, Previous,
    RangeRequest, SessionId, Test, Txn,
};

use super::*;

fn limit(scope: LimitScope, calls: Option<u64>, bytes: Option<u64>) -> RateLimit {
    let mut limit = RateLimit::new(scope);
    (limit.calls_per_second, limit.bytes_per_second) = (calls, bytes);
    limit
}

fn prefix(prefix: &'static str, calls: u64) -> RateLimit {
    limit(LimitScope::Prefix(prefix.into()), Some(calls), None)
}

fn get(key: &'static str) -> Request {
    let (key, consistency) = (key.into(), Consistency::Linearizable);
    Request::Get { key, consistency }
}

fn write(command: &Command<'_>) -> Request {
    Request::Write(CheckedCommand::new(command, &Limits::default()).unwrap())
}

fn delete(key: &[u8]) -> Command<'_> {
    let condition = Condition::Always;
    Command::Delete { key, condition }
}

fn places(limits: &[RateLimit], client: &Client, request: &Request) -> Vec<usize> {
    Demand::of(limits, client, request).map_or(Vec::new(), |demand| demand.limits.places().collect())
}

/// Counters with their limits.
struct Node(Counters, Vec<RateLimit>);

impl Node {
    fn new(limits: Vec<RateLimit>) -> Node {
        Node(Counters::default().following(&[], &limits), limits)
    }

    fn admits(&mut self, now_us: u64, call: &mut Call, request: &Request) -> bool {
        let demand = Demand::of(&self.1, &Client::default(), request).unwrap();
        self.0.admit(&self.1, Time(now_us), call, demand).is_ok()
    }

    /// Number of admitted calls out of 20.
    fn burst(&mut self, now_us: u64, key: &'static str) -> usize {
        (0..20)
            .filter(|_| self.admits(now_us, &mut Call::default(), &get(key)))
            .count()
    }
}

#[test]
fn a_request_has_the_limits_of_its_user_address_and_keys() {
    let limits = [
        limit(LimitScope::User("alice".into()), Some(1), None),
        limit(LimitScope::Address("10.1.0.0/16".parse().unwrap()), Some(1), None),
        prefix("a/", 1),
        prefix("b/", 1),
    ];
    let client = |user: &str, address: &str| Client::new(Some(user.into()), address.parse().ok());
    assert_eq!(
        places(&limits, &client("alice", "10.1.2.3"), &get("b/1")),
        [0, 1, 3]
    );
    assert_eq!(places(&limits, &client("alic", "10.2.2.3"), &get("a")), [0; 0]);

    let (keys, previous) = (Keys::One(b"b/1"), Previous::Unwanted);
    let nested = Txn {
        compare: Vec::new(),
        then: Vec::new(),
        otherwise: vec![Op::Delete { keys, previous }],
    };
    let (keys, test, nested) = (Keys::One(b"a/1"), Test::Exists, nested.encode());
    let txn = Command::Txn(Txn {
        compare: vec![Compare { keys, test }],
        then: vec![Op::Txn(&nested)],
        otherwise: Vec::new(),
    });
    let checked = CheckedCommand::new(&txn, &Limits::default()).unwrap();
    let once = Command::Once {
        idempotency_key: b"k",
        command: checked.encoded(),
    };
    let all = Request::Range(RangeRequest::new(KeySpan::all()));
    for request in [write(&txn), write(&once), all] {
        assert_eq!(
            places(&limits, &Client::default(), &request),
            [2, 3],
            "{request:?}"
        );
    }
}

#[test]
fn renewals_probes_and_administration_have_no_limit() {
    let limits = [
        limit(LimitScope::User("root".into()), Some(0), None),
        prefix("", 0),
    ];
    let (client, id, session) = (Client::new(Some("root".into()), None), LeaseId(1), SessionId(1));
    for request in [
        Request::Status,
        Request::NodeInfo,
        Request::RaiseClusterVersion,
        Request::Auth(Box::new(AuthRequest::Limits)),
        Request::Write(CheckedCommand::auth(raftkv_protocol::AdminCommand::Disable)),
        Request::Lease(LeaseQuery::One(LeaseId(0))),
        get("health"),
        write(&Command::RenewLeases { ids: vec![id] }),
        write(&Command::RevokeLease { id }),
        write(&Command::OpenSession { ttl_ms: 1 }),
        write(&Command::RenewSession { session }),
    ] {
        assert_eq!(Demand::of(&limits, &client, &request), None, "{request:?}");
    }
    let grant = write(&Command::GrantLease { id: None, ttl_ms: 1 });
    assert_eq!(places(&limits, &client, &grant), [0]);
}

#[test]
fn a_call_counts_once_and_is_not_refused_after_a_write() {
    let mut node = Node::new(vec![prefix("a", 2), prefix("b", 0)]);
    let mut call = Call::default();
    assert!((0..5).all(|_| node.admits(0, &mut call, &get("a"))));
    assert!(!node.admits(0, &mut call, &get("b")));
    assert!(node.admits(0, &mut call, &write(&delete(b"a"))) && node.admits(0, &mut call, &get("b")));
    assert_eq!(node.burst(0, "a"), 1);
}

#[test]
fn a_refused_call_uses_no_other_limit() {
    let mut node = Node::new(vec![prefix("a", 7), prefix("ab", 3)]);
    assert_eq!([node.burst(0, "ab"), node.burst(0, "a")], [3, 4]);
}

#[test]
fn only_a_limit_with_new_rates_begins_anew() {
    let mut node = Node::new(vec![prefix("b", 3), prefix("c", 3)]);
    assert_eq!([node.burst(0, "b"), node.burst(0, "c")], [3, 3]);
    let limits = vec![prefix("a", 2), prefix("b", 3), prefix("c", 4)];
    let mut node = Node(node.0.following(&node.1, &limits), limits);
    assert_eq!(["a", "b", "c"].map(|key| node.burst(0, key)), [2, 0, 4]);
}

#[test]
fn the_highest_rates_and_all_places_count() {
    let mut limits = vec![prefix("other", 0); MAX_RATE_LIMITS - 1];
    limits.push(limit(
        LimitScope::Prefix("k".into()),
        Some(u64::MAX),
        Some(u64::MAX),
    ));
    let mut node = Node::new(limits);
    assert_eq!(
        [node.burst(0, "k"), node.burst(u64::MAX, "k"), node.burst(1, "k")],
        [20; 3]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_range_overlaps_a_prefix_if_it_can_contain_such_a_key(
        prefix in "[ab]{0,3}", from in "[a-c]{0,3}", to in proptest::option::of("[a-c]{0,3}"),
    ) {
        prop_assume!(to.as_ref().is_none_or(|to| from < *to));
        let first = from.clone().max(prefix.clone());
        let expected = first.starts_with(&prefix) && to.as_ref().is_none_or(|to| first < *to);
        let keys = Keys::Range { from: from.as_bytes(), to: to.as_deref().map(str::as_bytes) };
        prop_assert_eq!(overlaps(prefix.as_bytes(), keys), expected);
    }

    /// A call is admitted exactly if no interval that ends with it would exceed the rate by more than one second's
    /// worth.
    #[test]
    fn calls_get_their_rate_and_no_more(rate in 0..8u64, pauses in prop::collection::vec(0..400_000u64, 1..80)) {
        let (mut node, mut admitted, mut now) = (Node::new(vec![prefix("", rate)]), Vec::new(), 0);
        for pause in pauses {
            now += pause.saturating_sub(150_000);
            let mut starts = (1..).zip(std::iter::once(&now).chain(admitted.iter().rev()));
            let fits = starts.all(|(calls, start): (u64, &u64)| calls * 1_000_000 <= rate * (now - start + 1_000_000));
            prop_assert_eq!(node.admits(now, &mut Call::default(), &get("k")), fits);
            admitted.extend(fits.then_some(now));
        }
    }

    /// A call is admitted exactly if the earlier bytes of each interval leave any room.
    #[test]
    fn bytes_of_requests_and_answers_delay_later_calls(
        rate in 1..2000u64, calls in prop::collection::vec((0..500_000u64, 0..3000u64), 1..60),
    ) {
        let mut node = Node::new(vec![limit(LimitScope::Prefix("".into()), None, Some(rate))]);
        let (mut admitted, mut now) = (Vec::<(u64, u64)>::new(), 0);
        for (pause, answer) in calls {
            now += pause;
            let mut sum = 0;
            let fits = admitted.iter().rev().all(|(start, bytes)| {
                sum += bytes;
                sum * 1_000_000 < rate * (now - start + 1_000_000)
            });
            prop_assert_eq!(node.admits(now, &mut Call::default(), &get("key")), fits);
            if fits {
                node.0.charge(&node.1, Time(now), LimitSet(1), answer);
                admitted.push((now, 3 + answer));
            }
        }
    }
}
