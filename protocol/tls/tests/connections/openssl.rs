//! Certificates as OpenSSL creates them (`certificates/make.sh`).

use raftkv_tls::{ClientCertificates, ClientTls, ServerTls, TlsFiles, common_name};

use super::connect;

fn files(certificate: &str, key: &str, authority: &str) -> TlsFiles {
    let path = |name, ending| Some(format!("tests/certificates/{name}.{ending}").into());
    TlsFiles {
        certificate: path(certificate, "pem"),
        key: path(key, "key"),
        authorities: path(authority, "pem"),
        revoked: path(authority, "crl").filter(|_| authority == "ca"),
    }
}

/// Returns the name under which a server accepts a client, or the server's error.
async fn accepted(server: TlsFiles, client: TlsFiles) -> Result<String, String> {
    let server = ServerTls::new(server, ClientCertificates::Required).unwrap();
    let (accepted, _dialled) = connect(&server, &ClientTls::for_grpc(client).unwrap(), "127.0.0.1:1").await;
    let chain = accepted
        .map_err(|error| error.to_string())?
        .peer_certificates()
        .unwrap();
    Ok(common_name(&chain[0]).unwrap())
}

#[tokio::test]
async fn version_1_ca_true_and_self_signed_certificates_are_accepted() {
    for (name, key) in [("version-1", "p256"), ("ca-true", "p256"), ("ca", "ca")] {
        let outcome = accepted(files("ca", "ca", "ca"), files(name, key, "ca")).await;
        assert_eq!(outcome.as_deref(), Ok(name));
    }
}

#[tokio::test]
async fn certificates_of_version_1_get_all_checks() {
    for (name, cause) in [
        ("expired", "renew it"),
        ("revoked", "has been revoked"),
        ("below-version-1", "not signed by the authority"),
        ("sha-1", "signed with SHA-256"),
    ] {
        let error = accepted(files("ca", "ca", "ca"), files(name, "p256", "ca"))
            .await
            .unwrap_err();
        assert!(error.contains(cause), "{name}: {error}");
    }
}

#[test]
fn an_unusable_key_is_reported_with_its_cause() {
    for (key, cause) in [
        ("ca", "belongs to another certificate"),
        ("ed448", "use a key of ECDSA"),
        ("password", "openssl pkey"),
    ] {
        let error = ClientTls::new(files("version-1", key, "ca"))
            .unwrap_err()
            .to_string();
        assert!(error.contains(cause), "{key}: {error}");
    }
}

#[test]
fn the_content_of_a_key_counts_and_not_its_label_or_headers() {
    let file = tempfile::NamedTempFile::new().unwrap();
    // SEC 1, PKCS #8, PKCS #1, and Ed25519 in PKCS #8.
    for (name, key) in [
        ("p521", "p521"),
        ("p521", "p521-pkcs8"),
        ("rsa", "rsa"),
        ("ed25519", "ed25519"),
    ] {
        let read =
            |name, ending| std::fs::read_to_string(format!("tests/certificates/{name}.{ending}")).unwrap();
        let (certificate, text) = (read(name, "pem"), read(key, "key"));
        let lines = text.lines().skip_while(|line| !line.contains("PRIVATE")).skip(1);
        let body = Vec::from_iter(lines.take_while(|line| !line.starts_with('-'))).join("\r\n");
        for label in ["", "RSA ", "EC ", "ED25519 "] {
            for headers in ["", "Comment: a\n", "Comment: a\nName: b\n\n"] {
                let block = format!(
                    "-----BEGIN {label}PRIVATE KEY-----\n{headers}{body}\n-----END {label}PRIVATE KEY-----\n"
                );
                std::fs::write(&file, block + &certificate).unwrap();
                let both = Some(file.path().to_owned());
                let loaded = ClientTls::new(TlsFiles {
                    certificate: both.clone(),
                    key: both,
                    ..files(name, key, "ca")
                });
                assert!(loaded.is_ok(), "{key}, {label:?}, {headers:?}: {loaded:?}");
            }
        }
    }
}

#[test]
fn a_bundle_that_is_cut_off_is_reported_as_such() {
    let whole = std::fs::read_to_string("tests/certificates/ca.pem").unwrap();
    let bundle = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&bundle, whole.clone() + &whole[..200]).unwrap();
    let error = ClientTls::new(TlsFiles {
        authorities: Some(bundle.path().to_owned()),
        ..TlsFiles::default()
    });
    assert_eq!(
        error.unwrap_err().to_string(),
        format!(
            "cannot read {}: it is cut off, because a PEM block has no END line: copy the file again",
            bundle.path().display()
        )
    );
}

#[tokio::test]
async fn authorities_servers_and_clients_can_have_p521_keys() {
    let outcome = accepted(
        files("p521-ca", "p521", "p521-ca"),
        files("p521", "p521-pkcs8", "p521-ca"),
    )
    .await;
    assert_eq!(outcome.as_deref(), Ok("p521"));
}

#[tokio::test]
async fn a_revocation_list_can_be_in_der_form() {
    use rustls::pki_types::CertificateRevocationListDer;
    use rustls::pki_types::pem::PemObject;

    let list = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &list,
        CertificateRevocationListDer::from_pem_file("tests/certificates/ca.crl").unwrap(),
    )
    .unwrap();
    let server = TlsFiles {
        revoked: Some(list.path().to_owned()),
        ..files("ca", "ca", "ca")
    };
    accepted(server.clone(), files("version-1", "p256", "ca"))
        .await
        .unwrap();
    let error = accepted(server, files("revoked", "p256", "ca"))
        .await
        .unwrap_err();
    assert!(error.contains("has been revoked"), "{error}");
}
