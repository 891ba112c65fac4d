//! The ECDSA variants that Go has and ring lacks: the curve P-521, and SHA-512 on any curve.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::signature::{Error, Signer as _};
use ring::digest::{Algorithm, SHA256, SHA384, SHA512, digest};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};

type AnyAlgorithm = &'static dyn SignatureVerificationAlgorithm;

static P256_SHA512: Ecdsa = Ecdsa { curve: ECDSA_P256, id: ECDSA_SHA512, hash: &SHA512 };
static P384_SHA512: Ecdsa = Ecdsa { curve: ECDSA_P384, id: ECDSA_SHA512, hash: &SHA512 };
static P521_SHA256: Ecdsa = Ecdsa { curve: ECDSA_P521, id: ECDSA_SHA256, hash: &SHA256 };
static P521_SHA384: Ecdsa = Ecdsa { curve: ECDSA_P521, id: ECDSA_SHA384, hash: &SHA384 };
static P521_SHA512: Ecdsa = Ecdsa { curve: ECDSA_P521, id: ECDSA_SHA512, hash: &SHA512 };

/// TLS 1.3 uses only the first of these. In TLS 1.2, a signature scheme does not determine the curve.
static WITH_SHA512: [AnyAlgorithm; 3] = [&P521_SHA512, &P384_SHA512, &P256_SHA512];
static ONLY_IN_CERTIFICATES: [AnyAlgorithm; 2] = [&P521_SHA256, &P521_SHA384];

/// The signature algorithms of ring, and those of this module.
pub static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let base = sys::tls::provider().signature_verification_algorithms;
    let all = [base.all, WITH_SHA512.as_slice(), ONLY_IN_CERTIFICATES.as_slice()].concat();
    let mut mapping = base.mapping.to_vec();
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512.as_slice()));
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    id: AlgorithmIdentifier,
    hash: &'static Algorithm,
}

impl Ecdsa {
    fn verify_hash(&self, key: &[u8], hash: &[u8], signature: &[u8]) -> Result<(), Error> {
        if self.curve == ECDSA_P256 {
            let signature = p256::ecdsa::Signature::from_der(signature)?;
            p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
        } else if self.curve == ECDSA_P384 {
            let signature = p384::ecdsa::Signature::from_der(signature)?;
            p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
        } else {
            let signature = p521::ecdsa::Signature::from_der(signature)?;
            p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify_hash(key, digest(self.hash, message).as_ref(), signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// A private key on the curve P-521.
#[derive(Clone, Debug)]
pub struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    /// Parses a key in PKCS #8 or SEC 1 format.
    pub fn parse(der: &[u8]) -> Option<Self> {
        p521::SecretKey::from_der(der).ok().map(|key| Self(key.into()))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signed: Result<p521::ecdsa::Signature, Error> = self.0.try_sign(message);
        let signature = signed.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
