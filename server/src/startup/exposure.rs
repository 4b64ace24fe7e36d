//! Collects the facts for `transport/exposure.rs`, for a start and for the check of the settings.

use std::io::ErrorKind;
use std::path::Path;

use super::ServerSettings;
use crate::config::{ConfigError, NetworkSettings};
use crate::transport::{Authentication, Exposure, PortTls, Reachable};

/// Returns the exposure of a node that may start.
///
/// # Errors
/// When an address is open to strangers, whatever the node is going to learn about its cluster.
pub(super) fn checked(settings: &ServerSettings, tls: &PortTls) -> Result<Exposure, ConfigError> {
    let network = &settings.network;
    let addresses = reachable(network, tls);
    // Such an address counts as the switch in etcd's flags, which must keep working.
    let is_chosen = network.trust.etcd.is_some() && !addresses.is_empty();
    let exposure = Exposure {
        addresses,
        has_access_file: network.access_file.is_some(),
        is_trusted: network.trust.trusted_network || is_chosen,
    };
    let is_new_cluster = network.is_alone() && is_unused(&settings.storage.data_dir);
    exposure.check(match is_new_cluster {
        true => Authentication::Disabled,
        false => Authentication::Possible,
    })?;
    Ok(exposure)
}

fn is_unused(directory: &Path) -> bool {
    match directory.read_dir() {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn reachable(network: &NetworkSettings, tls: &PortTls) -> Vec<Reachable> {
    let (endpoints, has_certificate) = (&network.endpoints, tls.clients.is_some());
    let native = endpoints.listen.iter();
    let native = native.map(|address| ("--listen", address, tls.of_native_port()));
    let http = endpoints.http.iter();
    let http = http.filter_map(|endpoint| Some((endpoint.tcp()?, endpoint.has_tls)));
    let http = http.map(|(address, has_tls)| {
        (
            "--http",
            address,
            tls.of_http_port(has_tls.unwrap_or(has_certificate)),
        )
    });
    native
        .chain(http)
        .filter(|(_, address, _)| !address.resolves_to_loopback())
        .map(|(flag, address, protection)| Reachable {
            flag,
            address: address.clone(),
            protection,
        })
        .collect()
}
