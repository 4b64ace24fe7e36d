//! The revocation list of a private authority.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls::pki_types::CertificateRevocationListDer;
use x509_cert::Certificate;
use x509_cert::der::{self, Decode};
use x509_cert::name::Name;

use super::{AUTHORITY_LIFETIME, Authority, CLOCK_ALLOWANCE, Holder, MintError, parse};
use crate::pem;
use crate::revocation::Revocations;

/// The content of a revocation list, which can grow and be signed again.
#[derive(Debug, Default)]
pub struct RevocationList {
    /// The date of the list that was read.
    issued: Option<SystemTime>,
    serials: BTreeMap<Vec<u8>, SystemTime>,
}

impl RevocationList {
    /// Adds a serial number. Returns whether it was new.
    pub fn revoke(&mut self, serial: &[u8]) -> bool {
        let is_new = !self.serials.contains_key(serial);
        if is_new {
            self.serials.insert(serial.to_vec(), SystemTime::now());
        }
        is_new
    }

    /// The serial numbers of the revoked certificates.
    pub fn serials(&self) -> impl Iterator<Item = &[u8]> {
        self.serials.keys().map(Vec::as_slice)
    }
}

impl Authority {
    /// Creates an empty certificate revocation list.
    ///
    /// # Errors
    /// If the list cannot be signed.
    pub fn revoke_none(&self) -> Result<String, MintError> {
        self.sign_list(&RevocationList::default())
    }

    /// Adds a certificate to a certificate revocation list. Both are in PEM form.
    ///
    /// # Errors
    /// If one of the two was signed by another authority, or cannot be read.
    pub fn revoke(&self, list: &str, certificate: &str) -> Result<String, MintError> {
        let mut list = self.read_list(list)?;
        for serial in self.serials(certificate)? {
            list.revoke(&serial);
        }
        self.sign_list(&list)
    }

    /// Returns the serial numbers of the certificates in a text that this authority has issued; at least one.
    pub fn serials(&self, certificates: &str) -> Result<Vec<Vec<u8>>, MintError> {
        let (name, mut serials) = (self.name()?, Vec::new());
        for certificate in parse(certificates)? {
            let certificate = Certificate::from_der(&certificate).map_err(damaged)?;
            let fields = certificate.tbs_certificate();
            if *fields.issuer() != name {
                return Err(MintError("it was signed by another authority".to_owned()));
            }
            if *fields.subject() != name {
                serials.push(fields.serial_number().as_bytes().to_vec());
            }
        }
        match serials.is_empty() {
            true => Err(MintError("it is the certificate of the authority".to_owned())),
            false => Ok(serials),
        }
    }

    /// Reads what this authority has revoked in the lists of a text.
    pub fn read_list(&self, text: &str) -> Result<RevocationList, MintError> {
        let (name, mut own) = (self.name()?, RevocationList::default());
        for list in pem::all::<CertificateRevocationListDer<'_>>(text.as_bytes())? {
            let list = Revocations::of(&list).map_err(damaged)?;
            if list.issuer == name {
                own.issued = own.issued.max(Some(list.issued));
                own.serials.extend(list.serials);
            }
        }
        match own.issued {
            Some(_) => Ok(own),
            None => Err(MintError("it was signed by another authority".to_owned())),
        }
    }

    /// Returns a list in PEM form.
    pub fn sign_list(&self, list: &RevocationList) -> Result<String, MintError> {
        // Nodes recognise an outdated list by its date, so that must grow even within a second, or with a slow clock.
        let earliest = list
            .issued
            .map_or(SystemTime::UNIX_EPOCH, |issued| issued + Duration::from_secs(1));
        let now = SystemTime::now().max(earliest + CLOCK_ALLOWANCE);
        let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let entries = list.serials.iter().map(|(serial, time)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: (*time).into(),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: (now - CLOCK_ALLOWANCE).into(),
            // A list is valid until it is replaced.
            next_update: (now + AUTHORITY_LIFETIME).into(),
            crl_number: SerialNumber::from(since.as_secs()),
            issuing_distribution_point: None,
            revoked_certs: entries.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.pem()?)
    }

    /// The name of this authority, which any signed certificate contains as its issuer.
    fn name(&self) -> Result<Name, MintError> {
        let sample = self.issue("sample", &Holder::Client, CLOCK_ALLOWANCE)?;
        let sample = Certificate::from_der(&parse(&sample.certificate)?[0]).map_err(damaged)?;
        Ok(sample.tbs_certificate().issuer().clone())
    }
}

fn damaged(error: der::Error) -> MintError {
    MintError(format!("it is damaged ({error})"))
}
