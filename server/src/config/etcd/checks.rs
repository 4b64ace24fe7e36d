//! The settings that select the other side of a connection by its certificate. Where etcd would ignore one, the port
//! is more open than its operator believes, so the node does not start.

use super::sources::Value;
use super::{InvalidEtcdSetting, urls};

pub(super) const OF_CLIENTS: [&str; 4] = [
    "trusted-ca-file",
    "client-cert-auth",
    "client-crl-file",
    "client-cert-allowed-hostname",
];

pub(super) const OF_PEERS: [&str; 5] = [
    "peer-trusted-ca-file",
    "peer-client-cert-auth",
    "peer-crl-file",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];

/// Refuses the checks among values that have no effect. `cause` says why they have none, and how to change that.
pub(super) fn refuse<'a>(
    ignored: impl IntoIterator<Item = &'a Value>,
    cause: &str,
) -> Result<(), InvalidEtcdSetting> {
    let is_check = |value: &&Value| {
        let name = &value.flag.name;
        (OF_CLIENTS.contains(name) || OF_PEERS.contains(name)) && value.text != "false"
    };
    let origins = urls::join(ignored.into_iter().filter(is_check).map(|value| &value.origin));
    match origins.is_empty() {
        true => Ok(()),
        false => Err(InvalidEtcdSetting(format!(
            "{origins} would check no certificate, because {cause}, or remove the check"
        ))),
    }
}
