//! Variables with which etcd protects its ports. They have no effect here, so they prevent the start.

use super::Variables;
use super::sources::{SettingsError, Source};

const USERS: &str = "enable users with `kvctl auth setup`";

/// Each variable of etcd, with advice.
const PROTECTIONS: [(&str, &str); 22] = [
    ("ETCD_CERT_FILE", "TLS needs --tls-cert"),
    ("ETCD_PEER_CERT_FILE", "TLS needs --tls-cert"),
    ("ETCD_AUTO_TLS", "TLS needs --tls-cert"),
    ("ETCD_PEER_AUTO_TLS", "TLS needs --tls-cert"),
    ("ETCD_KEY_FILE", "TLS needs --tls-key"),
    ("ETCD_PEER_KEY_FILE", "TLS needs --tls-key"),
    (
        "ETCD_TRUSTED_CA_FILE",
        "certificates are checked only with --tls-ca",
    ),
    (
        "ETCD_CLIENT_CERT_AUTH",
        "certificates are checked only with --tls-ca",
    ),
    (
        "ETCD_PEER_CLIENT_CERT_AUTH",
        "certificates are checked only with --tls-ca",
    ),
    ("ETCD_PEER_TRUSTED_CA_FILE", "use --tls-peer-ca"),
    ("ETCD_PEER_CERT_ALLOWED_CN", "use --tls-node-names"),
    ("ETCD_PEER_CERT_ALLOWED_HOSTNAME", "use --tls-node-names"),
    ("ETCD_CLIENT_CRL_FILE", "use --tls-crl"),
    ("ETCD_PEER_CRL_FILE", "use --tls-crl"),
    ("ETCD_CLIENT_CERT_ALLOWED_HOSTNAME", USERS),
    ("ETCD_AUTH_TOKEN", USERS),
    ("ETCD_ROOT_PASSWORD", USERS),
    ("ETCD_ROOT_PASSWORD_FILE", USERS),
    ("ETCD_CIPHER_SUITES", "ciphers and versions of TLS are fixed"),
    ("ETCD_TLS_MIN_VERSION", "ciphers and versions of TLS are fixed"),
    ("ETCD_HOST_WHITELIST", "use TLS with client certificates"),
    ("ETCD_CONFIG_FILE", "its TLS settings need the flags of raftkv"),
];

/// Refuses a variable that would turn a protection on. Its value can be secret, and is omitted.
pub(super) fn refuse_protections(variables: &Variables) -> Result<(), SettingsError> {
    for (name, value) in variables {
        let (name, value) = (name.to_string_lossy(), value.to_string_lossy().to_lowercase());
        let advice = match PROTECTIONS.iter().find(|(known, _)| *known == name) {
            Some((_, advice)) if !matches!(&*value, "" | "false" | "f" | "0") => advice,
            None if name.starts_with("ETCD_LISTEN_") && value.contains("https://") => "TLS needs --tls-cert",
            Some(_) | None => continue,
        };
        return Err(SettingsError::Invalid {
            at: Source::Variable(name.into_owned()),
            problem: format!(
                "this setting of etcd does not protect this node, so remove it: {advice}. Only the subcommand `etcd` \
                 reads the variables of etcd"
            ),
        });
    }
    Ok(())
}
