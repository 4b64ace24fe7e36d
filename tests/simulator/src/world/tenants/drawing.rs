//! Requests of tenants. Each is built once, so all its copies are equal.

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{
    CheckedCommand, Command, Consistency, Forgetting, Hold, KeyTerms, Keys, LeaseId, LeaseQuery,
    MAX_KEY_SECONDS, Once, Op, Owner, Part, Replay, Request, Revision, SESSION_WINDOW, ScrubCommand,
    SessionId, decode_command,
};

use super::commands::{Material, checked, under_key};
use super::{Attempt, Call, Sent, World, users};
use crate::arguments::revision_near;
use crate::random::{Stream, log_uniform, stream};

/// Size of all stored answers from which tenants use no further idempotency keys. The model does not know which ones a
/// leader with a low disk drops beyond 1 MiB.
const MAX_CACHED_RESPONSE_BYTES: usize = 256 << 10;

/// Returns the owner of idempotency keys with this number; `None`: clients without a name.
fn owner(number: usize) -> Option<Owner> {
    [None, Some("ann"), Some("bob")][number % 3].map(Owner::of)
}

/// Returns whether forced rare behaviour can make one node apply a command in steps. Its idempotency key would then enter
/// the state hash earlier than at the other nodes. Without that behaviour, all nodes choose alike.
fn can_be_forced_into_steps(command: &Command<'_>) -> bool {
    let mut deletes_many = matches!(command, Command::RevokeLease { .. });
    command.walk(|part| {
        deletes_many |= matches!(
            part,
            Part::Op(Op::Delete {
                keys: Keys::Range { .. },
                ..
            })
        );
    });
    deletes_many
}

impl World {
    /// Builds the request of a call; `None` if the tenant has nothing to ask about.
    pub(super) fn draw_up(&mut self, tenant: usize, call: Call) -> Option<Sent> {
        let floor = self.observer.floor();
        self.tenants.attempts += 1;
        let attempt = Attempt(self.tenants.attempts);
        let rng = &mut stream(self.scenario.plan.seed, Stream::Tenants, attempt.0);
        let (tenants, arguments) = (&self.tenants, self.clients.arguments);
        let leases = &tenants.tenants[tenant].leases;
        let is_holder = tenant == tenants.plan.tenants;
        let material = Material {
            attempt,
            arguments,
            keys: tenants.plan.keys,
            lease: match !is_holder && arguments.mix.varies(rng, "leases of others") {
                true => rng.choice(&tenants.granted).copied(),
                false => leases.last().copied(),
            },
            leases,
            lease_ttl_ms: tenants.plan.lease_ttl_ms,
            revision: floor.revision,
            observer: &self.observer,
        };
        let further_keys = (call == Call::GetSeveral).then(|| {
            let count = log_uniform(rng, 1, 20);
            (0..count).map(|_| arguments.any_key(rng)).collect()
        });
        let request = match call {
            Call::Scrub => Request::Scrub(ScrubCommand::Start),
            _ if call.is_write() => {
                let command = self.draw_command(rng, &material, tenant, call)?;
                let command = self.perhaps_under_key(rng, tenant, attempt, command);
                Request::Write(self.within_session(rng, tenant, call, command))
            }
            _ => material.read(rng, call)?,
        };
        Some(Sent {
            request,
            further_keys,
            call,
            attempt,
            floor,
        })
    }

    fn draw_command(
        &self,
        rng: &mut Rng,
        material: &Material<'_>,
        tenant: usize,
        call: Call,
    ) -> Option<CheckedCommand> {
        let session = self.tenants.tenants[tenant].session.as_ref();
        let session = session.map(|session| session.id);
        Some(match call {
            Call::Transact { draw } => self.draw_transaction(material, draw),
            Call::Increment { key } => material.increment(key),
            Call::Put { key } => material.put(rng, key),
            Call::Write { key } => material.write(rng, key),
            Call::Delete { key } => material.delete(key),
            Call::Load => material.load(rng, self.tenants.plan.load_keys),
            Call::Unload => material.unload(rng),
            Call::Named { name, key } => material.named(name, key),
            Call::Hang { key } => material.hang(rng, key)?,
            Call::Grant { ttl_ms, id } => checked(&Command::GrantLease {
                id: id.map(|id| self.lease_id(id, material.attempt)),
                ttl_ms,
            }),
            Call::Renew | Call::RenewLast => material.renew(rng)?,
            Call::Revoke => checked(&Command::RevokeLease { id: material.lease? }),
            // Servers choose such session ids for clients with limited permissions.
            Call::OpenSession { ttl_ms } if tenant % 2 == 1 => {
                let owner = Owner::of(&format!("tenant{tenant}"));
                let session = SessionId(owner.id(material.attempt.0 as u32));
                checked(&Command::OpenSessionAs { session, ttl_ms })
            }
            Call::OpenSession { ttl_ms } => checked(&Command::OpenSession { ttl_ms }),
            Call::KeepSession => checked(&Command::RenewSession { session: session? }),
            Call::CloseSession => checked(&Command::CloseSession { session: session? }),
            Call::Compact => checked(&Command::Compact {
                oldest: revision_near(rng, material.revision),
            }),
            Call::Trim => CheckedCommand::keep_history_from(match rng.u32(..4) {
                0 => Revision(u64::MAX),
                _ => revision_near(rng, material.revision),
            }),
            Call::Forget => {
                let forgetting = Forgetting::KeysOf(owner(rng.usize(..3)));
                CheckedCommand::auth(raftkv_protocol::AdminCommand::Forget(forgetting))
            }
            Call::Get { .. }
            | Call::GetSeveral
            | Call::Look
            | Call::LeaseKeys
            | Call::ListLeases
            | Call::Scrub
            | Call::Leave
            | Call::Again { .. } => unreachable!("{call:?} has no command"),
        })
    }

    /// Draws a transaction, or one of the changes that some plans have in its place.
    fn draw_transaction(&self, material: &Material<'_>, draw: u32) -> CheckedCommand {
        let plan = &self.scenario.plan;
        let tenants = &plan.tenants;
        if tenants.holds && draw.is_multiple_of(3) && !self.scenario.has_recovery() {
            checked(&Command::Replay(Replay::Hold(Hold::Members)))
        } else if tenants.changes_limits && draw.is_multiple_of(7) {
            // Before the raise to version 3, a change of limits must have no effect.
            users::change_limit(draw)
        } else if tenants.changes_users && !draw.is_multiple_of(3) {
            users::change(draw)
        } else {
            material.transact(draw, tenants.imports, plan.begins_with_version_2())
        }
    }

    /// Returns one of the lease ids that tenants choose themselves.
    fn lease_id(&self, number: u8, attempt: Attempt) -> LeaseId {
        let plan = &self.scenario.plan;
        let has_any_ids = plan.tenants.imports || plan.workload.mix.has("any lease ids", 2);
        match number {
            // From cluster version 2 on: a negative id, and one that the store may soon choose itself.
            2 if has_any_ids => LeaseId(u64::MAX - 1),
            3 if has_any_ids => {
                LeaseId(LeaseId::FIRST_OF_SERVER.0 + self.observer.floor().index + 2 + attempt.0 % 8)
            }
            _ => LeaseId(number.into()),
        }
    }

    /// Gives some commands an idempotency key, and some an id for the lease or session that they create, as a listener does.
    fn perhaps_under_key(
        &self,
        rng: &mut Rng,
        tenant: usize,
        attempt: Attempt,
        mut command: CheckedCommand,
    ) -> CheckedCommand {
        let plan = &self.scenario.plan;
        let mix = plan.workload.mix;
        let decoded = decode_command(command.encoded()).expect("it was checked");
        let has_key = matches!(decoded, Command::Once { .. });
        // If its key has expired, the copy of an `OpenSessionAs` is refused like a write that was never proposed.
        let takes_key = !matches!(
            decoded,
            Command::Once { .. }
                | Command::Admin(_)
                | Command::Replay(_)
                | Command::KeepHistoryFrom { .. }
                | Command::OpenSessionAs { .. }
        );
        let gets_key = takes_key
            && !(plan.buggify && can_be_forced_into_steps(&decoded))
            && tenant < plan.tenants.tenants
            && mix.varies(rng, "idempotency keys")
            && self.observer.cached_response_bytes() < MAX_CACHED_RESPONSE_BYTES;
        if gets_key {
            let name = match rng.u32(..8) {
                0 => format!("name{}", rng.u8(..40)),
                _ => format!("call{}", attempt.0),
            };
            let named = owner(tenant).filter(|_| mix.has("restricted clients", 2));
            let key = named.map_or(name.clone().into(), |owner| {
                owner.idempotency_key(name.as_bytes())
            });
            command = under_key(&key, &command);
        }
        if has_key || gets_key {
            // Some keys end within the run. The store groups them by the next power of two.
            let usual_seconds = (plan.time_skip_us / 1_000_000).max(1).next_power_of_two() as u32;
            let seconds = mix
                .varies(rng, "short idempotency keys")
                .then(|| match rng.bool() {
                    true => usual_seconds << rng.u32(..4),
                    false => rng.u32(1..=3 * usual_seconds),
                });
            command.set_key_terms(KeyTerms {
                seconds: seconds.map(|seconds| seconds.min(MAX_KEY_SECONDS)),
                owner: owner(tenant)
                    .filter(|_| !mix.has("restricted clients", 2) && mix.has("administrators", 2)),
            });
        }
        if command.lacks_id() && mix.varies(rng, "drawn ids") {
            command.draw_id(None, rng.u64(..));
        }
        command
    }

    /// Makes a write part of the tenant's session, if it has one.
    fn within_session(
        &mut self,
        rng: &mut Rng,
        tenant: usize,
        call: Call,
        command: CheckedCommand,
    ) -> CheckedCommand {
        let is_outside = matches!(
            call,
            Call::OpenSession { .. } | Call::KeepSession | Call::CloseSession | Call::Trim
        );
        let Some(session) = &mut self.tenants.tenants[tenant].session else {
            return command;
        };
        if is_outside || command.changes_users() {
            return command;
        }
        // Beside an earlier call in progress, this write lies at the end of the session's window, or beyond it.
        if self.tenants.mix.varies(rng, "gaps in sessions") && rng.u32(..8) == 0 {
            session.next += SESSION_WINDOW - rng.u64(..4);
        }
        let sequence = session.next;
        session.next += 1;
        session.outstanding.insert(sequence);
        command.within(Once {
            session: session.id,
            sequence,
            first_unacknowledged: 1,
        })
    }
}

impl Material<'_> {
    fn read(&self, rng: &mut Rng, call: Call) -> Option<Request> {
        Some(match call {
            Call::Get { key } => Request::Get {
                key: [self.text_key(key), self.number_key(key)][(self.attempt.0 & 1) as usize].clone(),
                consistency: Consistency::Linearizable,
            },
            Call::GetSeveral => Request::Get {
                key: self.arguments.any_key(rng),
                consistency: [Consistency::Linearizable, Consistency::Stale][rng.usize(..2)],
            },
            Call::Look => Request::Lease(LeaseQuery::One(self.lease?)),
            Call::LeaseKeys => Request::LeaseKeys {
                id: self.lease?,
                from: match rng.bool() {
                    true => self.text_key(rng.u8(..self.keys)),
                    false => Bytes::new(),
                },
                limit: [0, 1, 2, u32::MAX][rng.usize(..4)],
            },
            Call::ListLeases => {
                let after = self.lease.filter(|_| rng.bool());
                Request::Lease(LeaseQuery::After(after.unwrap_or(LeaseId(0))))
            }
            _ => unreachable!("{call:?} is no read"),
        })
    }
}
