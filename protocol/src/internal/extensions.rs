//! The home of new commands and requests.
//!
//! Programs match [`Command`](crate::Command) and [`Request`](crate::Request) exhaustively, so those enums can get no
//! further variant. A new feature adds one to an enum of this file instead, always at its end. The compiler then lists
//! the places that must handle it.
//!
//! On the wire and in the log, an extension travels in the variant `Extension` of [`AuthCommand`], [`AuthRequest`] or
//! [`AuthAnswer`]. The first extensions are older than that, and have variants of their own there. Older nodes and
//! stored logs have only those forms, so they are still written and read, and only this file translates them.

use serde::{Deserialize, Serialize};

use super::{Forgetting, HOLDINGS, Holdings, HoldingsQuestion, OWNED_COSTS};
use crate::{AuthAnswer, AuthCommand, AuthRequest, ClusterVersion, Grouping, TOP, Top};

/// Feature bit: the listener understands the variants `Extension`. An extension that is added after a release needs
/// a bit of its own in [`feature_of_extension`].
pub const EXTENSIONS: u64 = 1 << 25;

/// A command of the state machine that is not in [`Command`](crate::Command).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtensionCommand {
    /// Sets whether the cluster has an archive, so that its nodes warn when no archiver reports.
    ExpectArchive(bool),
    /// Drops idempotency keys with their stored answers, and returns [`Holdings::Forgotten`].
    Forget(Forgetting),
}

/// A request that changes nothing, and is not in [`Request`](crate::Request).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtensionRequest {
    /// Returns [`ExtensionAnswer::Top`] after a sample.
    Top(Grouping),
    /// Returns [`ExtensionAnswer::Holdings`].
    Holdings(HoldingsQuestion),
}

/// The answer to an [`ExtensionRequest`] or an [`ExtensionCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtensionAnswer {
    /// The clients that cause the most load.
    Top(Box<Top>),
    /// What is charged to clients.
    Holdings(Holdings),
}

impl ExtensionCommand {
    /// Reads any form of an extension; `None`: the command is about users.
    #[must_use]
    pub fn of(command: &AuthCommand) -> Option<ExtensionCommand> {
        match command {
            AuthCommand::ExpectArchive(expects) => Some(ExtensionCommand::ExpectArchive(*expects)),
            AuthCommand::Forget(forgetting) => Some(ExtensionCommand::Forget(*forgetting)),
            AuthCommand::Extension(extension) => Some(extension.clone()),
            _ => None,
        }
    }

    /// The lowest cluster version in which this form of an extension can be proposed; `None`: it is no extension.
    pub(crate) fn cluster_version_of(command: &AuthCommand) -> Option<ClusterVersion> {
        let version = match ExtensionCommand::of(command)? {
            ExtensionCommand::ExpectArchive(_) => ClusterVersion::V4,
            ExtensionCommand::Forget(_) => ClusterVersion::V5,
        };
        Some(match command {
            AuthCommand::Extension(_) => version.max(ClusterVersion::V6),
            _ => version,
        })
    }

    /// Returns whether the command adds so much data that a nearly full disk must refuse it.
    pub(crate) fn grows(&self) -> bool {
        match self {
            ExtensionCommand::ExpectArchive(_) | ExtensionCommand::Forget(_) => false,
        }
    }

    /// Returns whether the leader proposes this command by itself, so that it carries the rights of no client.
    #[must_use]
    pub fn is_of_the_leader(&self) -> bool {
        match self {
            ExtensionCommand::ExpectArchive(expects) => *expects,
            ExtensionCommand::Forget(forgetting) => matches!(forgetting, Forgetting::Beyond(_)),
        }
    }
}

impl ExtensionRequest {
    /// Reads any form of an extension; `None`: the request is about users, or it is a command.
    #[must_use]
    pub fn of(request: &AuthRequest) -> Option<ExtensionRequest> {
        match request {
            AuthRequest::Top(grouping) => Some(ExtensionRequest::Top(*grouping)),
            AuthRequest::Holdings(question) => Some(ExtensionRequest::Holdings(question.clone())),
            AuthRequest::Extension(extension) => Some(extension.clone()),
            _ => None,
        }
    }

    /// Returns whether any node answers the request without a leader.
    #[must_use]
    pub fn is_local(&self) -> bool {
        match self {
            ExtensionRequest::Top(_) => true,
            ExtensionRequest::Holdings(_) => false,
        }
    }
}

impl ExtensionAnswer {
    /// Reads any form of an extension.
    ///
    /// # Errors
    /// Returns an answer about users unchanged.
    pub fn of(answer: Box<AuthAnswer>) -> Result<ExtensionAnswer, Box<AuthAnswer>> {
        match *answer {
            AuthAnswer::Top(top) => Ok(ExtensionAnswer::Top(top)),
            AuthAnswer::Holdings(holdings) => Ok(ExtensionAnswer::Holdings(holdings)),
            AuthAnswer::Extension(extension) => Ok(extension),
            _ => Err(answer),
        }
    }
}

/// The feature bit that a server needs for a request, and what a server without it is too old to do; `None`: the request
/// has no extension.
#[must_use]
pub fn feature_of_extension(request: &AuthRequest) -> Option<(u64, &'static str)> {
    Some(match request {
        AuthRequest::Top(_) => (TOP, "count calls"),
        AuthRequest::Holdings(HoldingsQuestion::Occupied) | AuthRequest::Change(AuthCommand::Forget(_)) => {
            (OWNED_COSTS, "show or drop stored answers")
        }
        AuthRequest::Holdings(_) => (HOLDINGS, "show the quotas of clients"),
        AuthRequest::Change(AuthCommand::ExpectArchive(_)) => (HOLDINGS, "remember an archive"),
        AuthRequest::Extension(_) | AuthRequest::Change(AuthCommand::Extension(_)) => {
            (EXTENSIONS, "serve this request")
        }
        _ => return None,
    })
}

// A new variant gets the arm `other => Self::Extension(other)` in its function.

impl From<ExtensionCommand> for AuthCommand {
    fn from(command: ExtensionCommand) -> AuthCommand {
        match command {
            ExtensionCommand::ExpectArchive(expects) => AuthCommand::ExpectArchive(expects),
            ExtensionCommand::Forget(forgetting) => AuthCommand::Forget(forgetting),
        }
    }
}

impl From<ExtensionRequest> for AuthRequest {
    fn from(request: ExtensionRequest) -> AuthRequest {
        match request {
            ExtensionRequest::Top(grouping) => AuthRequest::Top(grouping),
            ExtensionRequest::Holdings(question) => AuthRequest::Holdings(question),
        }
    }
}

impl From<ExtensionAnswer> for AuthAnswer {
    fn from(answer: ExtensionAnswer) -> AuthAnswer {
        match answer {
            ExtensionAnswer::Top(top) => AuthAnswer::Top(top),
            ExtensionAnswer::Holdings(holdings) => AuthAnswer::Holdings(holdings),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CheckedCommand, Command, decode_command};

    #[test]
    fn older_commands_keep_their_released_bytes_and_the_general_form_needs_version_6() {
        for (command, released, version) in [
            (
                ExtensionCommand::ExpectArchive(true),
                &[17, 18, 1][..],
                ClusterVersion::V4,
            ),
            (
                ExtensionCommand::Forget(Forgetting::Beyond(9)),
                &[17, 19, 1, 9],
                ClusterVersion::V5,
            ),
        ] {
            let written = CheckedCommand::auth(command.clone().into());
            assert_eq!(
                (&written.encoded()[..], written.cluster_version()),
                (released, version)
            );
            let general = CheckedCommand::auth(AuthCommand::Extension(command.clone()));
            assert_eq!(general.cluster_version(), ClusterVersion::V6);
            for form in [written, general] {
                let Ok(Command::Auth(read)) = decode_command(form.encoded()) else {
                    panic!("{form:?}");
                };
                assert_eq!(ExtensionCommand::of(&read).as_ref(), Some(&command));
            }
        }
        assert_eq!(ExtensionCommand::of(&AuthCommand::Disable), None);
    }

    #[test]
    fn both_forms_of_a_request_are_read_and_each_names_its_feature() {
        let request = ExtensionRequest::Holdings(HoldingsQuestion::Totals);
        for (form, feature) in [
            (request.clone().into(), HOLDINGS),
            (AuthRequest::Extension(request.clone()), EXTENSIONS),
        ] {
            assert_eq!(ExtensionRequest::of(&form).as_ref(), Some(&request));
            assert_eq!(feature_of_extension(&form).map(|(bit, _)| bit), Some(feature));
        }
        assert_eq!(feature_of_extension(&AuthRequest::Users), None);
    }
}
