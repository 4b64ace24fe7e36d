//! The directory of `kvctl certificate`: what is revoked stays revoked, and the key of an authority stays.

use std::fs;
use std::path::PathBuf;

use raftkv_harness::{Certificates, Deadline, Kvctl, Printed, block_on, dial, ok, wait_for};
use raftkv_tls::{CertificateDer, ClientCertificates, ServerTls, TlsFiles};
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::{GENEROUS, start};

/// An authority with the certificates `node` and `client`.
struct Directory {
    root: tempfile::TempDir,
    certificates: Certificates,
}

impl Directory {
    fn new() -> Directory {
        let root = tempfile::tempdir().expect("a directory");
        let certificates = Certificates::make(&root.path().join("certificates"));
        Directory { root, certificates }
    }

    fn run(&self, line: &str) -> Printed {
        let words = Vec::from_iter(["certificate"].into_iter().chain(line.split(' ')));
        let mut command = Kvctl::new(&[1]).command(&words);
        command.current_dir(&self.root).output().expect("it runs").into()
    }

    #[track_caller]
    fn assert_refuses(&self, line: &str, cause: &str) {
        let printed = self.run(line);
        assert!(
            printed.code == Some(2) && printed.stderr.contains(cause),
            "{line}: {printed:?}"
        );
    }

    fn path(&self, name: &str) -> PathBuf {
        self.certificates.path(name).into()
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).expect(name)
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.path(name), content).expect(name);
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).expect(name);
    }

    /// Creates or renews the certificate of a client, and returns it.
    fn issue(&self, name: &str) -> Vec<u8> {
        ok(self.run(&format!("client {name} --renew")));
        self.read(&format!("{name}.pem"))
    }

    /// Returns for each certificate whether a node that starts now accepts it.
    fn accepted<const N: usize>(&self, certificates: [&Vec<u8>; N]) -> [bool; N] {
        let files = TlsFiles {
            revoked: Some(self.path("ca.crl")),
            ..self.certificates.files(Some("node"))
        };
        let node = ServerTls::new(files, ClientCertificates::Required).expect("usable files");
        certificates.map(|pem| node.still_accepts(&[CertificateDer::from_pem_slice(pem).expect("PEM")]))
    }
}

#[test]
fn a_name_covers_its_replaced_certificates_and_a_file_only_itself() {
    let directory = Directory::new();
    let [first, second, third, bob] = ["carol", "carol", "carol", "bob"].map(|name| directory.issue(name));
    directory.write("../leaked.pem", &second);
    ok(directory.run("revoke leaked.pem"));
    assert_eq!(directory.accepted([&first, &second, &third]), [true, false, true]);

    directory.remove("carol.pem");
    assert_eq!(directory.run("revoke carol").stderr, "");
    let next = directory.issue("carol");
    assert_eq!(
        directory.accepted([&first, &third, &next, &bob]),
        [false, false, true, true]
    );

    directory.write("../foreign.pem", &Directory::new().read("client.pem"));
    directory.assert_refuses("revoke foreign.pem", "another authority");
    directory.assert_refuses("revoke certificates/ca.pem", "certificate of the authority");
    directory.assert_refuses("revoke nobody", "neither a file");
}

#[test]
fn a_directory_without_an_index_keeps_its_certificates_and_revocations() {
    let directory = Directory::new();
    let [bob, carol, dave] = ["bob", "carol", "dave"].map(|name| directory.issue(name));
    ok(directory.run("revoke bob"));
    directory.remove("ca.index");
    for line in ["revoke carol", "client carol --renew"] {
        directory.assert_refuses(line, "ca.index is missing");
    }
    // Without the first line of the list, that is the directory of version 0.8.0.
    let list = String::from_utf8(directory.read("ca.crl")).expect("text");
    directory.write("ca.crl", list.split_once('\n').expect("lines").1.as_bytes());
    let renewed = directory.issue("carol");
    ok(directory.run("revoke carol"));
    assert!(directory.run("revoke dave").stderr.contains("has no record"));
    assert_eq!(directory.accepted([&bob, &carol, &renewed, &dave]), [false; 4]);
}

#[test]
fn a_lost_damaged_or_older_list_readmits_nobody() {
    let directory = Directory::new();
    let empty = directory.read("ca.crl");
    let [bob, eve] = ["bob", "eve"].map(|name| directory.issue(name));
    ok(directory.run("revoke bob"));
    directory.write("ca.crl", &empty);
    ok(directory.run("revoke eve"));
    assert_eq!(directory.accepted([&bob, &eve]), [false; 2]);

    directory.write("ca.crl", &empty[..200]);
    directory.assert_refuses("revoke client", "certificates/ca.crl: it is cut off");
    directory.remove("ca.crl");
    for line in ["revoke client", "client carol"] {
        directory.assert_refuses(line, "--new-list");
    }
    ok(directory.run("client carol --new-list"));
    let client = directory.read("client.pem");
    assert_eq!(directory.accepted([&bob, &eve, &client]), [false, false, true]);
}

#[test]
fn commands_that_run_at_once_share_one_authority_and_lose_no_revocation() {
    let directory = Directory::new();
    fs::remove_dir_all(directory.path("")).expect("removed");
    let names = ["a", "b", "c", "d"];
    std::thread::scope(|scope| {
        for name in names {
            let directory = &directory;
            scope
                .spawn(move || ["client", "revoke"].map(|verb| ok(directory.run(&format!("{verb} {name}")))));
        }
    });
    ok(directory.run("node node --host 127.0.0.1"));
    let revoked = names.map(|name| directory.read(&format!("{name}.pem")));
    assert_eq!(directory.accepted(revoked.each_ref()), [false; 4]);
}

#[test]
fn no_command_overwrites_the_key_of_an_authority() {
    let (directory, other) = (Directory::new(), Directory::new());
    let key = directory.read("ca.key");
    directory.write("peers.key", &other.read("ca.key"));
    directory.assert_refuses("client peers", "exists already");
    directory.write("peers.pem", &other.read("ca.pem"));
    directory.assert_refuses("client peers --renew", "not replaced");
    directory.remove("ca.pem");
    for line in ["client carol", "client client --renew", "revoke client"] {
        directory.assert_refuses(line, "ca.pem is missing");
    }
    assert_eq!(
        [directory.read("ca.key"), directory.read("peers.key")],
        [key, other.read("ca.key")]
    );

    for line in ["client client --renew", "revoke client"] {
        directory.assert_refuses(
            &format!("{line} --directory mistyped"),
            "no authority in mistyped",
        );
    }
    assert!(!directory.path("../mistyped").exists());
}

#[test]
fn a_renewal_drops_hosts_only_with_force() {
    let directory = Directory::new();
    ok(directory.run("node node --host db.example,127.0.0.1,::1,N1 --renew"));
    let before = directory.read("node.pem");
    directory.assert_refuses(
        "node node --host n1 --renew",
        "no longer covers db.example,127.0.0.1,::1, so",
    );
    assert_eq!(directory.read("node.pem"), before);
    ok(directory.run("node node --host n1 --renew --force"));
}

#[test]
fn a_half_renewed_node_closes_the_connections_of_a_revoked_client() {
    let (cluster, certificates) = start(1, &["--tls-crl", "certificates/ca.crl"]);
    let port = cluster.node(0).http_port();
    certificates.issue(&["node", "new", "--host", "127.0.0.1"]);
    fs::rename(certificates.path("new.pem"), certificates.path("node.pem")).expect("moved");
    let ask = || certificates.https(Some("client"), port, "GET /metrics", "");
    wait_for("the failed reload", Deadline::seconds(GENEROUS), || {
        let has_failed = ask().is_ok_and(|(_, body)| body.contains("\nraftkv_tls_reload_failed 1\n"));
        has_failed.then_some(()).ok_or("not yet")
    });
    block_on(async {
        let stream = dial(&certificates.client(Some("client")), port)
            .await
            .expect("accepted");
        let request = b"GET /v1/watch?prefix=a/ HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        let mut answer = bytes::BytesMut::new();
        stream.read(&mut answer).await.expect("an answer");
        assert!(answer.starts_with(b"HTTP/1.1 200"), "{answer:?}");
        certificates.issue(&["revoke", "client"]);
        while stream.read(&mut answer).await.is_ok_and(|count| count > 0) {}
    });
    assert!(ask().is_err());
}
