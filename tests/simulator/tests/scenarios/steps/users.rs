//! Users and their roles.

use raftkv_protocol::{AdminCommand, CheckedCommand, Guard, Password, ROOT, Request, SigningKey};

use super::{Cluster, code};

/// The signing key with which users are enabled.
pub(crate) const KEY: SigningKey = SigningKey([7; 32]);

/// Makes a successful change of users or roles through the first node.
pub(crate) fn change_auth(cluster: &mut Cluster, command: AdminCommand) {
    let mut command = CheckedCommand::auth(command);
    command.set_guard(&Guard::Node);
    assert_eq!(code(&cluster.call(0, Request::Write(command))), None);
}

/// Adds the root user and turns authentication on.
pub(crate) fn enable_users(cluster: &mut Cluster) {
    let (name, password) = (ROOT.to_owned(), Password::Never);
    change_auth(cluster, AdminCommand::AddUser { name, password });
    let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
    change_auth(cluster, AdminCommand::GrantRole { user, role });
    change_auth(cluster, AdminCommand::Enable(KEY));
}
