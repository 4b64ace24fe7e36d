//! ECDSA with the curve P-521, which ring lacks. etcd uses it for `--auto-tls`.

use std::sync::Arc;

use p521::SecretKey;
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{self, Signature, VerifyingKey};
use p521::pkcs8::DecodePrivateKey;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

pub(crate) const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// Algorithms for certificates. The first one is that of [`SCHEME`].
pub(crate) static ALGORITHMS: [&dyn SignatureVerificationAlgorithm; 3] = [
    &Verification(&SHA512, alg_id::ECDSA_SHA512),
    &Verification(&SHA384, alg_id::ECDSA_SHA384),
    &Verification(&SHA256, alg_id::ECDSA_SHA256),
];

#[derive(Debug)]
struct Verification(&'static digest::Algorithm, AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for Verification {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let verify = || {
            VerifyingKey::from_sec1_bytes(key)?.verify_prehash(
                digest::digest(self.0, message).as_ref(),
                &Signature::from_der(signature)?,
            )
        };
        verify().map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }
}

/// Loads a private key; `None`: it is of another type.
pub(crate) fn load(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let secret = match key {
        PrivateKeyDer::Sec1(_) => SecretKey::from_sec1_der(key.secret_der()).ok(),
        _ => SecretKey::from_pkcs8_der(key.secret_der()).ok(),
    };
    Some(Arc::new(Key(secret?.into())))
}

#[derive(Clone, Debug)]
struct Key(ecdsa::SigningKey);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self
            .0
            .try_sign(message)
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_holds_only_for_its_message_and_hash() {
        let key = Key(ecdsa::SigningKey::from_slice(&[1; 66]).expect("a key"));
        let (public, signature) = (
            key.0.verifying_key().to_sec1_point(false),
            key.sign(b"a").expect("signed"),
        );
        let holds = |message| {
            ALGORITHMS.map(|one| one.verify_signature(public.as_ref(), message, &signature).is_ok())
        };
        assert_eq!((holds(b"a"), holds(b"b")), ([true, false, false], [false; 3]));
    }
}
