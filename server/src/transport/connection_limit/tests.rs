use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A connection that has sent nothing since this time.
#[derive(Debug)]
struct Silent(Instant);

impl Usage for Silent {
    fn idle_time(&self, now: Instant) -> Option<Duration> {
        Some(now - self.0).filter(|time| *time >= SPARED)
    }
}

fn port(max: usize) -> ConnectionLimit {
    ConnectionLimit::new("test", max, FileBudget::new(1000))
}

fn address(number: u8) -> ClientKey {
    ClientKey::Address([192, 0, 2, number].into())
}

fn user(name: &str) -> ClientKey {
    ClientKey::User(name.into())
}

fn silent(limit: &ConnectionLimit, from: u8, now: Instant) -> Option<Slot> {
    limit.take(Some([192, 0, 2, from].into()), Arc::new(Silent(now)), now)
}

/// A connection in use; `None`: it gets no regular slot.
fn busy(limit: &ConnectionLimit, owner: &ClientKey, now: Instant) -> Option<Slot> {
    let slot = silent(limit, 0, now)?;
    slot.place().stay_in_use();
    slot.place().charge(owner.clone(), now).then_some(slot)
}

fn flood(limit: &ConnectionLimit, owner: &ClientKey, now: Instant) -> Vec<Slot> {
    std::iter::from_fn(|| busy(limit, owner, now)).collect()
}

fn is_open(slot: &Slot) -> bool {
    let (table, number) = (slot.place.limit.table(), &slot.place.number);
    table.regular.entries.contains_key(number) || table.reserve.entries.contains_key(number)
}

fn open(slots: &[Slot]) -> usize {
    slots.iter().filter(|slot| is_open(slot)).count()
}

#[test]
fn the_largest_share_gives_way_until_the_shares_are_equal() {
    for (first, second) in [(address(1), address(2)), (user("a"), user("b"))] {
        let (limit, now) = (port(11), Instant::now());
        let of_first = flood(&limit, &first, now);
        assert_eq!(of_first.len(), 11);
        let of_second = flood(&limit, &second, now);
        assert_eq!((open(&of_first), open(&of_second)), (6, 5));
        assert!(busy(&limit, &first, now + SECOND).is_none());
        drop((of_first, of_second));
        assert_eq!(flood(&limit, &second, now).len(), 11);
    }
}

#[test]
fn connections_without_a_login_give_way_first_and_displace_no_user() {
    let (limit, now) = (port(4), Instant::now());
    let anonymous = busy(&limit, &address(1), now).unwrap();
    let mut of_user = flood(&limit, &user("a"), now);
    assert!(of_user.len() == 3 && is_open(&anonymous), "it may still log in");
    of_user.extend(busy(&limit, &user("a"), now + SECOND));
    assert!(open(&of_user) == 4 && !is_open(&anonymous));
    assert!(busy(&limit, &address(2), now + SECOND).is_none());
}

#[test]
fn new_connections_without_a_login_cause_no_refusal_of_a_user() {
    let (limit, now) = (port(2), Instant::now());
    let anonymous = [1, 2].map(|from| silent(&limit, from, now).unwrap());
    let own = [(); 3].map(|()| silent(&limit, 3, now).unwrap());
    let claim = |slot: &Slot, now| slot.place().claim_for(user("a"), now);
    own.iter().for_each(|slot| slot.place().stay_in_use());
    assert_eq!((claim(&own[0], now), open(&anonymous)), (Claim::Reserve, 2));
    assert_eq!(
        own.each_ref().map(|slot| claim(slot, now + SECOND)),
        [Claim::Regular, Claim::Regular, Claim::Refused]
    );
}

#[test]
fn an_idle_connection_gives_way_unless_its_share_is_smaller() {
    let (limit, now) = (port(4), Instant::now());
    let idle = [0, 1].map(|second| silent(&limit, 1 + second, now + SECOND * u32::from(second)).unwrap());
    let later = now + 5 * SECOND;
    let of_flood = flood(&limit, &address(3), later);
    assert_eq!((open(&idle), open(&of_flood)), (2, 2));
    drop(of_flood);
    let others = [4, 5, 6].map(|number| busy(&limit, &address(number), later).unwrap());
    assert_eq!(idle.each_ref().map(is_open), [false, true]);
    assert_eq!(open(&others), 3);
}

#[test]
fn no_client_keeps_the_reserve_and_a_node_never_loses_its_slot() {
    let (limit, now) = (port(1), Instant::now());
    let nodes = [(); 2].map(|()| silent(&limit, 1, now).unwrap());
    nodes.iter().for_each(|node| node.place().belong_to_node());
    let _regular = busy(&limit, &user("a"), now).expect("the nodes leave the slot to a client");
    let burst = || Vec::from_iter((0..RESERVED).map(|_| silent(&limit, 1, now).unwrap()));
    let first = burst();
    assert!(open(&first) == RESERVED - 2 && !is_open(&first[0]));
    let elsewhere = silent(&limit, 2, now).unwrap();
    let second = burst();
    assert_eq!((open(&first), open(&second)), (0, RESERVED - 3));
    assert!(is_open(&elsewhere) && open(&nodes) == 2);
}

#[test]
fn a_port_whose_files_are_spent_shares_those_that_it_has() {
    let (limit, now) = (
        ConnectionLimit::new("test", 100, FileBudget::new(4)),
        Instant::now(),
    );
    let (first, second) = (flood(&limit, &address(1), now), flood(&limit, &address(2), now));
    assert_eq!((open(&first), open(&second)), (2, 2));
}

#[test]
fn in_any_order_one_idle_connection_gives_way_to_one_new_one() {
    crate::sync::check(|| {
        let (limit, now) = (port(1), Instant::now());
        let idle = silent(&limit, 1, now);
        let new = [limit.clone(), limit]
            .map(|limit| shuttle::thread::spawn(move || busy(&limit, &address(0), now + SECOND)));
        drop(idle);
        let new = new.map(|new| new.join().expect("no panic"));
        assert_eq!(new.iter().flatten().filter(|slot| is_open(slot)).count(), 1);
    });
}
