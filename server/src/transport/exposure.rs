//! Decides whether a node may listen at its addresses. An address beyond loopback needs TLS, and a rule that keeps
//! strangers out: required certificates, an access file, or the users of the cluster. `--trusted-network` lifts both.
//!
//! Only the users are not known from the settings. They can be in the log, or at other members after the loss of a disk.
//! So a node that depends on them starts, and three rules cover the case that they are missing:
//!
//! - While the node knows of no users, it answers only requests for its status (`access/users.rs`).
//! - Its start fails as soon as it has caught up, and has found none, unless it has just joined a running cluster
//!   (`runtime/node_loop/reports.rs`).
//! - No member accepts `auth disable` while this node answers (`login_survey.rs`).

use crate::config::{ConfigError, HostPort};

/// The protection of an address by TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protection {
    /// The address has no TLS, or lets anybody act as a node.
    None,
    /// Clients need no certificate.
    Encryption,
    /// Every connection needs a certificate of the authority.
    Certificates,
}

/// An address that other machines can reach.
#[derive(Clone, Debug)]
pub(crate) struct Reachable {
    /// The flag that names the address.
    pub(crate) flag: &'static str,
    pub(crate) address: HostPort,
    pub(crate) protection: Protection,
}

/// The facts of the settings that decide. The port of `--probes` is open to all, and is no part of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exposure {
    pub(crate) addresses: Vec<Reachable>,
    pub(crate) has_access_file: bool,
    /// The operator trusts everybody who can reach the addresses.
    pub(crate) is_trusted: bool,
}

/// The knowledge about the users of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authentication {
    /// It is enabled, or may turn out to be.
    Possible,
    Disabled,
}

impl Exposure {
    /// Returns whether only this machine can connect.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Checks that no stranger can read or change data.
    ///
    /// # Errors
    /// The open addresses, and the ways to continue.
    pub(crate) fn check(&self, authentication: Authentication) -> Result<(), ConfigError> {
        if self.is_trusted {
            return Ok(());
        }
        if let Some(addresses) = self.list(Protection::None) {
            let is_every_interface = self.addresses.iter().all(|one| one.address.is_unspecified());
            return Err(ConfigError::OpenWithoutTls {
                addresses,
                is_every_interface,
            });
        }
        match self.list(Protection::Encryption) {
            Some(addresses) if !self.has_access_file && authentication == Authentication::Disabled => {
                Err(ConfigError::OpenWithoutLogin { addresses })
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the node is open unless its cluster has users.
    pub(crate) fn needs_users(&self) -> bool {
        self.check(Authentication::Disabled).is_err()
    }

    fn list(&self, protection: Protection) -> Option<String> {
        let wanted = self.addresses.iter().filter(|one| one.protection == protection);
        let named = wanted.map(|one| format!("{} {}", one.flag, one.address));
        named.reduce(|list, next| format!("{list}, {next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exposure(protections: &[Protection]) -> Exposure {
        let reachable = |(port, &protection)| Reachable {
            flag: "--http",
            address: HostPort {
                host: "192.0.2.1".to_owned(),
                port,
            },
            protection,
        };
        Exposure {
            addresses: (1..).zip(protections).map(reachable).collect(),
            ..Exposure::default()
        }
    }

    #[test]
    fn an_address_needs_tls_and_one_rule_for_clients_unless_its_network_is_trusted() {
        use Protection::{Certificates, Encryption};
        for (protections, without_rules, with_rules) in [
            (&[][..], true, true),
            (&[Certificates], true, true),
            (&[Certificates, Encryption], false, true),
            (&[Certificates, Protection::None], false, false),
        ] {
            let mut exposure = exposure(protections);
            assert_eq!(exposure.needs_users(), !without_rules, "{protections:?}");
            assert_eq!(exposure.check(Authentication::Possible).is_ok(), with_rules);
            exposure.has_access_file = true;
            assert_eq!(exposure.check(Authentication::Disabled).is_ok(), with_rules);
            (exposure.has_access_file, exposure.is_trusted) = (false, true);
            assert_eq!(exposure.check(Authentication::Disabled), Ok(()));
        }
    }

    #[test]
    fn a_refusal_names_only_the_open_addresses() {
        use Protection::{Certificates, Encryption};
        let addresses = "--http 192.0.2.1:1, --http 192.0.2.1:3".to_owned();
        assert_eq!(
            exposure(&[Encryption, Certificates, Encryption]).check(Authentication::Disabled),
            Err(ConfigError::OpenWithoutLogin { addresses })
        );
    }
}
