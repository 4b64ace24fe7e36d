//! Serves requests about users, roles, tokens and rate limits, for all protocols.

mod own_password;

use std::time::SystemTime;

use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, AuthRequest, AuthStatus, CheckedCommand, ErrorCode, Failure,
    Header, Holdings, Identity, KeySpan, Limits, LoginMethod, MAX_PASSWORD_BYTES, Password, Permission,
    Request, Role, RuleSource, Secret, SigningKey, StoredToken, TokenInfo, UserInfo,
};
use raftkv_store::{AuthState, User};

use super::caller::Proof;
use super::users::pass_barrier;
use super::{Admitted, Login, NodeAccess, audit};

type Served = Result<(Header, AuthAnswer), Failure>;

impl Login {
    /// Serves a request of this client.
    ///
    /// # Errors
    /// If the client lacks the right, or the node cannot serve it. A request that contradicts the present users
    /// gets [`AuthAnswer::Refused`] instead.
    pub(crate) async fn manage(&self, node: &impl NodeAccess, request: AuthRequest) -> Served {
        let users = &self.caller().users;
        let answer = match request {
            AuthRequest::WhoAmI => {
                self.confirm_rules(node).await?;
                AuthAnswer::Identity(self.identity())
            }
            AuthRequest::Login { name, password } => {
                users.catch_up(node).await?;
                let failed = |reason: &str| audit::failed_login(self.caller(), Some(&name), reason);
                let token = self.caller().exchange(&name, password.0.as_bytes()).await;
                match token.inspect_err(|failure| failed(&failure.message))? {
                    Ok(token) => {
                        let proof = Proof::of(token.0.as_bytes());
                        if let Ok(login) = Login::new(self.caller().clone(), Some(proof)) {
                            audit::login(&login);
                        }
                        AuthAnswer::LoginToken(token)
                    }
                    Err(error) => {
                        // Clients with a password try it also while authentication is disabled.
                        if error != AuthError::NotEnabled {
                            failed(&error.to_string());
                        }
                        AuthAnswer::Refused(error)
                    }
                }
            }
            AuthRequest::Status => {
                users.catch_up(node).await?;
                let (applied, mut status) = (users.applied(), AuthStatus::default());
                let state = applied.state();
                status.rules = self.caller().rules();
                (status.revision, status.public) = (state.revision(), state.public().to_vec());
                AuthAnswer::Status(status)
            }
            request => {
                let header = pass_barrier(node).await?;
                let ended = |error| Failure::new(ErrorCode::NotServing, self.caller().explain(error));
                let login = self.renewed().map_err(ended)?;
                return match request {
                    AuthRequest::ChangePassword { current, new } => {
                        login.change_own_password(node, header, &current, new).await
                    }
                    AuthRequest::Holdings(_) | AuthRequest::SizeLimits => login.ask_node(node, request).await,
                    request if request.is_change() => login.change(node, header, request).await,
                    request => Ok((header, login.query(users.applied().state(), request)?)),
                };
            }
        };
        Ok((node.call(Request::Status.into()).await?.header, answer))
    }

    /// Checks that the rules of this login are those of the cluster, and not the absence of rules on a starting node.
    ///
    /// # Errors
    /// If the node cannot tell, or has learned of other rules since the login.
    pub(crate) async fn confirm_rules(&self, node: &impl NodeAccess) -> Result<(), Failure> {
        self.caller().users.learn(node).await?;
        match self.rules() == self.caller().rules() {
            true => Ok(()),
            false => Err(Failure::new(
                ErrorCode::NotServing,
                "this node has learned of other users during the request; retry",
            )),
        }
    }

    /// The client and its rights.
    pub(crate) fn identity(&self) -> Identity {
        let mut identity = Identity::default();
        let limited = self.grants().filter(|grants| !grants.is_administrator());
        identity.name = self.name().map(str::to_owned);
        identity.method = match (self.is_by_token(), &self.credentials().certificate) {
            (true, _) if self.is_by_password() => LoginMethod::Password,
            (true, _) => LoginMethod::Token,
            (false, Some(_)) => LoginMethod::Certificate,
            (false, None) => LoginMethod::None,
        };
        identity.rules = self.rules();
        identity.is_administrator = limited.is_none();
        let applied = self.caller().users.applied();
        identity.roles = self
            .user(applied.state())
            .map_or(Vec::new(), |user| user.roles.clone());
        (identity.reads, identity.writes) = match limited {
            Some(grants) => (grants.rights.reads.clone(), grants.rights.writes.clone()),
            None => (vec![KeySpan::all()], vec![KeySpan::all()]),
        };
        let since_1970 = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        identity.expires = self.expires().map(|expiry| since_1970(expiry.time()).as_secs());
        identity
    }

    fn user<'a>(&self, state: &'a AuthState) -> Option<&'a User> {
        state.user(self.name().filter(|_| self.rules() == RuleSource::Users)?)
    }

    fn check_administrator(&self) -> Result<(), Failure> {
        self.grants()
            .map_or(Ok(()), |grants| grants.check_administrator())
            .inspect_err(|failure| audit::note_denial(&self.client(), failure))
    }

    fn query(&self, state: &AuthState, request: AuthRequest) -> Result<AuthAnswer, Failure> {
        let is_own = self.user(state).is_some_and(|user| match &request {
            AuthRequest::User(name) => Some(name.as_str()) == self.name(),
            AuthRequest::Role(name) => user.has_role(name),
            _ => false,
        });
        if !is_own {
            self.check_administrator()?;
        }
        Ok(match request {
            AuthRequest::Users => AuthAnswer::Users(state.users().map(user_info).collect()),
            AuthRequest::User(name) => match state.user(&name) {
                Some(user) => AuthAnswer::Users(vec![user_info((&name, user))]),
                None => AuthAnswer::Refused(AuthError::UserNotFound),
            },
            AuthRequest::Roles => AuthAnswer::Roles(state.roles().map(role).collect()),
            AuthRequest::Role(name) => match state.role(&name) {
                Some(permissions) => AuthAnswer::Roles(vec![role((&name, permissions))]),
                None => AuthAnswer::Refused(AuthError::RoleNotFound),
            },
            AuthRequest::Tokens => AuthAnswer::Tokens(state.tokens().map(token_info).collect()),
            AuthRequest::Limits => AuthAnswer::Limits(self.caller().users.limits_in(state)),
            _ => return Err(unknown()),
        })
    }

    /// Passes the question of an administrator about holdings or sizes to the replica.
    async fn ask_node(&self, node: &impl NodeAccess, request: AuthRequest) -> Served {
        self.check_administrator()?;
        let response = node.call(Request::Auth(Box::new(request)).into()).await?;
        let Answer::Auth(mut answer) = response.outcome? else {
            return Err(unknown());
        };
        if let (AuthAnswer::Holdings(holdings), Some(file)) = (&mut *answer, &self.credentials().rules) {
            let rows: Vec<_> = match holdings {
                Holdings::Totals(rows) => rows.iter_mut().collect(),
                Holdings::Occupied(rows) => rows.iter_mut().map(|(row, _)| row).collect(),
                Holdings::Holders(_) | Holdings::Sessions(_) | Holdings::Forgotten { .. } => Vec::new(),
            };
            let access = file.access();
            for row in rows.into_iter().filter(|row| row.name.is_none()) {
                row.name = row
                    .owner
                    .and_then(|owner| access.name_of(owner))
                    .map(str::to_owned);
            }
        }
        Ok((response.header, *answer))
    }

    async fn change(&self, node: &impl NodeAccess, header: Header, request: AuthRequest) -> Served {
        // Checked before the hash of a password takes its time.
        self.check_administrator()?;
        if let AuthRequest::AddUser {
            password: Some(password),
            ..
        }
        | AuthRequest::SetPassword {
            password: Some(password),
            ..
        } = &request
            && password.0.len() > MAX_PASSWORD_BYTES
        {
            return Ok((header, AuthAnswer::Refused(too_long())));
        }
        let command = match request {
            AuthRequest::Enable => AdminCommand::Enable(signing_key()?),
            AuthRequest::AddUser { name, password } => {
                let password = self.hashed(password).await?;
                AdminCommand::AddUser { name, password }
            }
            AuthRequest::SetPassword { name, password } => {
                let password = self.hashed(password).await?;
                AdminCommand::SetPassword { name, password }
            }
            AuthRequest::Change(command) => command,
            _ => return Err(unknown()),
        };
        self.propose(node, command).await
    }

    /// Writes a command to the log, under the guard of this login.
    async fn propose(&self, node: &impl NodeAccess, command: AdminCommand) -> Served {
        let (command, limits) = (CheckedCommand::auth(command), Limits::default());
        limits.check_request(command.encoded())?;
        let response = node
            .call(Admitted::new(self.grants(), Request::Write(command), &limits)?)
            .await?;
        let Answer::Auth(answer) = response.outcome? else {
            return Err(unknown());
        };
        // The client's next request at this node shall meet the new rules. The change stands even if this fails.
        let _ = pass_barrier(node).await;
        Ok((response.header, *answer))
    }

    async fn hashed(&self, password: Option<Secret>) -> Result<Password, Failure> {
        match password {
            // etcd accepts it. It logs nobody in, so the user must not seem to have a password.
            Some(password) if password.0.is_empty() => Ok(Password::Unset),
            Some(password) => self
                .caller()
                .users
                .passwords
                .hash(self.client().share(), password.0)
                .await
                .map(Password::Hash),
            None => Ok(Password::Never),
        }
    }
}

fn too_long() -> AuthError {
    AuthError::Invalid(format!(
        "a password can have at most {MAX_PASSWORD_BYTES} bytes, the limit of bcrypt"
    ))
}

pub(super) fn signing_key() -> Result<SigningKey, Failure> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(no_randomness)?;
    Ok(SigningKey(key))
}

pub(super) fn no_randomness(error: getrandom::Error) -> Failure {
    Failure::new(
        ErrorCode::NotServing,
        format!("this node has no random numbers: {error}"),
    )
}

fn unknown() -> Failure {
    Failure::new(
        ErrorCode::BadRequest,
        "this node does not know this request about users; upgrade all nodes",
    )
}

fn user_info((name, user): (&str, &User)) -> UserInfo {
    let mut info = UserInfo::default();
    (info.name, info.roles) = (name.to_owned(), user.roles.clone());
    info.has_password = matches!(user.password, Password::Hash(_));
    info
}

fn role((name, permissions): (&str, &[Permission])) -> Role {
    Role::new(name.to_owned(), permissions.to_vec())
}

fn token_info(token: &StoredToken) -> TokenInfo {
    let mut info = TokenInfo::default();
    (info.name, info.user) = (token.name.clone(), token.user.clone());
    (info.created, info.expires) = (token.created, token.expires);
    info
}
