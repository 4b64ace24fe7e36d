//! `kvctl certificate`

use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use raftkv_tls::mint::{Authority, Holder, Minted};
use serde_json::json;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::connection::Options;
use crate::outcome::{Outcome, Trouble};
use crate::output::{self, Format};

/// Create and revoke TLS certificates, signed by your own authority
///
/// The first certificate also creates the authority: ca.pem, the certificate that every node and client
/// trusts (--tls-ca); ca.crl, the list of revoked certificates (--tls-crl of the nodes); and ca.key, the
/// private key that signs. Keep ca.key where you create certificates, never on the nodes: anyone who has it
/// can create a certificate of a node.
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
    /// Revoke a certificate: add it to the list ca.crl
    ///
    /// Copy the new list over the old one on every node; nodes that were started with --tls-crl
    /// notice the change. The certificate in NAME.pem is the one that is revoked, so revoke it
    /// before you replace it with --renew.
    Revoke {
        /// Name of the certificate's owner: the base name of its files
        name: String,
        #[command(flatten)]
        directory: Directory,
    },
}

#[derive(Args, Debug)]
struct Directory {
    /// Directory of the files
    #[arg(long = "directory", value_name = "DIR", default_value = "certificates")]
    path: PathBuf,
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
}

impl CertificateArguments {
    pub(crate) fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let (name, holder, place) = match &self.action {
            Action::Node { name, hosts, place } => {
                let hosts = hosts.clone();
                (name, Holder::Node { hosts }, place)
            }
            Action::Client { name, place } => (name, Holder::Client, place),
            Action::Revoke { name, directory } => return revoke(options, name, &directory.path),
        };
        check_holder(name)?;
        let directory = &place.directory.path;
        let files = Files::of(directory, name);
        if files.certificate.exists() && !place.renew {
            return Err(Trouble::CertificateThere {
                path: files.certificate,
            });
        }
        std::fs::create_dir_all(directory).map_err(|source| Trouble::WriteFile {
            path: directory.clone(),
            source,
        })?;
        let ca = Files::of(directory, AUTHORITY).certificate;
        if place.renew && !ca.exists() {
            eprintln!(
                "kvctl: warning: {} does not exist, so this certificate is signed by a new authority, which no \
                 running node or client trusts. To renew one, name the directory of its authority with --directory",
                ca.display()
            );
        }
        let authority = authority(directory)?;
        let lifetime = Duration::from_secs(u64::from(place.days) * 86_400);
        let former_hosts = hosts_of(&files.certificate).unwrap_or_default();
        files.write(&authority.issue(name, &holder, lifetime)?)?;
        warn_of_dropped_hosts(former_hosts, &files.certificate);
        let (certificate, key) = (files.certificate.display(), files.key.display());
        output::write_change(&match options.output {
            Format::Text | Format::Table => format!(
                "--tls-ca {} --tls-cert {certificate} --tls-key {key}\n",
                ca.display()
            )
            .into_bytes(),
            Format::Json => output::document(&json!({
                "authority": ca.display().to_string(),
                "certificate": certificate.to_string(),
                "key": key.to_string(),
                "days": place.days,
            })),
        })?;
        Ok(Outcome::Done)
    }
}

/// Warns if the renewed certificate lacks a host of the one that it has replaced.
fn warn_of_dropped_hosts(mut former_hosts: Vec<String>, certificate: &Path) {
    let hosts = hosts_of(certificate).unwrap_or_default();
    former_hosts.retain(|host| !hosts.contains(host));
    if !former_hosts.is_empty() {
        eprintln!(
            "kvctl: warning: {} no longer covers {}, so clients and nodes that connect there will refuse it. \
             To keep these hosts, renew it again and add them to --host",
            certificate.display(),
            former_hosts.join(",")
        );
    }
}

/// The host names and IP addresses in a certificate file; `None`: it has none, or cannot be read.
fn hosts_of(path: &Path) -> Option<Vec<String>> {
    let certificate = x509_cert::Certificate::from_der(&CertificateDer::from_pem_file(path).ok()?).ok()?;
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

fn revoke(options: &Options, name: &str, directory: &Path) -> Result<Outcome, Trouble> {
    check_holder(name)?;
    let certificate = Files::of(directory, name).certificate;
    let list = directory.join(LIST);
    let text = read(&certificate)?;
    let authority = authority(directory)?;
    replace(
        &list,
        &authority.revoke(&read(&list)?, &text)?,
        Readers::Everybody,
    )?;
    output::write_change(&match options.output {
        Format::Text | Format::Table => format!("--tls-crl {}\n", list.display()).into_bytes(),
        Format::Json => output::document(&json!({
            "revoked": certificate.display().to_string(),
            "list": list.display().to_string(),
        })),
    })?;
    Ok(Outcome::Done)
}

/// Base name of the authority's own files.
const AUTHORITY: &str = "ca";

/// File name of the authority's list of revoked certificates.
const LIST: &str = "ca.crl";

fn check_holder(name: &str) -> Result<(), Trouble> {
    match name != AUTHORITY && is_file_name(name) {
        true => Ok(()),
        false => Err(Trouble::HolderName {
            name: name.to_owned(),
        }),
    }
}

fn is_file_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
    name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_plain)
}

/// Opens the authority whose files are in this directory, or creates a new one.
fn authority(directory: &Path) -> Result<Authority, Trouble> {
    let files = Files::of(directory, AUTHORITY);
    let list = directory.join(LIST);
    // A list without its authority's certificate is obsolete: the new authority did not sign it.
    let has_list = files.certificate.exists() && list.exists();
    let authority = match (files.certificate.exists(), files.key.exists()) {
        (true, true) => {
            let authority = Authority::open(&files.read()?)?;
            if !has_list {
                eprintln!(
                    "kvctl: warning: {} was missing, so a new list begins, without any earlier revocation. If you have \
                     revoked certificates before, copy the list back from a node, and then repeat any new revocation",
                    list.display()
                );
            }
            authority
        }
        (true, false) => {
            return Err(Trouble::NoAuthorityKey {
                key: files.key,
                certificate: files.certificate,
            });
        }
        (false, _) => {
            let (authority, minted) = Authority::create()?;
            files.write(&minted)?;
            authority
        }
    };
    if !has_list {
        replace(&list, &authority.revoke_none()?, Readers::Everybody)?;
    }
    Ok(authority)
}

/// Paths of a certificate and of its private key.
struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn of(directory: &Path, name: &str) -> Files {
        Files {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}.key")),
        }
    }

    fn read(&self) -> Result<Minted, Trouble> {
        Ok(Minted {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
        })
    }

    /// Writes the key first: a new key beside the old certificate is not mistaken for a renewed certificate.
    fn write(&self, minted: &Minted) -> Result<(), Trouble> {
        replace(&self.key, &minted.key, Readers::Owner)?;
        replace(&self.certificate, &minted.certificate, Readers::Everybody)
    }
}

fn read(path: &Path) -> Result<String, Trouble> {
    std::fs::read_to_string(path).map_err(|source| Trouble::ReadLines {
        path: path.to_owned(),
        source,
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Readers {
    Owner,
    Everybody,
}

/// Replaces a file atomically: a concurrent reader sees the old content or the new.
fn replace(path: &Path, text: &str, readers: Readers) -> Result<(), Trouble> {
    let write = || -> io::Result<()> {
        let directory = path.parent().unwrap_or(Path::new("."));
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        #[cfg(unix)]
        if readers == Readers::Everybody {
            use std::os::unix::fs::PermissionsExt;
            let permissions = std::fs::Permissions::from_mode(0o644);
            file.as_file().set_permissions(permissions)?;
        }
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|source| Trouble::WriteFile {
        path: path.to_owned(),
        source,
    })
}
