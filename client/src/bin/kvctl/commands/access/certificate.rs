//! `kvctl certificate`

mod directory;
mod error;
mod files;
mod index;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use raftkv_protocol::shell_word;
use raftkv_tls::mint::Holder;
use serde_json::json;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use self::directory::{AUTHORITY, Directory, Issuer};
use self::error::CertificateError;
use self::files::{Pair, exists};
use self::index::{Serial, hex};
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};

/// Create and revoke TLS certificates, signed by your own authority
///
/// The first certificate also creates the authority: ca.pem, the certificate that every node and client
/// trusts (--tls-ca); ca.crl, the list of revoked certificates (--tls-crl of the nodes); ca.index, the record
/// of all certificates; and ca.key, the private key that signs.
/// Keep ca.key where you create certificates, never on the nodes: anyone who has it can create a certificate of a node.
///
/// Example: kvctl certificate node node1 --host 10.0.0.1,node1.example.com
#[derive(Args, Debug)]
pub(crate) struct CertificateArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Create a certificate for a node (its --tls-cert and --tls-key)
    Node {
        /// Name of the node; also the base name of the files
        name: String,
        /// Host names and IP addresses of the node, separated by commas: those that --listen,
        /// --advertise and --endpoints use
        #[arg(
            long = "host",
            value_name = "HOST,...",
            value_delimiter = ',',
            required = true
        )]
        hosts: Vec<String>,
        #[command(flatten)]
        place: Place,
    },
    /// Create a certificate for a client (--tls-cert and --tls-key of kvctl, or of curl or another program)
    Client {
        /// Name of the client; also the base name of the files
        name: String,
        #[command(flatten)]
        place: Place,
    },
    /// Revoke all certificates of a name, or the one in a file: add them to the list ca.crl
    ///
    /// A name covers the certificates that --renew has replaced, too. Copy the new list over the old one
    /// on every node; nodes that were started with --tls-crl notice the change.
    Revoke {
        /// Name of the certificates' owner, which is the base name of its files, or the path of a certificate
        #[arg(value_name = "NAME|FILE")]
        target: PathBuf,
        #[command(flatten)]
        directory: Directory,
    },
}

#[derive(Args, Debug)]
struct Place {
    #[command(flatten)]
    directory: Directory,
    /// Validity of the certificate in days, 7300 at most
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=7300))]
    days: u32,
    /// Replace an existing certificate. Servers and clients that use it read the new one automatically
    #[arg(long)]
    renew: bool,
    /// Confirm a renewal that drops a host of the existing certificate
    #[arg(long)]
    force: bool,
}

impl CertificateArguments {
    pub(crate) fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        match &self.action {
            Action::Node { name, hosts, place } => {
                let hosts = hosts.clone();
                place.issue(options, name, &Holder::Node { hosts })
            }
            Action::Client { name, place } => place.issue(options, name, &Holder::Client),
            Action::Revoke { target, directory } => revoke(options, target, directory),
        }
    }
}

impl Place {
    fn issue(&self, options: &Options, name: &str, holder: &Holder) -> Result<Outcome, CommandError> {
        if !is_holder(name) {
            return Err(CertificateError::Name(name.to_owned()).into());
        }
        if !self.renew {
            self.directory.create_authority()?;
        }
        let mut issuer = self.directory.open()?;
        let files = Pair::of(&self.directory.path, name);
        if let Some(path) = files.existing() {
            if !self.renew {
                return Err(CertificateError::Exists(path).into());
            }
            // Unknown files may be those of an authority. Those of a recorded name may be damaged, or half written.
            if issuer.adopt(name).is_err() && issuer.issued(name).is_none() {
                return Err(CertificateError::Foreign(path).into());
            }
        }
        let lifetime = Duration::from_secs(u64::from(self.days) * 86_400);
        let minted = issuer.authority.issue(name, holder, lifetime)?;
        if !self.force {
            confirm_dropped_hosts(&files.certificate, &minted.certificate)?;
        }
        issuer.deliver(name, &minted)?;
        let ca = self.directory.authority().certificate;
        let (certificate, key) = (files.certificate.display(), files.key.display());
        output::write_change(&match options.output {
            Format::Text | Format::Table => format!(
                "--tls-ca {} --tls-cert {} --tls-key {}\n",
                shell_word(&ca),
                shell_word(&files.certificate),
                shell_word(&files.key)
            )
            .into_bytes(),
            Format::Json => output::document(&json!({
                "authority": ca.display().to_string(),
                "certificate": certificate.to_string(),
                "key": key.to_string(),
                "days": self.days,
            })),
        })?;
        Ok(Outcome::Done)
    }
}

/// Guards a renewal that lacks a host of the certificate in the file `former`.
fn confirm_dropped_hosts(former: &Path, renewed: &str) -> Result<(), CommandError> {
    let kept = hosts_of(renewed.as_bytes()).unwrap_or_default();
    let mut dropped = hosts_of(&std::fs::read(former).unwrap_or_default()).unwrap_or_default();
    dropped.retain(|host| !kept.contains(host));
    if dropped.is_empty() {
        return Ok(());
    }
    confirm::doubtful_change(&format!(
        "the new certificate no longer covers {}, so clients and nodes that connect there will refuse it \
         (list all hosts in --host to keep them)",
        dropped.join(",")
    ))
}

/// The host names and IP addresses in a certificate; `None`: it has none, or cannot be read.
fn hosts_of(pem: &[u8]) -> Option<Vec<String>> {
    let certificate = x509_cert::Certificate::from_der(&CertificateDer::from_pem_slice(pem).ok()?).ok()?;
    let (_, SubjectAltName(names)) = certificate.tbs_certificate().get_extension().ok()??;
    let host = |name: &GeneralName| match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_ascii_lowercase()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    };
    Some(names.iter().filter_map(host).collect())
}

fn revoke(options: &Options, target: &Path, directory: &Directory) -> Result<Outcome, CommandError> {
    let mut issuer = directory.open()?;
    let (certificate, serials) = select(&mut issuer, target, directory)?;
    issuer.revoke(&serials)?;
    let list = directory.list();
    output::write_change(&match options.output {
        Format::Text | Format::Table => format!("--tls-crl {}\n", shell_word(&list)).into_bytes(),
        Format::Json => output::document(&json!({
            "revoked": certificate.display().to_string(),
            "serials": Vec::from_iter(serials.iter().map(|serial| hex(serial))),
            "list": list.display().to_string(),
        })),
    })?;
    Ok(Outcome::Done)
}

/// Returns the file and the serial numbers that the argument of `revoke` stands for. A name takes precedence over a file.
fn select(
    issuer: &mut Issuer<'_>,
    target: &Path,
    directory: &Directory,
) -> Result<(PathBuf, Vec<Serial>), CommandError> {
    if let Some(name) = target.to_str().filter(|name| is_holder(name)) {
        let file = Pair::of(&directory.path, name).certificate;
        if exists(&file) && issuer.adopt(name)? {
            eprintln!(
                "kvctl: warning: {} has no record of {}, so any certificate that it has replaced is unknown too, and \
                 stays valid. Revoke such a certificate by its file",
                directory.index().display(),
                file.display()
            );
        }
        if let Some(serials) = issuer.issued(name) {
            return Ok((file, serials.iter().cloned().collect()));
        }
    }
    if !exists(target) {
        let (argument, directory) = (target.to_owned(), directory.path.clone());
        return Err(CertificateError::Unknown { argument, directory }.into());
    }
    Ok((target.to_owned(), issuer.serials_in(target)?))
}

/// Returns whether a name can be the base name of a holder's files.
fn is_holder(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
    name != AUTHORITY && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_plain)
}
