//! Requests of tenants. Each is built once, so all its copies are equal.

use raftkv_protocol::{
    CheckedCommand, Command, Consistency, Hold, LeaseId, LeaseQuery, Once, Owner, Replay, Request, SessionId,
};

use super::commands::{Material, checked, number_key, text_key};
use super::{Attempt, Call, Sent, World, users};

impl World {
    /// Builds the request of a call; `None` if the tenant has nothing to ask about.
    pub(super) fn draw_up(&mut self, tenant: usize, call: Call) -> Option<Sent> {
        let floor = self.observer.floor();
        self.tenants.attempts += 1;
        let attempt = Attempt(self.tenants.attempts);
        let this = &self.tenants.tenants[tenant];
        let lease = this.leases.last().copied();
        let material = Material {
            attempt,
            keys: self.tenants.plan.keys,
            padding: self.tenants.padding,
            lease,
            revision: floor.revision,
            leases: &this.leases,
        };
        let session = this.session.as_ref().map(|session| session.id);
        let plan = &self.scenario.plan;
        let may_import = plan.tenants.imports;
        let command = match call {
            Call::Transact { draw }
                if plan.tenants.holds && draw % 3 == 0 && !self.scenario.has_recovery() =>
            {
                checked(&Command::Replay(Replay::Hold(Hold::Members)))
            }
            // Before the raise to version 3, a change of limits must have no effect.
            Call::Transact { draw } if plan.tenants.changes_limits && draw % 7 == 0 => {
                users::change_limit(draw)
            }
            Call::Transact { draw } if plan.tenants.changes_users && draw % 3 > 0 => users::change(draw),
            Call::Transact { draw } => material.transact(draw, may_import, plan.begins_with_version_2()),
            Call::Increment { key } => material.increment(key),
            Call::Put { key } => material.put(key),
            Call::Delete { key } => material.delete(key),
            Call::Named { name, key } => material.named(name, key),
            Call::Hang { key } => material.hang(key)?,
            Call::Grant { ttl_ms, id } => checked(&Command::GrantLease {
                id: id.map(|id| match id {
                    // At cluster version 2: a negative id, and one that the store may soon choose itself.
                    2 if may_import => LeaseId(u64::MAX - 1),
                    3 if may_import => LeaseId(LeaseId::FIRST_OF_SERVER.0 + floor.index + 2 + attempt.0 % 8),
                    _ => LeaseId(u64::from(id)),
                }),
                ttl_ms,
            }),
            Call::Renew | Call::RenewLast => material.renew()?,
            Call::Revoke => checked(&Command::RevokeLease { id: lease? }),
            // Servers choose such session ids for clients with limited permissions.
            Call::OpenSession { ttl_ms } if tenant % 2 == 1 => {
                let owner = Owner::of(&format!("tenant{tenant}"));
                let session = SessionId(owner.id(attempt.0 as u32));
                checked(&Command::OpenSessionAs { session, ttl_ms })
            }
            Call::OpenSession { ttl_ms } => checked(&Command::OpenSession { ttl_ms }),
            Call::KeepSession => checked(&Command::RenewSession { session: session? }),
            Call::CloseSession => checked(&Command::CloseSession { session: session? }),
            Call::Get { key } => {
                let key = [text_key(key), number_key(key)][(attempt.0 & 1) as usize].clone();
                let consistency = Consistency::Linearizable;
                return Some(Sent {
                    request: Request::Get { key, consistency },
                    call,
                    attempt,
                    floor,
                });
            }
            Call::Look => {
                return Some(Sent {
                    request: Request::Lease(LeaseQuery::One(lease?)),
                    call,
                    attempt,
                    floor,
                });
            }
            Call::Leave | Call::Again { .. } => unreachable!("they send no new request"),
        };
        Some(Sent {
            request: Request::Write(self.within_session(tenant, call, command)),
            call,
            attempt,
            floor,
        })
    }

    /// Makes a write part of the tenant's session, if it has one.
    fn within_session(&mut self, tenant: usize, call: Call, command: CheckedCommand) -> CheckedCommand {
        let is_about_sessions = matches!(
            call,
            Call::OpenSession { .. } | Call::KeepSession | Call::CloseSession
        );
        let Some(session) = &mut self.tenants.tenants[tenant].session else {
            return command;
        };
        if is_about_sessions || command.changes_users() {
            return command;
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
