//! The service `Auth`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftkv_etcd::messages::{
    self, AuthNameRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleRequest,
    AuthRoleRevokePermissionRequest, AuthRolesResponse, AuthStatusResponse, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthenticateRequest, AuthenticateResponse, Done, Empty, PermissionType, ResponseHeader,
};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{
    AdminCommand, AuthAnswer, AuthError, AuthRequest, Password, PasswordHash, Permission, PermissionKind,
    ROOT, Role, RuleSource, Secret, UserInfo,
};

use super::session::Session;
use super::{Result, errors, records};

/// Defines the errors that only this service has.
macro_rules! refusals {
    ($($variant:ident: $code:ident $text:literal;)*) => {
        fn refusal(error: &AuthError) -> Status {
            match error {
                $(AuthError::$variant => Status::fixed(Code::$code, $text),)*
                AuthError::UserNameEmpty => errors::USER_EMPTY,
                AuthError::NotEnabled => errors::AUTH_NOT_ENABLED,
                AuthError::LoginFailed => errors::AUTH_FAILED,
                _ => errors::own(Code::InvalidArgument, &error.to_string()),
            }
        }
    };
}

refusals! {
    RoleNameEmpty: InvalidArgument "etcdserver: role name is empty";
    UserExists: FailedPrecondition "etcdserver: user name already exists";
    UserNotFound: FailedPrecondition "etcdserver: user name not found";
    RoleExists: FailedPrecondition "etcdserver: role name already exists";
    RoleNotFound: FailedPrecondition "etcdserver: role name not found";
    RoleNotGranted: FailedPrecondition "etcdserver: role is not granted to the user";
    PermissionNotGranted: FailedPrecondition "etcdserver: permission is not granted to the role";
    InvalidRange: InvalidArgument "etcdserver: invalid auth management";
    RootNeeded: InvalidArgument "etcdserver: invalid auth management";
    RootUserMissing: FailedPrecondition "etcdserver: root user does not exist";
    RootRoleMissing: FailedPrecondition "etcdserver: root user does not have root role";
    NoPassword: Unknown "auth: authentication failed, password was given for no password user";
}

async fn ask(session: &Session, request: AuthRequest) -> Result<(Option<ResponseHeader>, AuthAnswer)> {
    match session.manage(request).await? {
        (_, AuthAnswer::Refused(error)) => Err(refusal(&error)),
        (header, answer) => Ok((records::header(&header), answer)),
    }
}

async fn done(session: &Session, request: AuthRequest) -> Result<Done> {
    let (header, _) = ask(session, request).await?;
    Ok(Done { header })
}

async fn change(session: &Session, command: AdminCommand) -> Result<Done> {
    done(session, AuthRequest::Change(command)).await
}

async fn users(session: &Session, request: AuthRequest) -> Result<(Option<ResponseHeader>, Vec<UserInfo>)> {
    match ask(session, request).await? {
        (header, AuthAnswer::Users(users)) => Ok((header, users)),
        _ => Err(errors::defect()),
    }
}

async fn roles(session: &Session, request: AuthRequest) -> Result<(Option<ResponseHeader>, Vec<Role>)> {
    match ask(session, request).await? {
        (header, AuthAnswer::Roles(roles)) => Ok((header, roles)),
        _ => Err(errors::defect()),
    }
}

pub(super) async fn authenticate(
    session: &Session,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse> {
    let (name, password) = (request.name, Secret(request.password));
    match session.manage(AuthRequest::Login { name, password }).await? {
        (header, AuthAnswer::LoginToken(token)) => Ok(AuthenticateResponse {
            header: records::header(&header),
            token: token.0,
        }),
        (_, AuthAnswer::Refused(error)) => Err(refusal(&error)),
        _ => Err(errors::defect()),
    }
}

/// Answers every client, as etcd does since 3.7.
pub(super) async fn status(session: &Session, _: Empty) -> Result<AuthStatusResponse> {
    match ask(session, AuthRequest::Status).await? {
        (header, AuthAnswer::Status(status)) => Ok(AuthStatusResponse {
            header,
            enabled: status.rules != RuleSource::None,
            auth_revision: status.revision,
        }),
        _ => Err(errors::defect()),
    }
}

pub(super) async fn enable(session: &Session, _: Empty) -> Result<Done> {
    done(session, AuthRequest::Enable).await
}

pub(super) async fn disable(session: &Session, _: Empty) -> Result<Done> {
    let state = session.service.node.state();
    match state.objection_to_disabling(&session.login).await {
        Some(error) => Err(refusal(&error)),
        None => change(session, AdminCommand::Disable).await,
    }
}

/// Decodes the field `hashedPassword`. The state machine checks the form of the hash.
fn given_hash(base64: &str) -> Result<Password> {
    if base64.is_empty() {
        return Ok(Password::Unset);
    }
    let text = STANDARD
        .decode(base64)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let invalid = || {
        errors::own(
            Code::InvalidArgument,
            "hashedPassword must be a bcrypt hash in base64",
        )
    };
    Ok(Password::Hash(PasswordHash(text.ok_or_else(invalid)?)))
}

pub(super) async fn add_user(session: &Session, request: AuthUserAddRequest) -> Result<Done> {
    let name = request.name;
    let password = match request.options {
        Some(options) if options.no_password => None,
        // etcd ignores the hash here, and gives the user the empty password.
        _ if request.password.is_empty() && !request.hashed_password.is_empty() => {
            let password = given_hash(&request.hashed_password)?;
            return change(session, AdminCommand::AddUser { name, password }).await;
        }
        _ => Some(Secret(request.password)),
    };
    done(session, AuthRequest::AddUser { name, password }).await
}

pub(super) async fn change_password(
    session: &Session,
    request: AuthUserChangePasswordRequest,
) -> Result<Done> {
    let name = request.name;
    session.service.catch_up().await?;
    let applied = session.login.caller().users.applied();
    let password = match applied.state().user(&name) {
        Some(user) if user.password == Password::Never => Password::Never,
        _ if request.password.is_empty() => given_hash(&request.hashed_password)?,
        _ => {
            let password = Some(Secret(request.password));
            return done(session, AuthRequest::SetPassword { name, password }).await;
        }
    };
    change(session, AdminCommand::SetPassword { name, password }).await
}

pub(super) async fn delete_user(session: &Session, request: AuthNameRequest) -> Result<Done> {
    change(session, AdminCommand::DeleteUser(request.name)).await
}

pub(super) async fn get_user(session: &Session, request: AuthNameRequest) -> Result<AuthRolesResponse> {
    let (header, users) = users(session, AuthRequest::User(request.name)).await?;
    let roles = users.into_iter().flat_map(|user| user.roles).collect();
    Ok(AuthRolesResponse { header, roles })
}

pub(super) async fn list_users(session: &Session, _: Empty) -> Result<AuthUserListResponse> {
    let (header, users) = users(session, AuthRequest::Users).await?;
    let users = users.into_iter().map(|user| user.name).collect();
    Ok(AuthUserListResponse { header, users })
}

pub(super) async fn grant_role(session: &Session, request: AuthUserGrantRoleRequest) -> Result<Done> {
    let AuthUserGrantRoleRequest { user, role } = request;
    change(session, AdminCommand::GrantRole { user, role }).await
}

pub(super) async fn revoke_role(session: &Session, request: AuthUserRevokeRoleRequest) -> Result<Done> {
    let (user, role) = (request.name, request.role);
    change(session, AdminCommand::RevokeRole { user, role }).await
}

pub(super) async fn add_role(session: &Session, request: AuthNameRequest) -> Result<Done> {
    change(session, AdminCommand::AddRole(request.name)).await
}

pub(super) async fn delete_role(session: &Session, request: AuthRoleRequest) -> Result<Done> {
    change(session, AdminCommand::DeleteRole(request.role)).await
}

pub(super) async fn get_role(session: &Session, request: AuthRoleRequest) -> Result<AuthRoleGetResponse> {
    let is_root = request.role == ROOT;
    let (header, roles) = roles(session, AuthRequest::Role(request.role)).await?;
    let mut permissions: Vec<_> = roles.into_iter().flat_map(|role| role.permissions).collect();
    if is_root {
        let (kind, key, end) = (PermissionKind::ReadWrite, Bytes::new(), Bytes::from_static(b"\0"));
        permissions = vec![Permission { kind, key, end }];
    }
    let translate = |permission: Permission| messages::Permission {
        perm_type: match permission.kind {
            PermissionKind::Read => PermissionType::Read,
            PermissionKind::Write => PermissionType::Write,
            PermissionKind::ReadWrite => PermissionType::ReadWrite,
        } as i32,
        key: permission.key,
        range_end: permission.end,
    };
    let perm = permissions.into_iter().map(translate).collect();
    Ok(AuthRoleGetResponse { header, perm })
}

pub(super) async fn list_roles(session: &Session, _: Empty) -> Result<AuthRolesResponse> {
    let (header, roles) = roles(session, AuthRequest::Roles).await?;
    let roles = roles.into_iter().map(|role| role.name).collect();
    Ok(AuthRolesResponse { header, roles })
}

pub(super) async fn grant_permission(
    session: &Session,
    request: AuthRoleGrantPermissionRequest,
) -> Result<Done> {
    session.check_administrator()?;
    let missing = Status::fixed(Code::InvalidArgument, "etcdserver: permission not given");
    let given = request.perm.ok_or(missing)?;
    let kind = match PermissionType::of(given.perm_type) {
        Some(PermissionType::Read) => PermissionKind::Read,
        Some(PermissionType::Write) => PermissionKind::Write,
        Some(PermissionType::ReadWrite) => PermissionKind::ReadWrite,
        None => {
            return Err(errors::own(
                Code::InvalidArgument,
                "permType must be READ, WRITE or READWRITE",
            ));
        }
    };
    let (role, key, end) = (request.name, given.key, given.range_end);
    let permission = Permission { kind, key, end };
    change(session, AdminCommand::GrantPermission { role, permission }).await
}

pub(super) async fn revoke_permission(
    session: &Session,
    request: AuthRoleRevokePermissionRequest,
) -> Result<Done> {
    let (role, key, end) = (request.role, request.key, request.range_end);
    change(session, AdminCommand::RevokePermission { role, key, end }).await
}
