//! Describes changes for the audit trail. Each field is chosen by name, so that no password, hash or key of tokens
//! can appear.

use raftkv_log::membership::Membership;
use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{
    AdminCommand, AuthImport, BackupRequest, ClusterVersion, Command, Force, KeySpan, LOGIN_TOKEN_PREFIX,
    LimitScope, MemberCommand, MemberTableChange, MemberTableRequest, NodeName, Password, Permission,
    PermissionKind, Placement, Promotion, ROOT, Request, decode_inner,
};
use raftkv_tls::token::TOKEN_PREFIX;

use crate::logging::excerpt;

/// The fields of a line that describe a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Action {
    pub(super) action: &'static str,
    /// The user, role, token, member or limit.
    pub(super) name: Option<String>,
    pub(super) detail: Option<String>,
}

impl Action {
    fn new(action: &'static str) -> Action {
        Action {
            action,
            name: None,
            detail: None,
        }
    }

    fn on(action: &'static str, name: &str) -> Action {
        // A client can send a token in the place of its name.
        let is_token = name.starts_with(TOKEN_PREFIX) || name.starts_with(LOGIN_TOKEN_PREFIX);
        Action {
            name: Some(excerpt(if is_token { "(hidden token)" } else { name })),
            ..Action::new(action)
        }
    }

    fn with(self, detail: impl AsRef<[u8]>) -> Action {
        Action {
            detail: Some(excerpt(detail)).filter(|detail| !detail.is_empty()),
            ..self
        }
    }

    pub(super) fn of_limit(action: &'static str, scope: &LimitScope) -> Action {
        match scope {
            LimitScope::User(name) => Action::on(action, &format!("user {name}")),
            LimitScope::Prefix(prefix) => Action::on(action, &format!("prefix {}", excerpt(prefix))),
            other => Action::on(action, &other.to_string()),
        }
    }

    /// Describes a request; `None`: it is no part of the audit trail.
    pub(super) fn of(request: &Request) -> Option<Action> {
        Some(match request {
            Request::Write(command) => of_command(command.encoded())?,
            Request::Member(command) => of_member(command),
            Request::MemberTable(member_table) => match &**member_table {
                MemberTableRequest::Change(change) => of_member_table(change),
                MemberTableRequest::Place(Placement::Prefer(names)) => {
                    Action::new("prefer leaders").with(list(names.iter().map(ToString::to_string)))
                }
                MemberTableRequest::Place(Placement::Voters(names)) => {
                    Action::new("set voters").with(list(names.iter().map(ToString::to_string)))
                }
                other if other.is_change() => Action::new("change members"),
                _ => return None,
            },
            Request::RaiseClusterVersion => {
                Action::new("raise cluster version").with(ClusterVersion::HIGHEST.to_string())
            }
            Request::Backup(BackupRequest::Begin) => Action::new("begin backup"),
            Request::Backup(BackupRequest::Archive(archive)) => match archive {
                ArchiveRequest::Begin(_) => Action::new("begin backup").with("for an archive"),
                ArchiveRequest::BeginStale => Action::new("begin backup").with("without a leader"),
                _ => return None,
            },
            _ => return None,
        })
    }
}

fn of_command(command: &[u8]) -> Option<Action> {
    match decode_inner(command).ok()? {
        Command::Admin(change) => Some(of_administration(&change)),
        Command::Compact { oldest } | Command::KeepHistoryFrom { oldest } => {
            Some(Action::new("compact history").with(format!("before revision {oldest}")))
        }
        _ => None,
    }
}

fn of_administration(change: &AdminCommand) -> Action {
    let login = |password: &Password| match password {
        Password::Hash(_) => "with a password",
        Password::Never | Password::Unset => "without a password",
    };
    match change {
        AdminCommand::Enable(_) => Action::new("enable authentication"),
        AdminCommand::RenewKey(_) => Action::new("renew key of login tokens"),
        AdminCommand::Disable => Action::new("disable authentication"),
        AdminCommand::AddUser { name, password } => Action::on("add user", name).with(login(password)),
        AdminCommand::DeleteUser(name) => Action::on("delete user", name),
        AdminCommand::SetPassword { name, password } => {
            Action::on("set password", name).with(login(password))
        }
        AdminCommand::GrantRole { user, role } => Action::on("grant role", user).with(role),
        AdminCommand::RevokeRole { user, role } => Action::on("revoke role", user).with(role),
        AdminCommand::AddRole(name) => Action::on("add role", name),
        AdminCommand::DeleteRole(name) => Action::on("delete role", name),
        AdminCommand::GrantPermission { role, permission } => {
            Action::on("grant permission", role).with(granted(permission))
        }
        AdminCommand::RevokePermission { role, key, end } => {
            let (kind, key, end) = (PermissionKind::Read, key.clone(), end.clone());
            Action::on("revoke permission", role).with(keys(&Permission { kind, key, end }))
        }
        AdminCommand::AddToken(token) => {
            Action::on("add token", &token.name).with(format!("user {}", token.user))
        }
        AdminCommand::RevokeToken(name) => Action::on("revoke token", name),
        AdminCommand::SetPublic(public) => Action::new("set public keys").with(list(public.iter().map(keys))),
        AdminCommand::Import(import) => Action::new("import users").with(imported(import)),
        AdminCommand::SetLimit(limit) => {
            let time = limit.duration_ms.map(|ms| format!(", for {ms} ms"));
            Action::of_limit("set limit", &limit.scope).with(limit.rates() + &time.unwrap_or_default())
        }
        AdminCommand::RemoveLimit(scope) => Action::of_limit("remove limit", scope),
        AdminCommand::SetSizeLimit(limit) => {
            let scope = LimitScope::Prefix(limit.prefix.clone());
            Action::of_limit("set size limit", &scope).with(format!("{} bytes", limit.max_bytes))
        }
        AdminCommand::RemoveSizeLimit(prefix) => {
            Action::of_limit("remove size limit", &LimitScope::Prefix(prefix.clone()))
        }
        AdminCommand::ExpectArchive(true) => Action::new("expect archive"),
        AdminCommand::ExpectArchive(false) => Action::new("forget archive"),
        AdminCommand::Forget(_) => Action::new("drop idempotency keys"),
    }
}

fn granted(permission: &Permission) -> String {
    let kind = match permission.kind {
        PermissionKind::Read => "read",
        PermissionKind::Write => "write",
        PermissionKind::ReadWrite => "read and write",
    };
    format!("{kind} {}", keys(permission))
}

fn keys(permission: &Permission) -> String {
    let span = permission.span();
    let from = excerpt(&span.from);
    match &span.to {
        None if span == KeySpan::all() => "all keys".to_owned(),
        _ if span == KeySpan::one(&span.from) => format!("key {from}"),
        _ if span == KeySpan::prefix(&span.from) => format!("prefix {from}"),
        None => format!("from {from}"),
        Some(to) => format!("from {from} to {}", excerpt(to)),
    }
}

/// A long line is cut, so the numbers and the administrators come first.
fn imported(import: &AuthImport) -> String {
    let users = |is_root| {
        let users = import.users.iter();
        let users = users.filter(move |user| user.roles.iter().any(|role| role == ROOT) == is_root);
        list(users.map(|user| user.name.clone()))
    };
    format!(
        "{} users, {} roles, {} tokens; administrators: {}; other users: {}",
        import.users.len(),
        import.roles.len(),
        import.tokens.len(),
        users(true),
        users(false)
    )
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    match items.is_empty() {
        true => "none".to_owned(),
        false => items.join(", "),
    }
}

fn of_member(command: &MemberCommand) -> Action {
    let forced = |action, name: &NodeName, force: &Force| {
        Action::on(action, &name.0).with(if *force == Force::Yes { "forced" } else { "" })
    };
    match command {
        MemberCommand::Add { name, promotion, .. } => {
            let is_held = *promotion == Promotion::Asked;
            Action::on("add member", &name.0).with(if is_held { "learner" } else { "" })
        }
        MemberCommand::Promote { name, force } => forced("promote member", name, force),
        MemberCommand::Remove { name, force } => forced("remove member", name, force),
        MemberCommand::Replace { name, force } => forced("replace member", name, force),
        MemberCommand::TransferLeader { to: Some(name) } => Action::on("transfer leadership", &name.0),
        MemberCommand::TransferLeader { to: None } => Action::new("transfer leadership"),
    }
}

fn of_member_table(change: &MemberTableChange) -> Action {
    let on = |action, id: u64| Action::on(action, &format!("{id:x}"));
    match change {
        MemberTableChange::Reserve(reservation) => {
            on("reserve member", reservation.id.0).with(reservation.peer_urls.join(","))
        }
        MemberTableChange::Promote(id) => on("promote member", id.0),
        MemberTableChange::Remove(id) => on("remove member", id.0),
        MemberTableChange::Update { id, peer_urls } => on("move member", id.0).with(peer_urls.join(",")),
    }
}

/// The changes between two lists of members, each with the name of its member.
pub(super) fn between<'a>(before: &'a Membership, after: &'a Membership) -> Vec<(&'a NodeName, Action)> {
    let mut actions = Vec::new();
    for new in &after.members {
        let action = match before.members.iter().find(|old| old.identity == new.identity) {
            None => "add member",
            Some(old) if new.voter && !old.voter => "promote member",
            Some(old) if old.voter && !new.voter => "demote member",
            Some(old) if old != new => "move member",
            Some(_) => continue,
        };
        actions.push((
            &new.name,
            Action::on(action, &new.name.0).with(new.address.to_string()),
        ));
    }
    for old in &before.members {
        if after.members.iter().all(|new| new.identity != old.identity) {
            let action = Action::on("remove member", &old.name.0);
            actions.push((&old.name, action.with(old.address.to_string())));
        }
    }
    actions
}
