//! The table that selects the next step of a start. It reads no file.

use raftkv_protocol::{ClusterId, NodeId};
use raftkv_replica::Restart;

use super::Purpose;

/// Everything on which a start depends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) unfinished: Option<Unfinished>,
    /// A file is denied, has a newer format or belongs to another node. Only an operator can cure that.
    pub(super) is_blocked: bool,
    pub(super) identity: Identity,
    pub(super) has_damaged_mark: bool,
    pub(super) log: Log,
    pub(super) state: State,
    /// The cluster of a state that is not known to be damaged or diverged.
    pub(super) sound_state_of: Option<ClusterId>,
    /// The log is still as a restore has left it.
    pub(super) is_unused_restore: bool,
    /// The flags or the files name another voter.
    pub(super) knows_others: bool,
}

/// Work that a crash has interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unfinished {
    Move,
    Emptying,
    Recovery,
    Restore,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Identity {
    #[default]
    Missing,
    Intact,
    Damaged,
    /// The file is damaged or missing, but an intact log names its owner, who has the name of this node.
    InTheLog(NodeId),
    /// The node has learned that it has less than it has promised.
    GivenUp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Log {
    /// Nothing shows that there ever was one.
    #[default]
    Missing,
    Intact,
    /// Only entries that the state contains are damaged.
    Cuttable,
    /// It is damaged, incomplete or lost.
    Damaged,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// It can be empty.
    #[default]
    Intact,
    DamagedHistory,
    /// It is damaged, but the node knows its members, and can vote while it fetches another.
    Replaceable,
    Damaged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Refuse,
    Open,
    /// The node runs on an empty store, beside its damaged one.
    OpenWithoutState,
    /// The node runs with a new identity beside its files, and asks for its place.
    Wait,
    NewIdentity,
    RestoreIdentity(NodeId),
    GiveUpIdentity,
    CutLog,
    /// Like `CutLog`, but the state is damaged too, so the segments are kept in a folder.
    MoveLogAside,
    GiveUpHistory,
    /// The files go into a folder, and the directory gets the identity that was admitted.
    MoveAside {
        keeps_state: bool,
    },
    FinishMove,
    BeginEmptying,
    FinishEmptying,
}

/// `left` is the reason for which a node has just left the directory.
pub(super) fn decide(facts: &Facts, purpose: Purpose, left: Option<Restart>) -> Step {
    match facts.unfinished {
        Some(Unfinished::Move) => return Step::FinishMove,
        Some(Unfinished::Emptying) if purpose != Purpose::Recover => return Step::FinishEmptying,
        Some(Unfinished::Recovery) if purpose == Purpose::Recover => {}
        Some(_) => return Step::Refuse,
        None => {}
    }
    let has_identity = facts.identity == Identity::Intact;
    match left {
        // Evidence is recorded first, because nothing may show it again.
        Some(Restart::Behind) if has_identity || matches!(facts.identity, Identity::InTheLog(_)) => {
            return Step::GiveUpIdentity;
        }
        _ if facts.is_blocked => return Step::Refuse,
        Some(Restart::Admitted(cluster)) => {
            // A node that was behind may have applied entries that were never committed.
            let keeps_state = facts.sound_state_of == Some(cluster) && facts.identity != Identity::GivenUp;
            return Step::MoveAside { keeps_state };
        }
        Some(Restart::Removed | Restart::SecondCluster) => return Step::Wait,
        Some(Restart::IdentityUsed) if has_identity && facts.log == Log::Missing => return Step::NewIdentity,
        Some(Restart::Superseded) if facts.is_unused_restore => return Step::BeginEmptying,
        _ => {}
    }
    let may_repair = matches!(purpose, Purpose::Repair | Purpose::RepairOrRejoin);
    let in_place = match (facts.identity, facts.log, facts.state) {
        _ if facts.has_damaged_mark => None,
        (Identity::Missing, Log::Missing, State::Intact) => Some(Step::NewIdentity),
        (Identity::Intact, Log::Missing | Log::Intact, State::Intact) => Some(Step::Open),
        _ if !may_repair => None,
        (Identity::InTheLog(owner), ..) => Some(Step::RestoreIdentity(owner)),
        (Identity::Intact, Log::Cuttable, State::Intact | State::DamagedHistory) => Some(Step::CutLog),
        (Identity::Intact, Log::Cuttable, State::Damaged) => Some(Step::MoveLogAside),
        (Identity::Intact, Log::Intact, State::DamagedHistory) => Some(Step::GiveUpHistory),
        (Identity::Intact, Log::Intact, State::Replaceable) => Some(Step::OpenWithoutState),
        _ => None,
    };
    match in_place {
        Some(step) => step,
        None if purpose == Purpose::RepairOrRejoin && facts.knows_others => Step::Wait,
        None => Step::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId(1);

    /// Multiplies `all` by the values of one field.
    fn vary<T: Copy>(all: &mut Vec<Facts>, values: &[T], set: fn(&mut Facts, T)) {
        let varied = |mut facts: Facts, value: T| {
            set(&mut facts, value);
            facts
        };
        let each = |facts: Facts| values.iter().map(move |value| varied(facts, *value));
        *all = all.iter().copied().flat_map(each).collect();
    }

    fn all_cases() -> impl Iterator<Item = (Facts, Purpose, Option<Restart>)> {
        use {Identity as I, Log as L, Purpose as P, Restart as R, State as S, Unfinished as U};
        let (mut all, both) = (vec![Facts::default()], [false, true]);
        let unfinished = [
            None,
            Some(U::Move),
            Some(U::Emptying),
            Some(U::Recovery),
            Some(U::Restore),
        ];
        vary(&mut all, &unfinished, |facts, value| facts.unfinished = value);
        let identities = [
            I::Missing,
            I::Intact,
            I::Damaged,
            I::InTheLog(NodeId(1)),
            I::GivenUp,
        ];
        vary(&mut all, &identities, |facts, value| facts.identity = value);
        let logs = [L::Missing, L::Intact, L::Cuttable, L::Damaged];
        vary(&mut all, &logs, |facts, value| facts.log = value);
        let states = [S::Intact, S::DamagedHistory, S::Replaceable, S::Damaged];
        vary(&mut all, &states, |facts, value| facts.state = value);
        let clusters = [None, Some(OURS), Some(ClusterId(2))];
        vary(&mut all, &clusters, |facts, value| facts.sound_state_of = value);
        vary(&mut all, &both, |facts, value| facts.is_blocked = value);
        vary(&mut all, &both, |facts, value| facts.has_damaged_mark = value);
        vary(&mut all, &both, |facts, value| facts.is_unused_restore = value);
        vary(&mut all, &both, |facts, value| facts.knows_others = value);
        let reasons = [
            R::Admitted(OURS),
            R::IdentityUsed,
            R::Behind,
            R::Removed,
            R::Superseded,
            R::SecondCluster,
            R::Recheck,
            R::PartialRepairResult,
        ];
        let starts = [P::Use, P::Recover, P::Repair, P::RepairOrRejoin].map(|purpose| (purpose, None));
        let restarts = reasons.map(|reason| (P::RepairOrRejoin, Some(reason)));
        all.into_iter().flat_map(move |facts| {
            let ways = starts.into_iter().chain(restarts);
            ways.map(move |(purpose, left)| (facts, purpose, left))
        })
    }

    /// The facts that a survey can find after a step; none if the step ends the loop.
    fn after(facts: Facts, step: Step) -> Vec<Facts> {
        let with = |change: &dyn Fn(&mut Facts)| {
            let mut facts = facts;
            change(&mut facts);
            facts
        };
        let empty = Facts {
            knows_others: facts.knows_others,
            ..Facts::default()
        };
        let moved = |identity, log| Facts {
            identity,
            log,
            ..empty
        };
        match step {
            Step::Refuse | Step::Open | Step::OpenWithoutState | Step::Wait => Vec::new(),
            Step::NewIdentity | Step::RestoreIdentity(_) => {
                vec![with(&|facts| facts.identity = Identity::Intact)]
            }
            Step::GiveUpIdentity => vec![with(&|facts| facts.identity = Identity::GivenUp)],
            Step::CutLog | Step::MoveLogAside => [Log::Intact, Log::Damaged]
                .map(|log| with(&|facts| facts.log = log))
                .into(),
            Step::GiveUpHistory => [State::Intact, State::Replaceable, State::Damaged]
                .map(|state| with(&|facts| facts.state = state))
                .into(),
            Step::MoveAside { .. } => [Log::Missing, Log::Intact]
                .map(|log| moved(Identity::Intact, log))
                .into(),
            Step::FinishMove => [Log::Missing, Log::Damaged]
                .map(|log| moved(Identity::Missing, log))
                .into(),
            Step::BeginEmptying => vec![with(&|facts| facts.unfinished = Some(Unfinished::Emptying))],
            Step::FinishEmptying => vec![empty],
        }
    }

    fn longest_sequence(facts: Facts, purpose: Purpose, left: Option<Restart>, depth: usize) -> usize {
        assert!(depth < 10, "no end after {facts:?}");
        let next = after(facts, decide(&facts, purpose, left)).into_iter();
        let lengths = next.map(|facts| longest_sequence(facts, purpose, None, depth + 1));
        1 + lengths.max().unwrap_or(0)
    }

    #[test]
    fn each_sequence_of_steps_ends() {
        let lengths = all_cases().map(|(facts, purpose, left)| longest_sequence(facts, purpose, left, 0));
        assert_eq!(lengths.max(), Some(4));
    }

    #[test]
    fn no_step_deletes_a_last_copy_or_reuses_an_identity() {
        for case @ (facts, purpose, left) in all_cases() {
            let is_whole = facts.identity == Identity::Intact && !facts.has_damaged_mark && !facts.is_blocked;
            let has_state = matches!(facts.state, State::Intact | State::DamagedHistory);
            let is_allowed = match decide(&facts, purpose, left) {
                // These delete nothing, and run no former identity.
                Step::Refuse | Step::GiveUpIdentity => true,
                Step::Wait => purpose == Purpose::RepairOrRejoin,
                Step::FinishMove => facts.unfinished == Some(Unfinished::Move),
                Step::MoveAside { keeps_state } => {
                    left == Some(Restart::Admitted(OURS))
                        && (!keeps_state || facts.sound_state_of == Some(OURS))
                }
                // A peer has the same backup.
                Step::BeginEmptying => left == Some(Restart::Superseded) && facts.is_unused_restore,
                Step::FinishEmptying => facts.unfinished == Some(Unfinished::Emptying),
                Step::NewIdentity => facts.log == Log::Missing && facts.identity != Identity::GivenUp,
                Step::RestoreIdentity(owner) => facts.identity == Identity::InTheLog(owner),
                Step::MoveLogAside => is_whole && facts.log == Log::Cuttable,
                // The state has what these delete.
                Step::CutLog => is_whole && has_state && facts.log == Log::Cuttable,
                Step::GiveUpHistory => is_whole && has_state && facts.log == Log::Intact,
                // The engine deletes what its list does not name.
                Step::Open => {
                    is_whole
                        && facts.state == State::Intact
                        && matches!(facts.log, Log::Missing | Log::Intact)
                }
                Step::OpenWithoutState => is_whole && facts.log == Log::Intact,
            };
            assert!(is_allowed, "{case:?}: {:?}", decide(&facts, purpose, left));
        }
    }

    #[test]
    fn a_node_that_was_behind_never_runs_with_its_identity_again() {
        let is_behind = |case: &(Facts, Purpose, Option<Restart>)| {
            case.0.identity == Identity::GivenUp
                || case.2 == Some(Restart::Behind) && case.0.log != Log::Missing
        };
        for case @ (facts, purpose, left) in all_cases().filter(is_behind) {
            let step = decide(&facts, purpose, left);
            let is_used = matches!(
                step,
                Step::Open | Step::OpenWithoutState | Step::CutLog | Step::MoveLogAside | Step::GiveUpHistory
            );
            assert!(
                !is_used && step != Step::MoveAside { keeps_state: true },
                "{case:?}"
            );
        }
    }

    #[test]
    fn damage_needs_no_operator_if_other_members_are_known() {
        for (facts, purpose, left) in all_cases().filter(|case| case.1 == Purpose::RepairOrRejoin) {
            let needs_operator = facts.is_blocked || facts.unfinished.is_some() || !facts.knows_others;
            assert!(
                needs_operator || decide(&facts, purpose, left) != Step::Refuse,
                "{facts:?}"
            );
        }
    }
}
