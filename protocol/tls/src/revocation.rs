//! Certificate revocation lists, and their order in time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateRevocationListDer;
use x509_cert::certificate::Rfc5280;
use x509_cert::crl::CertificateList;
use x509_cert::der::{self, Decode};
use x509_cert::name::Name;

use crate::TlsError;
use crate::holder::is_minted;
use crate::pem::PemFile;

/// The lists of one file.
pub(crate) type Lists = Vec<CertificateRevocationListDer<'static>>;

/// What one list says. Its signature is not checked here.
#[derive(Debug)]
pub(crate) struct Revocations {
    pub(crate) issuer: Name,
    pub(crate) issued: SystemTime,
    /// The serial numbers of the certificates, with the times of their revocation.
    pub(crate) serials: BTreeMap<Vec<u8>, SystemTime>,
}

impl Revocations {
    pub(crate) fn of(list: &[u8]) -> Result<Revocations, der::Error> {
        let list = CertificateList::<Rfc5280>::from_der(list)?.tbs_cert_list;
        let entries = list.revoked_certificates.into_iter().flatten().map(|entry| {
            let time = SystemTime::UNIX_EPOCH + entry.revocation_date.to_unix_duration();
            (entry.serial_number.as_bytes().to_vec(), time)
        });
        Ok(Revocations {
            issuer: list.issuer,
            issued: SystemTime::UNIX_EPOCH + list.this_update.to_unix_duration(),
            serials: entries.collect(),
        })
    }
}

/// Reads the lists of a file. The newest comes first, because rustls uses only the first list of an authority.
pub(crate) fn read(path: &Path) -> Result<Lists, TlsError> {
    let file = PemFile::read(path)?;
    let mut lists: Lists = match file.all("certificate revocation list") {
        // etcd needs this form.
        Err(_) if Revocations::of(&file.bytes).is_ok() => vec![file.bytes.into()],
        lists => lists?,
    };
    lists.sort_by_cached_key(|list| Reverse(Revocations::of(list).ok().map(|list| list.issued)));
    Ok(lists)
}

/// Returns whether `new` has an outdated list, which lacks a revocation in `in_force`. A newer list of another authority than
/// ours may lack one, because those drop expired certificates, and can end a suspension. Ours never does, unless its directory
/// was put back to an older copy.
pub(crate) fn is_rollback(in_force: &Lists, new: &Lists) -> bool {
    let parsed = |lists: &Lists| Vec::from_iter(lists.iter().flat_map(|list| Revocations::of(list)));
    let new = parsed(new);
    parsed(in_force).iter().any(|known| {
        let newest = new.iter().find(|list| list.issuer == known.issuer);
        newest.is_some_and(|newest| {
            let is_dropped = |serial| !newest.serials.contains_key(serial);
            (newest.issued < known.issued || is_minted(&known.issuer)) && known.serials.keys().any(is_dropped)
        })
    })
}
