//! A directory with certificates like those of kubeadm, and clients for the nodes that run in it.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_harness::{Binaries, Node, NodeFlags, PortBlock, block_on, dial};
use raftkv_protocol::{
    FrameDecoder, HandshakeReply, Hello, NodeId, Speaker, decode_handshake_reply, encode_hello,
};
use raftkv_tls::{CertificateDer, ClientTls, Stream, TlsFiles};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_util::codec::Decoder;

/// `ca.pem` signs `server` and `client`; `peer-ca.pem` signs `peer` and `other-peer`. Ports are named by their
/// place in a block.
pub(super) struct Site {
    directory: TempDir,
    ports: PortBlock,
}

fn named(name: &str) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a host");
    params.distinguished_name.push(DnType::CommonName, name);
    (params, KeyPair::generate().expect("a key"))
}

fn authority(name: &str) -> (String, Issuer<'static, KeyPair>) {
    let (mut params, key) = named(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (
        params.self_signed(&key).expect("signed").pem(),
        Issuer::new(params, key),
    )
}

impl Site {
    pub(super) fn with_one_authority() -> Site {
        let both = authority("etcd-ca");
        Site::new(&both, &both)
    }

    pub(super) fn with_two_authorities() -> Site {
        Site::new(&authority("clients"), &authority("peers"))
    }

    fn new(clients: &(String, Issuer<'_, KeyPair>), peers: &(String, Issuer<'_, KeyPair>)) -> Site {
        let site = Site {
            directory: tempfile::tempdir().expect("a directory"),
            ports: PortBlock::take().expect("ports"),
        };
        let write =
            |name: &str, text: &str| std::fs::write(site.path(&format!("{name}.pem")), text).expect("a file");
        write("ca", &clients.0);
        write("peer-ca", &peers.0);
        for (name, signer) in [
            ("server", clients),
            ("client", clients),
            ("peer", peers),
            ("other-peer", peers),
        ] {
            let (mut params, key) = named(name);
            params.extended_key_usages = if name == "client" {
                vec![ClientAuth]
            } else {
                vec![ServerAuth, ClientAuth]
            };
            write(
                name,
                &(params.signed_by(&key, &signer.1).expect("signed").pem() + &key.serialize_pem()),
            );
        }
        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn port(&self, place: usize) -> u16 {
        self.ports.port(place)
    }

    pub(super) fn url(&self, place: usize, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port(place))
    }

    pub(super) fn etcd(&self, flags: &str) -> Node {
        self.server(&format!("etcd {flags}"))
    }

    pub(super) fn server(&self, line: &str) -> Node {
        let flags = NodeFlags {
            name: format!("node-{}", fastrand::u32(..)),
            arguments: line.split(' ').map(str::to_owned).collect(),
            http_port: 0,
            native_port: 0,
        };
        let mut node = Node::new(flags, self.directory.path());
        let mut command = Command::new(&Binaries::get().server);
        command.env("RAFTKV_LOG_SEGMENT_MIB", "1");
        node.start_with(command);
        node
    }

    /// Connects with the certificate `name`, or with none if that is empty.
    async fn dial(&self, place: usize, name: &str, authority: &str) -> Result<Stream, String> {
        let file = |name: &str| (!name.is_empty()).then(|| self.path(&format!("{name}.pem")));
        let files = TlsFiles {
            certificate: file(name),
            key: file(name),
            authorities: file(authority),
            revoked: None,
        };
        dial(&ClientTls::new(files).expect("valid files"), self.port(place)).await
    }

    /// Sends a request over TLS: a POST, or a GET if the body is empty. Each status but 200 is an error.
    pub(super) fn call(
        &self,
        place: usize,
        name: &str,
        path: &str,
        body: &str,
    ) -> Result<serde_json::Value, String> {
        self.request(place, (name, "ca"), path, body)
    }

    pub(super) fn members_at_peer_port(&self, place: usize, name: &str) -> Result<serde_json::Value, String> {
        self.request(place, (name, "peer-ca"), "/members", "")
    }

    fn request(
        &self,
        place: usize,
        (name, authority): (&str, &str),
        path: &str,
        body: &str,
    ) -> Result<serde_json::Value, String> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        block_on(async {
            let stream = self.dial(place, name, authority).await?;
            stream
                .write_all(request.as_bytes())
                .await
                .map_err(|error| error.to_string())?;
            let mut answer = BytesMut::new();
            while stream
                .read(&mut answer)
                .await
                .map_err(|error| error.to_string())?
                > 0
            {}
            let answer = String::from_utf8_lossy(&answer);
            match answer.split_once("\r\n\r\n") {
                Some((head, body)) if head.contains(" 200 OK") => {
                    Ok(serde_json::from_str(body).expect("JSON"))
                }
                _ => Err(answer.into_owned()),
            }
        })
    }

    pub(super) fn speaks_as_node(&self, place: usize, name: &str) -> bool {
        self.is_welcome(place, Some(name), Speaker::Forwarder)
    }

    /// Returns whether the native port admits a client; `None`: one without TLS.
    pub(super) fn reads_natively(&self, place: usize, name: Option<&str>) -> bool {
        self.is_welcome(place, name, Speaker::Client)
    }

    fn is_welcome(&self, place: usize, name: Option<&str>, speaker: Speaker) -> bool {
        block_on(async {
            let stream = match name {
                Some(name) => self.dial(place, name, "peer-ca").await.expect("a connection"),
                None => tokio::net::TcpStream::connect(("127.0.0.1", self.port(place)))
                    .await
                    .expect("listens")
                    .into(),
            };
            let mut bytes = BytesMut::new();
            encode_hello(&mut bytes, &Hello::new(speaker, None, Some(NodeId(99))));
            stream.write_all(&bytes.split()).await.expect("sent");
            let mut decoder = FrameDecoder::awaiting_handshake(4096);
            loop {
                if let Some(frame) = decoder.decode(&mut bytes).expect("a frame") {
                    return matches!(decode_handshake_reply(&frame), Ok(HandshakeReply::Welcome(_)));
                }
                assert_ne!(stream.read(&mut bytes).await.expect("a reply"), 0);
            }
        })
    }

    /// The cipher suite that a client of TLS 1.2 gets; `None`: it is refused.
    pub(super) fn suite_of_tls12(&self, place: usize) -> Option<String> {
        let mut roots = rustls::RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(self.path("ca.pem")).expect("a file"))
            .expect("an authority");
        let config = rustls::ClientConfig::builder_with_protocol_versions(&[&rustls::version::TLS12]);
        let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
        let mut tls =
            rustls::ClientConnection::new(config, "127.0.0.1".try_into().expect("a name")).expect("a client");
        let mut tcp = TcpStream::connect(("127.0.0.1", self.port(place))).expect("listens");
        tls.complete_io(&mut tcp).ok()?;
        Some(format!("{:?}", tls.negotiated_cipher_suite()?.suite()))
    }
}
