//! Changes of users that tenants draw, and the guards that their nodes put before writes.

use fastrand::Rng;
use raftkv_protocol::{
    AdminCommand, AuthImport, CheckedCommand, Guard, ImportedUser, KeySpan, LimitScope, Password, Permission,
    PermissionKind, ROOT, RateLimit, Request, SizeLimit, StoredToken,
};
use raftkv_store::AuthState;

use super::CallName;
use crate::tenants::LOGIN_KEY;

/// Number of users besides `root`. Each tenant acts as one of them, if that exists.
const USERS: usize = 2;

fn user(number: usize) -> String {
    format!("user{}", number % USERS)
}

/// Draws a change among so few names that most changes meet existing users and roles.
pub(in super::super) fn change(draw: u32) -> CheckedCommand {
    let rng = &mut Rng::with_seed(u64::from(draw));
    let number = rng.usize(..USERS);
    let name = if rng.u32(..8) == 0 {
        ROOT.to_owned()
    } else {
        user(number)
    };
    let role = ["app", "app", "other", ROOT][rng.usize(..4)].to_owned();
    let kind = [
        PermissionKind::Read,
        PermissionKind::Write,
        PermissionKind::ReadWrite,
    ][rng.usize(..3)];
    let span = KeySpan::prefix(["text", "text0", "number"][rng.usize(..3)].as_bytes());
    let (permission, password) = (Permission::new(kind, &span), Password::Never);
    let token = format!("token{number}");
    CheckedCommand::auth(match rng.u32(..27) {
        0..4 => {
            let imported = |name: &str, role: &str| ImportedUser {
                name: name.to_owned(),
                password: Password::Unset,
                roles: vec![role.to_owned()],
            };
            let mut import = AuthImport::default();
            import.users = vec![imported(ROOT, ROOT), imported(&user(number), &role)];
            AdminCommand::Import(import)
        }
        4..8 => AdminCommand::Enable(LOGIN_KEY),
        8 => AdminCommand::Disable,
        9..11 => AdminCommand::AddUser { name, password },
        11 => AdminCommand::DeleteUser(name),
        12 => AdminCommand::SetPassword { name, password },
        13 => AdminCommand::GrantRole { user: name, role },
        14 => AdminCommand::RevokeRole { user: name, role },
        15..18 => AdminCommand::AddRole(role),
        18 => AdminCommand::DeleteRole(role),
        19..22 => AdminCommand::GrantPermission { role, permission },
        22 => AdminCommand::RevokePermission {
            role,
            key: permission.key,
            end: permission.end,
        },
        23..25 => AdminCommand::AddToken(StoredToken {
            name: token,
            user: user(number),
            hash: [number as u8; 32],
            created: 0,
            expires: None,
        }),
        25 => AdminCommand::RevokeToken(token),
        _ => AdminCommand::SetPublic(vec![Permission::new(PermissionKind::Read, &span)]),
    })
}

/// Draws a change of the size limits. Their prefixes are nested, and their sizes reach from less than one key to all.
fn change_size_limit(rng: &mut Rng) -> CheckedCommand {
    let prefix = ["t", "text", "text0", "text/", "number"][rng.usize(..5)];
    let magnitude = 1 << rng.u32(4..13);
    CheckedCommand::auth(match rng.u32(..4) {
        0 => AdminCommand::RemoveSizeLimit(prefix.into()),
        _ => AdminCommand::SetSizeLimit(SizeLimit::new(prefix, rng.u64(..magnitude))),
    })
}

/// Draws a change of the limits. Half of the rate limits end within the run.
pub(super) fn change_limit(draw: u32) -> CheckedCommand {
    let rng = &mut Rng::with_seed(u64::from(draw));
    if rng.bool() {
        return change_size_limit(rng);
    }
    let scope = match rng.u32(..3) {
        0 => LimitScope::User(user(rng.usize(..USERS))),
        1 => LimitScope::Address(std::net::IpAddr::from([10, 0, 0, 1]).into()),
        _ => LimitScope::Prefix("text".into()),
    };
    if rng.u32(..4) == 0 {
        return CheckedCommand::auth(AdminCommand::RemoveLimit(scope));
    }
    let mut limit = RateLimit::new(scope);
    limit.calls_per_second = Some(rng.u64(..2));
    limit.duration_ms = rng.bool().then(|| rng.u64(1..2000));
    CheckedCommand::auth(AdminCommand::SetLimit(limit))
}

/// Puts the guard of an access file before a tenant's write. Each of its clients may write a part of the texts, and so
/// may use only the leases whose keys lie there.
pub(in super::super) fn admit_by_file(request: &mut Request, call: CallName) {
    let Request::Write(command) = request else { return };
    let prefixes: &[&str] = [&["text"][..], &["text0", "text1", "text/", "number"]][call.tenant % USERS];
    let writes = prefixes.iter().map(|prefix| KeySpan::prefix(prefix.as_bytes()));
    command.set_guard(&Guard::File {
        name: user(call.tenant).into(),
        writes: writes.collect(),
    });
}

/// Puts a guard before a write, as a server does by the users that it has applied. All clients but tenants
/// may do everything.
pub(in super::super) fn admit(request: &mut Request, users: &AuthState, call: Option<CallName>) {
    let Request::Write(command) = request else { return };
    if !users.is_enabled() {
        return;
    }
    let number = call
        .map(|call| call.tenant % USERS)
        .filter(|number| users.user(&user(*number)).is_some());
    command.set_guard(&match number {
        Some(number) => users.guard(Some(&user(number)), Some(&[number as u8; 32])),
        None => Guard::Node,
    });
}
