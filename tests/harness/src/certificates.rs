//! Certificates for tests, made by `kvctl certificate`, and requests over TLS that use them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use raftkv_tls::{ClientTls, Stream, TlsFiles};
use tokio::net::TcpStream;

use super::{Kvctl, LONG_PATIENCE, Printed, ok};

/// TLS flags of a node whose working directory contains the certificates in `certificates`.
pub const TLS_FLAGS: [&str; 6] = [
    "--tls-ca",
    "certificates/ca.pem",
    "--tls-cert",
    "certificates/node.pem",
    "--tls-key",
    "certificates/node.key",
];

/// Certificates of one authority: `node` for all nodes, `client` for a client.
#[derive(Debug)]
pub struct Certificates {
    directory: PathBuf,
}

impl Certificates {
    /// Creates the certificates.
    ///
    /// # Panics
    /// Panics if a certificate cannot be created.
    #[must_use]
    pub fn make(directory: &Path) -> Certificates {
        let certificates = Certificates {
            directory: directory.to_owned(),
        };
        certificates.issue(&["node", "node", "--host", "127.0.0.1"]);
        certificates.issue(&["client", "client"]);
        certificates
    }

    /// Runs `kvctl certificate` with these arguments.
    ///
    /// # Panics
    /// Panics if the command fails.
    pub fn issue(&self, arguments: &[&str]) {
        let directory = self.directory.to_string_lossy();
        let line = [&["certificate"], arguments, &["--directory", &directory]].concat();
        ok(Kvctl::new(&[1]).run(&line));
    }

    /// Returns the path of one file.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.directory.join(name).to_string_lossy().into_owned()
    }

    /// Returns the flags of a client that presents the certificate `name`, if any.
    #[must_use]
    pub fn flags(&self, name: Option<&str>) -> Vec<String> {
        let mut flags = vec!["--tls-ca".to_owned(), self.path("ca.pem")];
        if let Some(name) = name {
            let pair = |flag: &str, ending: &str| [flag.to_owned(), self.path(&format!("{name}.{ending}"))];
            let pairs = [pair("--tls-cert", "pem"), pair("--tls-key", "key")];
            flags.extend(pairs.into_iter().flatten());
        }
        flags
    }

    /// Returns the files of a client that presents the certificate `name`, if any.
    #[must_use]
    pub fn files(&self, name: Option<&str>) -> TlsFiles {
        let file = |ending: &str| name.map(|name| self.directory.join(format!("{name}.{ending}")));
        TlsFiles {
            certificate: file("pem"),
            key: file("key"),
            authorities: Some(self.directory.join("ca.pem")),
            revoked: None,
        }
    }

    /// Returns the TLS configuration of a client.
    ///
    /// # Panics
    /// Panics if the certificate does not exist.
    #[must_use]
    pub fn client(&self, name: Option<&str>) -> ClientTls {
        ClientTls::new(self.files(name)).expect("certificates that were just made")
    }

    /// Runs kvctl with the certificate `name`.
    #[must_use]
    pub fn kvctl(&self, ports: &[u16], name: Option<&str>, arguments: &[&str]) -> Printed {
        let flags = self.flags(name);
        // The arguments after `--` are the command line of another program.
        let own = arguments.iter().position(|argument| *argument == "--");
        let (own, others) = arguments.split_at(own.unwrap_or(arguments.len()));
        let flags = flags.iter().map(String::as_str);
        let line: Vec<&str> = own
            .iter()
            .copied()
            .chain(flags)
            .chain(others.iter().copied())
            .collect();
        Kvctl::new(ports).run(&line)
    }

    /// Sends one HTTP request over TLS, and returns the status line and the body.
    ///
    /// # Errors
    /// Returns the reason if no complete answer arrived.
    pub fn https(
        &self,
        name: Option<&str>,
        port: u16,
        asked: &str,
        body: &str,
    ) -> Result<(String, String), String> {
        block_on(async {
            let stream = dial(&self.client(name), port).await?;
            let length = body.len();
            let request = format!(
                "{asked} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
            let failed = |error: std::io::Error| error.to_string();
            stream.write_all(request.as_bytes()).await.map_err(failed)?;
            let mut reply = BytesMut::new();
            while stream.read(&mut reply).await.map_err(failed)? > 0 {}
            let reply = String::from_utf8_lossy(&reply).into_owned();
            let (head, body) = reply.split_once("\r\n\r\n").ok_or("incomplete answer")?;
            Ok((
                head.lines().next().unwrap_or_default().to_owned(),
                body.to_owned(),
            ))
        })
    }
}

/// Runs a future to completion on a runtime of its own.
///
/// # Panics
/// Panics if the future takes longer than [`LONG_PATIENCE`].
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let within = async { tokio::time::timeout(LONG_PATIENCE, future).await };
    runtime
        .expect("a runtime")
        .block_on(within)
        .expect("completion before the timeout")
}

/// Opens a TLS connection to a port of this machine.
///
/// # Errors
/// Returns the reason if the connection fails.
pub async fn dial(client: &ClientTls, port: u16) -> Result<Stream, String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let tcp = TcpStream::connect(address)
        .await
        .map_err(|error| error.to_string())?;
    client
        .dial(tcp, &address.to_string())
        .await
        .map_err(|error| error.to_string())
}
