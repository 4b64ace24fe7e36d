//! No mistake with the files of a running node admits a revoked certificate.

use std::fs;

use raftkv_tls::mint::Holder;
use raftkv_tls::{CertificateDer, ClientCertificates, EtcdRules, Peers, Reload, ServerTls};
use rustls::pki_types::pem::PemObject;

use super::{DAY, Place, node, reload};

impl Place {
    fn chain(&self, name: &str) -> [CertificateDer<'static>; 1] {
        [CertificateDer::from_pem_file(self.path().join(format!("{name}.pem"))).unwrap()]
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).unwrap();
    }

    fn strict_server(&self) -> ServerTls {
        ServerTls::new(self.strict_files("node"), ClientCertificates::Required).unwrap()
    }
}

#[track_caller]
fn assert_fails(server: &ServerTls, cause: &str) {
    match reload(server) {
        Reload::Failed(error) => assert!(error.to_string().contains(cause), "{error}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_list_applies_beside_a_certificate_without_its_key_even_if_it_revokes_the_node() {
    let place = Place::new();
    place.issue("other", &Holder::Client, DAY);
    place.revoke(&[]);
    let (server, leaked) = (place.strict_server(), place.chain("node"));
    place.revoke(&["client", "node"]);
    let renewed = place.authority.issue("node", &node(), DAY).unwrap();
    place.write("node.pem", &renewed.certificate);
    assert_fails(&server, "belongs to another certificate");
    assert!(!server.still_accepts(&place.chain("client")) && !server.still_accepts(&leaked));
    assert!(server.still_accepts(&place.chain("other")));
}

#[test]
fn a_lost_list_stays_in_force_and_delays_no_renewal() {
    let place = Place::new();
    place.revoke(&["client"]);
    let server = place.strict_server();
    let expired = server.expires();
    fs::remove_file(place.path().join("ca.crl")).unwrap();
    place.issue("node", &node(), 2 * DAY);
    assert_fails(&server, "ca.crl");
    assert!(server.expires() > expired);
    assert!(!server.still_accepts(&place.chain("client")));
}

#[test]
fn the_list_of_another_authority_waits_for_its_certificates() {
    let (place, next) = (Place::new(), Place::new());
    place.revoke(&[]);
    let server = place.strict_server();
    place.write("ca.crl", &next.revoke(&[]));
    assert_fails(&server, "one is required");
    assert!(server.still_accepts(&place.chain("client")));
    for name in ["ca.pem", "node.pem", "node.key"] {
        fs::copy(next.path().join(name), place.path().join(name)).unwrap();
    }
    assert!(matches!(reload(&server), Reload::Renewed));
    assert!(server.still_accepts(&next.chain("client")));
}

#[test]
fn an_older_list_takes_no_revocation_back_except_with_the_rules_of_etcd() {
    let place = Place::new();
    let older = place.revoke(&[]);
    let newer = place.revoke(&["client"]);
    let (server, client) = (place.strict_server(), place.chain("client"));
    let (files, rules) = (place.strict_files("node"), Some(EtcdRules::default()));
    let etcd =
        ServerTls::with_rules(files, ClientCertificates::Required, Peers::Shared, None, rules).unwrap();
    place.write("ca.crl", &older);
    assert_fails(&server, "lacks revocations of the list in use");
    assert!(!server.still_accepts(&client));
    assert!(matches!(reload(&etcd), Reload::Renewed));
    assert!(etcd.still_accepts(&client));

    // The newer list is appended instead of copied.
    place.write("ca.crl", &(older + &newer));
    assert!(matches!(reload(&server), Reload::Renewed));
    assert!(!server.still_accepts(&client));
}

#[test]
fn a_newer_list_from_an_old_copy_of_our_authority_takes_no_revocation_back() {
    let place = Place::new();
    place.revoke(&["client"]);
    let server = place.strict_server();
    place.revoke(&["node"]);
    assert_fails(&server, "lacks revocations of the list in use");
    assert!(!server.still_accepts(&place.chain("client")));
}
