//! The credentials of an accepted connection.

use std::net::SocketAddr;
use std::sync::Arc;

use raftkv_tls::{CertificateDer, Subject, common_name};

use super::tls::Tls;
use crate::access::{AccessFile, Caller, Certificate, Credentials, Standing, Users};

/// Returns the client of a connection from the address `from`. `tls` is `None` for a plain connection;
/// `chain` is the certificate that its handshake has verified.
pub(crate) fn credentials(
    (access, users): (Option<&Arc<AccessFile>>, &Arc<Users>),
    tls: Option<&Tls>,
    chain: Option<&[CertificateDer<'static>]>,
    from: Option<SocketAddr>,
) -> Caller {
    let certified = tls.zip(chain);
    let subject = certified.and_then(|(tls, chain)| Some((tls, tls.node().subject(chain)?)));
    let is_node = |standing: fn(&Tls, &Subject) -> Standing| {
        subject
            .as_ref()
            .is_some_and(|(tls, subject)| standing(tls, subject) == Standing::Node)
    };
    let credentials = Credentials {
        rules: access.cloned(),
        certificate: certified.map(|(tls, chain)| Certificate {
            name: chain
                .first()
                .and_then(common_name)
                .filter(|_| tls.names_clients)
                .map(Arc::from),
            is_node: is_node(Tls::standing),
        }),
    };
    Caller {
        credentials,
        users: Arc::clone(users),
        address: from.map(|from| from.ip()),
        is_node_among_users: is_node(Tls::standing_among_users),
    }
}
