//! The switches that break one rule each. They show that the model is fine enough to need each rule.

/// A planted bug of `tests/planted/bugs.txt`, under its name. The last two exist only in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// B has noted a promise of A, and ignores it when it leads.
    NewLeaderForgetsPromises,
    /// B restarts, and leads as if it had never noted a promise.
    RestartedLeaderTrustsItsLog,
    /// B restarts, and trusts its log as soon as A has told it the log time.
    ForgottenPromisesTakenForKept,
    /// A answers when B has noted the promise, although C can be the next leader.
    RenewalAnsweredBeforeAllVotersKnow,
    /// A proposes a later log time before its promises.
    EntriesOvertakePromises,
    /// A is paused, and then proposes its promises with the present log time.
    PromisesStampedAfterAPause,
    /// B renews the lease at the log time of its last entry, and continues at a later one.
    TakeoverKeepsTheTimeSinceTheLastEntry,
    /// A promises a lease whose last renewal is too old for B to renew it.
    PromiseBeyondTheReachOfARestart,
    /// A drops its promises when it proposes a configuration.
    ConfigurationDropsPromises,
    /// B restarts, and prolongs a lease that has the mark of an earlier restart.
    EachRestartProlongsALease,
    /// A promises a marked lease, which B will skip after a restart.
    ProlongedLeasePromised,
    /// A promises a lease whose mark is in its log, but not in its store yet.
    PromiseBeforeTheMarkIsApplied,
    /// B has deposed A, and still notes its promises.
    DeposedLeaderIsFollowed,
    /// A makes a promise while the members change.
    PromiseDuringAChangeOfMembers,
}

/// The planted bugs of R106 and R146 that the model cannot express, each with the reason.
pub const NOT_MODELLED: &[(&str, &str)] = &[(
    "overdue_promises_hold_up_renewals",
    "it makes renewals slow and ends no lease early; the model has neither refused proposals nor a limit on waits",
)];
