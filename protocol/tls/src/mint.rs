//! Creation of a private certificate authority and of the certificates that it signs.

pub(crate) mod list;

use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::CertificateDer;
use thiserror::Error;

use crate::authorities::judge_server;
use crate::files::roots;
use crate::holder::MINTED_AUTHORITY;
use crate::pem::{self, PemError};

/// Lifetime of an authority. Long, because replacing an authority requires changes on every machine.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);

/// Allowance for clocks of other machines that are slow.
const CLOCK_ALLOWANCE: Duration = Duration::from_secs(3600);

/// Reason why a certificate cannot be created or revoked.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct MintError(String);

impl From<rcgen::Error> for MintError {
    fn from(error: rcgen::Error) -> MintError {
        MintError(format!("cannot make this certificate: {error}"))
    }
}

impl From<PemError> for MintError {
    fn from(error: PemError) -> MintError {
        MintError(error.to_string())
    }
}

/// A certificate and its private key, in PEM form. Keep the key secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Minted {
    /// Certificate in PEM form.
    pub certificate: String,
    /// Private key in PEM form.
    pub key: String,
}

impl std::fmt::Debug for Minted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Minted")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// Kind of certificate holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node, reached at these host names and IP addresses. Other nodes trust it with all data of the
    /// cluster.
    Node {
        /// Host names and IP addresses as used in the addresses of the node.
        hosts: Vec<String>,
    },
    /// A client.
    Client,
}

/// A certificate authority with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authority")
    }
}

impl Authority {
    /// Creates a new authority. Returns it with its certificate, which others must trust, and its key.
    ///
    /// # Errors
    /// If the operating system provides no randomness.
    pub fn create() -> Result<(Authority, Minted), MintError> {
        let key = KeyPair::generate()?;
        let now = SystemTime::now();
        let mut params = authority_params(&key);
        lives(&mut params, now, AUTHORITY_LIFETIME);
        let minted = Minted {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        let issuer = Issuer::new(authority_params(&key), key);
        Ok((Authority { issuer }, minted))
    }

    /// Loads an authority created by [`Authority::create`].
    ///
    /// # Errors
    /// If the key does not belong to the certificate: certificates signed with it would not be trusted.
    pub fn open(minted: &Minted) -> Result<Authority, MintError> {
        let key = KeyPair::try_from(&pem::private_key(minted.key.as_bytes())?)?;
        let issuer = Issuer::new(authority_params(&key), key);
        let authority = Authority { issuer };
        let sample = Holder::Node {
            hosts: vec!["localhost".to_owned()],
        };
        let sample = authority.issue("sample", &sample, CLOCK_ALLOWANCE)?;
        let trusted = roots(parse(&minted.certificate)?).map_err(|error| MintError(error.to_string()))?;
        match judge_server(&trusted, &parse(&sample.certificate)?) {
            Ok(()) => Ok(authority),
            Err(_) => Err(MintError(
                "the authority's certificate and key do not match, or were not created by this tool"
                    .to_owned(),
            )),
        }
    }

    /// Signs a new certificate.
    ///
    /// # Errors
    /// If a host is not a valid host name or IP address.
    pub fn issue(&self, name: &str, holder: &Holder, lifetime: Duration) -> Result<Minted, MintError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        if let Holder::Node { hosts } = holder {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names = hosts
                .iter()
                .map(|host| host_name(host))
                .collect::<Result<_, _>>()?;
        }
        lives(&mut params, SystemTime::now(), lifetime);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(Minted {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// Creates a server certificate that signs itself, like that of etcd's `--auto-tls`.
///
/// # Errors
/// If a host is not a valid host name or IP address.
pub fn self_signed(hosts: &[String], lifetime: Duration) -> Result<Minted, MintError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    // Clients can name it as their authority.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    lives(&mut params, SystemTime::now(), lifetime);
    let key = KeyPair::generate()?;
    Ok(Minted {
        certificate: params.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Returns at least one certificate.
fn parse(certificates: &str) -> Result<Vec<CertificateDer<'static>>, MintError> {
    Ok(pem::all(certificates.as_bytes())?)
}

/// Parameters of an authority's certificate. They depend only on its key, so that the key is enough to
/// continue signing. Each authority has a unique name: with equal names, a verifier would report wrong
/// signatures instead of an unknown authority.
fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let public = key.public_key_raw();
    let end = &public[public.len().saturating_sub(8)..];
    let number: String = end.iter().map(|byte| format!("{byte:02x}")).collect();
    let name = format!("{MINTED_AUTHORITY}{number}");
    params.distinguished_name.push(DnType::CommonName, name);
    // The authority signs certificates of holders, not of further authorities.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn lives(params: &mut CertificateParams, now: SystemTime, lifetime: Duration) {
    params.not_before = (now - CLOCK_ALLOWANCE).into();
    params.not_after = (now + lifetime).into();
}

fn host_name(host: &str) -> Result<SanType, MintError> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let name = Ia5String::try_from(host)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '*');
    if host.is_empty() || !host.chars().all(is_plain) {
        return Err(MintError(format!(
            "{host:?} is not a valid host name or IP address"
        )));
    }
    Ok(SanType::DnsName(name))
}
