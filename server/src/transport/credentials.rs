//! The credentials of an accepted connection.

use std::net::SocketAddr;
use std::sync::Arc;

use raftkv_tls::token::is_loopback;
use raftkv_tls::{CertificateDer, common_name};

use super::tls::Tls;
use crate::access::{AccessFile, Certificate, Credentials, Standing};

/// Returns the credentials of a connection from the address `from`. `tls` is `None` for a plain connection;
/// `chain` is the certificate that its handshake has verified.
pub(crate) fn credentials(
    access: Option<&Arc<AccessFile>>,
    tls: Option<&Tls>,
    chain: Option<&[CertificateDer<'static>]>,
    from: Option<SocketAddr>,
) -> Credentials {
    Credentials {
        rules: access.cloned(),
        certificate: tls.zip(chain).map(|(tls, chain)| Certificate {
            name: chain.first().and_then(common_name).map(Arc::from),
            is_node: tls
                .node()
                .subject(chain)
                .is_some_and(|subject| tls.standing(&subject) == Standing::Node),
        }),
        is_private: tls.is_some() || from.is_some_and(|from| is_loopback(from.ip())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_connection_is_private_only_on_the_loopback_interface() {
        let is_private = |from: &str| credentials(None, None, None, from.parse().ok()).is_private;
        assert!(is_private("127.0.0.1:1"));
        assert!(!is_private("192.0.2.1:1") && !is_private("unknown"));
    }
}
