//! The keys, values, ranges and revisions that all clients of a run put into their requests.

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{KeySpan, Revision, key_after};

use super::mix::Mix;
use super::observer::Attempt;
use super::plan::Plan;
use super::random::log_uniform;

/// Beginnings of the keys that clients and tenants write.
pub(crate) const PREFIXES: [&str; 4] = ["key", "ttl", "text", "number"];

/// The bytes at which ranges and folders begin and end.
const DIGITS: [u8; 4] = [0, b'/', b'a', 0xff];

/// Values that many writes have in common. The last ones are numbers, or nearly so.
const COMMON_VALUES: [&[u8]; 9] = [
    b"",
    b"on",
    &[b'='; 600],
    b"5",
    b"-1",
    b"007",
    b"+1",
    b"9223372036854775807",
    b"-9223372036854775808",
];

/// Source of the arguments of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments {
    pub(crate) mix: Mix,
    client_keys: u8,
    tenant_keys: u8,
    key_padding: usize,
    value_bytes: usize,
    large_value_bytes: u64,
}

impl Arguments {
    pub(crate) fn of(plan: &Plan) -> Arguments {
        let load = &plan.workload;
        Arguments {
            mix: load.mix,
            client_keys: load.keys,
            tenant_keys: plan.tenants.keys,
            key_padding: load.key_padding,
            value_bytes: load.value_bytes,
            large_value_bytes: load.large_value_bytes,
        }
    }

    /// Returns the key with this number among those of one of the [`PREFIXES`]. In some runs, keys are prefixes of each
    /// other, and the texts of tenants are also the first and the last keys of the store.
    pub(crate) fn key(&self, prefix: &str, number: u8) -> Bytes {
        let mut key = match number % 4 {
            2 if prefix == "text" && self.mix.has("outermost keys", 3) => vec![0],
            3 if prefix == "text" && self.mix.has("outermost keys", 3) => vec![0xff],
            _ => prefix.as_bytes().to_vec(),
        };
        if number > 0 {
            key.resize(key.len() + self.key_padding, b'-');
        }
        if number == 0 || !self.mix.has("binary keys", 2) {
            key.extend(number.to_string().bytes());
            return key.into();
        }
        let mut rest = usize::from(number);
        while rest > 0 {
            key.push(DIGITS[(rest - 1) % DIGITS.len()]);
            rest = (rest - 1) / DIGITS.len();
        }
        key.into()
    }

    /// Draws a key of any client.
    pub(crate) fn any_key(&self, rng: &mut Rng) -> Bytes {
        let family = rng.usize(..if self.tenant_keys > 0 { 4 } else { 2 });
        let keys = [self.client_keys, self.tenant_keys][family / 2];
        self.key(PREFIXES[family], rng.u8(..keys))
    }

    /// Draws a range whose bounds are keys, or lie just beside keys. A few ranges end before they begin.
    pub(crate) fn span(&self, rng: &mut Rng) -> KeySpan {
        let bound = |rng: &mut Rng| {
            let key = self.any_key(rng);
            match rng.u32(..4) {
                0 => key_after(&key),
                1 => key.slice(..rng.usize(..=key.len())),
                _ => key,
            }
        };
        let (one, other) = (bound(rng), bound(rng));
        let (from, to) = match rng.u32(..16) {
            0..2 => return KeySpan::one(&self.any_key(rng)),
            2..6 => return KeySpan::prefix(&one),
            6..8 => (one, None),
            8..10 => (Bytes::new(), Some(one)),
            10 => (one, Some(other)),
            _ => (one.clone().min(other.clone()), Some(one.max(other))),
        };
        KeySpan { from, to }
    }

    /// Returns the value of an attempt, which no other attempt has.
    pub(crate) fn value(&self, attempt: Attempt) -> Bytes {
        let rng = &mut Rng::with_seed(attempt.0);
        let padding = match self.large_value_bytes > 0 && rng.u32(..16) == 0 {
            true => log_uniform(rng, 1_000, self.large_value_bytes) as usize,
            false => self.mix.draw(
                rng,
                "sizes of values",
                &[
                    (3, &|_| self.value_bytes),
                    (0, &|rng| rng.usize(..=self.value_bytes)),
                    // The store keeps a value of 512 bytes apart from its key, and compresses the history of one of 600.
                    (0, &|rng| [503, 504, 505, 591, 592, 600][rng.usize(..6)]),
                ],
            ),
        };
        let mut value = Vec::from(attempt.value(padding));
        if self.mix.varies(rng, "incompressible values") {
            rng.fill(&mut value[size_of::<Attempt>()..]);
        }
        value.into()
    }

    /// Draws one of a few values.
    pub(crate) fn common_value(&self, rng: &mut Rng) -> &'static [u8] {
        let count = match self.mix.has("few common values", 2) {
            true => 3,
            false => COMMON_VALUES.len(),
        };
        COMMON_VALUES[rng.usize(..count)]
    }
}

/// Draws a revision that is usually recent enough to be kept. A few do not exist yet.
pub(crate) fn revision_near(rng: &mut Rng, shown: u64) -> Revision {
    Revision((shown + 3).saturating_sub(log_uniform(rng, 1, 300)).max(1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_keys_of_a_run_differ() {
        for seed in 0..20 {
            let mut plan = Plan::healthy(seed);
            plan.workload.mix = Mix::of_seed(seed);
            let arguments = Arguments::of(&plan);
            let keys = PREFIXES.map(|prefix| (0..=u8::MAX).map(move |number| arguments.key(prefix, number)));
            assert_eq!(BTreeSet::from_iter(keys.into_iter().flatten()).len(), 4 * 256);
        }
    }
}
