//! The habits of the clients of one run (swarm testing).
//!
//! With the same probabilities in each run, all runs look alike: a key is never read ten times without a write in
//! between, and no store is filled with nothing but leases. So each run has its own probabilities, for the kinds of
//! requests and for each of their arguments. They follow from one seed and from the name of the choice. A new choice
//! therefore needs no field in the plan, and changes no other choice.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::random::{mix, mix_bytes};

/// The probabilities of all choices of clients. The default is the *usual mix*, which profiles and older schedules have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix(Option<u64>);

/// One way to make a choice, with its weight in the usual mix. With the weight 0, only other mixes have it.
pub(crate) type Alternative<'a, T> = (u32, &'a dyn Fn(&mut Rng) -> T);

impl Mix {
    pub(crate) fn of_seed(seed: u64) -> Mix {
        Mix(Some(seed))
    }

    pub(crate) fn is_usual(self) -> bool {
        self.0.is_none()
    }

    /// Returns a generator that yields the same numbers whenever this run asks for this choice.
    fn habit(self, choice: &str) -> Option<Rng> {
        Some(Rng::with_seed(mix(mix_bytes(self.0?, choice.as_bytes()), 0)))
    }

    /// Returns whether the whole run has a habit. One in `one_in` mixes has it, and the usual one has none.
    pub(crate) fn has(self, habit: &str, one_in: u32) -> bool {
        self.habit(habit).is_some_and(|mut rng| rng.u32(..one_in) == 0)
    }

    /// Returns whether one request deviates in this way. A third of the mixes never does, and the others at a rate from
    /// 5 to 75 %. The usual mix takes no number from `rng`.
    pub(crate) fn varies(self, rng: &mut Rng, way: &str) -> bool {
        let percent = |mut habit: Rng| [0, 0, 5, 20, 40, 75][habit.usize(..6)];
        self.habit(way)
            .is_some_and(|habit| rng.u32(..100) < percent(habit))
    }

    /// Makes a choice.
    pub(crate) fn draw<T>(self, rng: &mut Rng, choice: &str, alternatives: &[Alternative<'_, T>]) -> T {
        let usual = Vec::from_iter(alternatives.iter().map(|(weight, _)| *weight));
        let weights = self.weights(choice, usual);
        let mut rest = rng.u32(..weights.iter().sum::<u32>());
        for (weight, (_, draw)) in weights.into_iter().zip(alternatives) {
            match rest.checked_sub(weight) {
                Some(less) => rest = less,
                None => return draw(rng),
            }
        }
        unreachable!("the number is below the sum of the weights")
    }

    /// Leaves out up to half of the alternatives, and makes each other one up to 16 times as likely.
    fn weights(self, choice: &str, usual: Vec<u32>) -> Vec<u32> {
        let Some(mut habit) = self.habit(choice) else {
            return usual;
        };
        let of_new = (usual.iter().sum::<u32>() / usual.len() as u32).max(1);
        let (left_out_quarters, max_doublings) = (habit.u32(..3), habit.u32(..=4));
        let weigh = |&weight: &u32| match habit.u32(..4) < left_out_quarters {
            true => 0,
            false => (if weight == 0 { of_new } else { weight }) << habit.u32(..=max_doublings),
        };
        let weights = Vec::from_iter(usual.iter().map(weigh));
        match weights.iter().any(|weight| *weight > 0) {
            true => weights,
            false => usual,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how often each of three alternatives is chosen in 200 draws.
    fn counts(mix: Mix) -> [u32; 3] {
        let (rng, mut counts) = (&mut Rng::with_seed(1), [0; 3]);
        for _ in 0..200 {
            counts[mix.draw(rng, "choice", &[(3, &|_| 0_usize), (1, &|_| 1), (0, &|_| 2)])] += 1;
        }
        counts
    }

    #[test]
    fn the_usual_mix_takes_one_number_for_a_choice_and_none_for_a_deviation() {
        let (mix, rng, plain) = (Mix::default(), &mut Rng::with_seed(1), &mut Rng::with_seed(1));
        for _ in 0..200 {
            assert!(!mix.varies(rng, "way") && !mix.has("habit", 1));
            let drawn = mix.draw(rng, "choice", &[(3, &|_| 'a'), (0, &|_| 'b'), (1, &|_| 'c')]);
            assert_eq!(drawn, if plain.u32(..4) < 3 { 'a' } else { 'c' });
        }
    }

    #[test]
    fn each_alternative_is_missing_in_some_mixes_and_dominates_in_others() {
        let all = Vec::from_iter((0..100).map(|seed| counts(Mix::of_seed(seed))));
        for alternative in 0..3 {
            assert!(all.iter().any(|counts| counts[alternative] == 0));
            assert!(all.iter().any(|counts| counts[alternative] > 160));
        }
    }
}
