//! Passwords and tokens cross a network only inside TLS, unless the user has declared that network as trusted.

use std::net::IpAddr;

use raftkv_protocol::{AuthRequest, ErrorCode, Failure, Request};
use raftkv_tls::token::is_loopback;

/// Environment variable that replaces `--trusted-network`.
pub(crate) const TRUSTED_NETWORK_VARIABLE: &str = "KVCTL_TRUSTED_NETWORK";

/// How far a secret may travel without TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// To loopback addresses.
    #[default]
    ThisMachine,
    /// To any address.
    Network,
}

impl Trust {
    pub(crate) fn of_environment() -> Trust {
        match std::env::var(TRUSTED_NETWORK_VARIABLE) {
            Ok(value) if value == "1" || value.eq_ignore_ascii_case("true") => Trust::Network,
            Ok(_) | Err(_) => Trust::ThisMachine,
        }
    }

    /// Returns whether a secret may be sent on a connection to `peer` that has no TLS.
    #[must_use]
    pub fn covers(self, peer: IpAddr) -> bool {
        self == Trust::Network || is_loopback(peer)
    }
}

/// The failure of a call that would have exposed a secret.
pub(super) fn refusal() -> Failure {
    let message = format!(
        "the password or token was not sent, because it would leave this machine unencrypted. Connect with TLS \
         (--tls-ca), or, if nobody else can read this network, pass --trusted-network or set \
         {TRUSTED_NETWORK_VARIABLE}=true. A Rust program calls `tls` or `trusted_network` on its builder"
    );
    Failure::new(ErrorCode::PermissionDenied, message)
}

/// Returns whether a request contains a password. New tokens and imported passwords travel as hashes.
pub(super) fn has_password(request: &Request) -> bool {
    let Request::Auth(request) = request else {
        return false;
    };
    match &**request {
        AuthRequest::Login { .. } | AuthRequest::ChangePassword { .. } => true,
        AuthRequest::AddUser { password, .. } | AuthRequest::SetPassword { password, .. } => {
            password.is_some()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_trusted_by_default() {
        for (peer, is_local) in [
            ("127.0.0.1", true),
            ("127.8.9.1", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("10.0.0.1", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(Trust::default().covers(peer.parse().unwrap()), is_local, "{peer}");
            assert!(Trust::Network.covers(peer.parse().unwrap()));
        }
    }
}
