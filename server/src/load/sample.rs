//! The loads of one period.

use bytes::Bytes;
use raftkv_protocol::{Consumer, Grouping, Load, MAX_AUTH_NAME_BYTES, MAX_TOP_DEPTH, Top};
use raftkv_raft::Time;
use raftkv_store::client::Client;

use super::call::Described;
use super::heaviest::Heaviest;

/// Number of consumers that a sample is certain to tell apart.
const KEPT_ROWS: usize = 2048;

/// Maximum length of a prefix.
pub(super) const MAX_PREFIX_BYTES: usize = 128;

/// The client of a load, and its key if it has one.
pub(super) type Source<'a> = (&'a Client, Option<&'a [u8]>);

#[derive(Debug)]
pub(super) struct Sample {
    grouping: Grouping,
    start: Time,
    table: Heaviest<Consumer>,
}

impl Sample {
    pub(super) fn new(grouping: Grouping, start: Time) -> Sample {
        Sample {
            grouping,
            start,
            table: Heaviest::new(KEPT_ROWS),
        }
    }

    pub(super) fn add(&mut self, source: Source<'_>, load: &Load) {
        self.table.add(consumer(self.grouping, source), load);
    }

    /// Adds the part of a call that lies within the sample. The call is counted in the sample in which it begins.
    pub(super) fn add_call(&mut self, call: &Described<'_>, (since, until): (Time, Time), mut load: Load) {
        load.calls = u64::from(since >= self.start);
        load.bytes_in *= load.calls;
        load.time_us = until.0.saturating_sub(since.max(self.start).0);
        load.costly_us = load.time_us * u64::from(call.is_costly);
        self.add(call.source(), &load);
    }

    /// Returns the amounts for one second. A busy node ends its sample late.
    pub(super) fn finish(self, now: Time) -> Top {
        let length_us = u128::from(now.0.saturating_sub(self.start.0).max(1));
        let rates = |mut load: Load| {
            for amount in [
                &mut load.calls,
                &mut load.failed,
                &mut load.keys,
                &mut load.bytes_in,
                &mut load.bytes_out,
                &mut load.time_us,
                &mut load.costly_us,
            ] {
                let rate = (u128::from(*amount) * 1_000_000).div_ceil(length_us);
                *amount = u64::try_from(rate).unwrap_or(u64::MAX);
            }
            load
        };
        let (rows, total) = self.table.finish();
        Top::of_node(rows.map(|(consumer, load)| (consumer, rates(load))), rates(total))
    }
}

fn consumer(grouping: Grouping, (client, key): Source<'_>) -> Consumer {
    match (grouping, &client.user) {
        (Grouping::Prefix { depth }, _) => key.map_or(Consumer::Unknown, |key| {
            Consumer::Prefix(Bytes::copy_from_slice(prefix(key, depth)))
        }),
        (Grouping::User, Some(name)) => {
            Consumer::User(name[..name.floor_char_boundary(MAX_AUTH_NAME_BYTES)].to_owned())
        }
        _ => client.address.map_or(Consumer::Unknown, Consumer::Address),
    }
}

/// The first folders of a key. A slash at its beginning ends no folder.
fn prefix(key: &[u8], depth: u8) -> &[u8] {
    let ends = (1..key.len().min(MAX_PREFIX_BYTES)).filter(|at| key[*at] == b'/');
    let last = ends.take(depth.min(MAX_TOP_DEPTH).into()).last();
    last.map_or(&[], |at| &key[..=at])
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    const SECOND: u64 = 1_000_000;

    fn load(change: impl FnOnce(&mut Load)) -> Load {
        let mut load = Load::default();
        change(&mut load);
        load
    }

    #[test]
    fn a_prefix_has_whole_folders_and_a_bounded_length() {
        let long = format!("a/{}/b", "x".repeat(MAX_PREFIX_BYTES));
        for (key, depth, expected) in [
            ("/registry/pods/default/web", 2, "/registry/pods/"),
            ("/registry/pods/default/web", 1, "/registry/"),
            ("app/key", 2, "app/"),
            ("app/", 2, "app/"),
            ("/key", 2, ""),
            ("", 2, ""),
            (&long, 2, "a/"),
            ("1/2/3/4/5/6/7/8/9/", 255, "1/2/3/4/5/6/7/8/"),
        ] {
            assert_eq!(prefix(key.as_bytes(), depth), expected.as_bytes(), "{key}");
        }
    }

    #[test]
    fn a_client_is_its_user_or_else_its_address() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let of = |grouping, user: Option<&str>| {
            let client = Client::new(user.map(Into::into), Some(address));
            consumer(grouping, (&client, None))
        };
        assert_eq!(of(Grouping::User, Some("a")), Consumer::User("a".into()));
        assert_eq!(of(Grouping::User, None), Consumer::Address(address));
        assert_eq!(of(Grouping::Address, Some("a")), Consumer::Address(address));
        assert_eq!(of(Grouping::Prefix { depth: 1 }, Some("a")), Consumer::Unknown);
        let long = of(Grouping::User, Some(&"ü".repeat(1000)));
        assert_eq!(long, Consumer::User("ü".repeat(127)));
    }

    #[test]
    fn only_the_time_within_the_sample_counts_and_amounts_are_per_second() {
        let (mut sample, client) = (Sample::new(Grouping::User, Time(10 * SECOND)), Client::default());
        for (since, until) in [(3, 11), (10, 12), (11, 12)] {
            let times = (Time(since * SECOND), Time(until * SECOND));
            let call = Described {
                client: &client,
                name: "",
                key: None,
                is_costly: since == 3,
            };
            sample.add_call(&call, times, load(|load| load.bytes_in = 50));
        }
        sample.add((&client, None), &load(|load| load.watches = 6));
        let mut expected =
            load(|load| (load.calls, load.bytes_in, load.time_us, load.watches) = (1, 50, 2 * SECOND, 6));
        expected.costly_us = SECOND / 2;
        let top = sample.finish(Time(12 * SECOND));
        assert_eq!(
            (top.rows, top.total),
            (vec![(Consumer::Unknown, expected)], expected)
        );
    }

    #[test]
    fn each_kind_of_flood_comes_first_among_more_clients_than_the_table_holds() {
        let floods: [fn(&mut Load); 6] = [
            // Transactions that wait for each other, large writes, counts, a stalled reader, watches, logins.
            |load| load.costly_us = SECOND,
            |load| load.bytes_in = 1 << 20,
            |load| load.keys = 50_000,
            |load| load.held_bytes = 1 << 20,
            |load| load.watches = 100,
            |load| (load.calls, load.failed) = (50, 50),
        ];
        // The others wait for the flood.
        let quiet =
            load(|load| (load.calls, load.keys, load.time_us, load.watches) = (40, 40, 100 * SECOND, 3));
        let client = |number: u32| Client::new(None, Some(number.to_be_bytes().into()));
        for flood in floods {
            let mut sample = Sample::new(Grouping::Address, Time(0));
            for number in 1..=5000 {
                sample.add((&client(number), None), &quiet);
                if number % 250 == 0 {
                    sample.add((&client(0), None), &load(flood));
                }
            }
            let first = sample.finish(Time(SECOND)).rows.remove(0);
            assert_eq!(first.0, Consumer::Address([0; 4].into()), "{:?}", load(flood));
        }
    }
}
