//! Plan for tenants. They run transactions, hold leases with attached keys, and write within sessions and
//! under idempotency keys. A separate random stream is used, so the rest of a seed's scenario does not depend
//! on them.

use fastrand::Rng;
use raftkv_protocol::SigningKey;
use serde::{Deserialize, Serialize};

use super::mix::Mix;
use super::plan::{Ending, Plan};
use super::profile::{Part, Profile};
use super::random::{Stream, exponential, log_uniform, stream};
use super::schedule::{Action, Step};
use super::workload::{draw_key, draw_pause};

/// The key of login tokens with which clients enable authentication.
pub(crate) const LOGIN_KEY: SigningKey = SigningKey([1; 32]);

/// Maximum number of past requests that a tenant may repeat.
pub(crate) const REMEMBERED: u8 = 32;

/// Longest time between two renewals for which a leader promises the second one.
const REACH_MS: u64 = 60_000;

/// Load from tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPlan {
    /// Number of tenants; 0: none.
    pub tenants: usize,
    /// Requests per second of all tenants together.
    pub calls_per_second: u64,
    /// Number of keys that the tenants share.
    pub keys: u8,
    /// Time for which a tenant waits for an answer before it retries or gives up, in microseconds.
    pub timeout_us: u64,
    /// Maximum number of attempts for requests that are safe to retry.
    pub attempts: u32,
    /// Maximum time to live of a lease, in milliseconds.
    pub lease_ttl_ms: u64,
    /// Maximum time to live of a session, in milliseconds.
    pub session_ttl_ms: u64,
    /// Percentage of calls that concern only leases.
    pub lease_percent: u32,
    /// Whether everything with a time to live must have expired when the cluster is at rest.
    pub must_end: bool,
    /// Time to live of the leases of one further tenant, the *holder*, in milliseconds; 0: there is none. It renews each
    /// lease late in its life, and then abandons it. So the end of that lease shows what the cluster remembers.
    #[serde(default)]
    pub holder_ttl_ms: u64,
    /// Whether tenants change users and their rights. Many writes then fail.
    #[serde(default)]
    pub changes_users: bool,
    /// Whether tenants change the rate limits.
    #[serde(default)]
    pub changes_limits: bool,
    /// Whether tenants import keys, which ends the history that other checks need.
    #[serde(default)]
    pub imports: bool,
    /// Whether tenants begin holds.
    #[serde(default)]
    pub holds: bool,
    /// Maximum number of keys that one [`Call::Load`] writes; 0: there is no such call.
    #[serde(default)]
    pub load_keys: u32,
}

/// Request of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Call {
    /// Transaction; `draw` is the seed of its content.
    Transact {
        draw: u32,
    },
    /// Transaction with a single increment.
    Increment {
        key: u8,
    },
    Put {
        key: u8,
    },
    Delete {
        key: u8,
    },
    /// Linearizable read.
    Get {
        key: u8,
    },
    /// Increment under an idempotency key that other tenants use, too.
    Named {
        name: u8,
        key: u8,
    },
    /// Put of a key attached to the latest lease granted to the tenant.
    Hang {
        key: u8,
    },
    /// Grant of a lease; `None`: the server chooses its id.
    Grant {
        ttl_ms: u64,
        id: Option<u8>,
    },
    /// Renewal of all leases recently granted to the tenant.
    Renew,
    /// Like `Renew`, but the tenant then forgets its leases.
    RenewLast,
    Revoke,
    /// Read of a lease.
    Look,
    /// The tenant forgets all its leases, so they are no longer renewed.
    Leave,
    /// Start of a session. The later writes of the tenant belong to it.
    OpenSession {
        ttl_ms: u64,
    },
    KeepSession,
    CloseSession,
    /// Repeated copy of an earlier request, as the network may have delayed it.
    Again {
        back: u8,
    },
    /// Put or delete with a condition, outside a transaction.
    Write {
        key: u8,
    },
    /// Transaction that writes very many keys with one lifetime.
    Load,
    /// Transaction that deletes many of those.
    Unload,
    /// Read of several keys at one revision.
    GetSeveral,
    /// Read of a page of the keys of a lease.
    LeaseKeys,
    /// Read of the list of leases.
    ListLeases,
    /// Compaction of history, as a client of etcd asks for it.
    Compact,
    /// Trim of history by an administrator.
    Trim,
    /// An administrator drops the idempotency keys of one client.
    Forget,
    /// An administrator starts a scrub.
    Scrub,
}

impl Call {
    /// Returns whether the call can add an entry to the log.
    pub(super) fn is_write(self) -> bool {
        !matches!(
            self,
            Call::Get { .. }
                | Call::GetSeveral
                | Call::Look
                | Call::LeaseKeys
                | Call::ListLeases
                | Call::Leave
        )
    }
}

/// Draws tenants in two of three runs.
pub(super) fn draw_tenants(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Tenants, u64::MAX);
    if !profile.has(Part::Tenants, rng.u32(..3) != 0) {
        return;
    }
    let extras = &mut stream(plan.seed, Stream::Extras, 0);
    let mut has = |part, is_possible| profile.has(part, extras.u32(..4) == 0 && is_possible);
    let operators = &plan.operators;
    let has_fixed_members =
        operators.changes_per_minute + operators.placements_per_minute == 0 && operators.spares == 0;
    plan.tenants = TenantPlan {
        tenants: log_uniform(rng, 1, 12) as usize,
        calls_per_second: log_uniform(rng, if plan.is_short() { 15 } else { 3 }, 60),
        keys: log_uniform(rng, 1, 12) as u8,
        timeout_us: log_uniform(rng, 20_000, 2_000_000),
        attempts: log_uniform(rng, 1, 20) as u32,
        lease_ttl_ms: log_uniform(rng, 50, 5_000),
        session_ttl_ms: log_uniform(rng, 100, 20_000),
        lease_percent: rng.u32(..60),
        must_end: rng.u32(..4) == 0,
        holder_ttl_ms: rng.u64(500..if plan.is_short() { 1_500 } else { 4_000 }),
        changes_users: has(Part::Users, plan.begins_with_version_2()),
        changes_limits: has(Part::Limits, true),
        imports: has(Part::Imports, plan.begins_with_version_2()),
        // The leader releases a hold at once, unless a learner is missing.
        holds: has(Part::Holds, plan.begins_with_version_2() && has_fixed_members),
        load_keys: 0,
    };
    if !profile.has(Part::Holder, rng.bool()) {
        plan.tenants.holder_ttl_ms = 0;
    } else if profile.has(
        Part::LongLease,
        rng.u32(..8) == 0 && plan.ending != Ending::Calm && !plan.is_short(),
    ) {
        // A light load keeps the cost of the long run low.
        plan.tenants.holder_ttl_ms = REACH_MS + rng.u64(..15_000);
        plan.length_us = 1_000 * plan.tenants.holder_ttl_ms + 5_000_000;
        (plan.workload.operations_per_second, plan.tenants.calls_per_second) = (2, 2);
        plan.tenants.must_end = false;
    }
    if plan.tenants.must_end {
        plan.tenants.session_ttl_ms = plan.tenants.session_ttl_ms.min(3_000);
    }
}

pub(super) fn draw_calls(plan: &Plan) -> Vec<Step> {
    let tenants = &plan.tenants;
    let mut steps = Vec::new();
    if tenants.tenants == 0 || tenants.calls_per_second == 0 {
        return steps;
    }
    let rng = &mut stream(plan.seed, Stream::Tenants, 0);
    let mean_us = 1_000_000 / tenants.calls_per_second;
    let mut at_us = exponential(rng, mean_us);
    while at_us < plan.length_us {
        let action = Action::Call {
            tenant: rng.usize(..tenants.tenants),
            call: draw_call(tenants, rng, plan.workload.mix),
            via: rng.usize(..plan.nodes),
        };
        steps.push(Step { at_us, action });
        at_us += draw_pause(rng, plan.workload.mix, mean_us);
    }
    steps.extend(draw_holds(plan));
    steps.extend(draw_loads(plan));
    steps
}

/// Draws a few calls with very many keys.
fn draw_loads(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Tenants, 3);
    let count = if plan.tenants.load_keys > 0 {
        rng.usize(2..=4)
    } else {
        0
    };
    let step = |number: usize| Step {
        at_us: plan.length_us / 6 * (number as u64 + 1) + rng.u64(..plan.length_us / 6),
        action: Action::Call {
            tenant: rng.usize(..plan.tenants.tenants),
            call: if number == 0 || rng.bool() {
                Call::Load
            } else {
                Call::Unload
            },
            via: rng.usize(..plan.nodes),
        },
    };
    (0..count).map(step).collect()
}

/// Draws the calls of the holder, for one lease after another.
fn draw_holds(plan: &Plan) -> Vec<Step> {
    let (tenant, ttl_ms) = (plan.tenants.tenants, plan.tenants.holder_ttl_ms);
    let rng = &mut stream(plan.seed, Stream::Tenants, 2);
    let (mut steps, mut at_us) = (Vec::new(), 1_000_000);
    while ttl_ms > 0 && at_us + 1_000 * ttl_ms < plan.length_us {
        let renewed_us = at_us + ttl_ms * rng.u64(800..980);
        let grant = Call::Grant { ttl_ms, id: None };
        for (at_us, call) in [(at_us, grant), (renewed_us, Call::RenewLast)] {
            let via = rng.usize(..plan.nodes);
            let action = Action::Call { tenant, call, via };
            steps.push(Step { at_us, action });
        }
        at_us = renewed_us + 1_000_000;
    }
    steps
}

fn draw_call(plan: &TenantPlan, rng: &mut Rng, mix: Mix) -> Call {
    let key = draw_key(rng, mix, plan.keys);
    if rng.u32(..100) < plan.lease_percent {
        return draw_lease_call(plan, rng, mix, key);
    }
    // These calls end the history and the idempotency keys that other checks need.
    if mix.has("maintenance", 3) && rng.u32(..12) == 0 {
        return mix.draw(
            rng,
            "kinds of maintenance",
            &[
                (1, &|_| Call::Compact),
                (1, &|_| Call::Trim),
                (1, &|_| Call::Forget),
                (1, &|_| Call::Scrub),
            ],
        );
    }
    mix.draw(
        rng,
        "kinds of calls",
        &[
            (12, &|rng| Call::Transact { draw: rng.u32(..) }),
            (8, &|_| Call::Increment { key }),
            (3, &|_| Call::Put { key }),
            (2, &|_| Call::Delete { key }),
            (3, &|_| Call::Get { key }),
            (3, &|rng| Call::Named {
                name: rng.u8(..40),
                key: key % 2,
            }),
            (3, &|rng| Call::Again { back: rng.u8(..4) }),
            (3, &|rng| Call::OpenSession {
                ttl_ms: log_uniform(rng, 50, plan.session_ttl_ms),
            }),
            (2, &|_| Call::KeepSession),
            (1, &|_| Call::CloseSession),
            (0, &|_| Call::Write { key }),
            (0, &|_| Call::GetSeveral),
            (0, &|rng| Call::Again {
                back: rng.u8(..REMEMBERED),
            }),
            // Transactions have the most arguments.
            (0, &|rng| Call::Transact { draw: rng.u32(..) }),
        ],
    )
}

fn draw_lease_call(plan: &TenantPlan, rng: &mut Rng, mix: Mix, key: u8) -> Call {
    let shortest_ms = match mix.varies(rng, "long leases") {
        true => plan.lease_ttl_ms / 8,
        false => 1,
    };
    let grant = |rng: &mut Rng| Call::Grant {
        ttl_ms: log_uniform(rng, shortest_ms, plan.lease_ttl_ms),
        id: rng.bool().then(|| rng.u8(1..4)),
    };
    mix.draw(
        rng,
        "kinds of calls for leases",
        &[
            (4, &grant),
            (6, &|_| Call::Hang { key }),
            (5, &|_| Call::Renew),
            (1, &|_| Call::Revoke),
            (3, &|_| Call::Look),
            (1, &|_| Call::Leave),
            (0, &|_| Call::LeaseKeys),
            (0, &|_| Call::ListLeases),
            // The other calls need a lease, so few mixes lack grants.
            (0, &grant),
        ],
    )
}
