//! Client certificates. Only the server judges them, so any X.509 version is accepted here.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SigningKey};
use sys::tls::{parse_certificates, parse_private_key, read_pem};

use super::ecdsa::P521Key;
use super::verify::parse;

/// The reason why a certificate and a key cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("no valid PEM certificate found")]
    NoCertificate,
    #[error("no PEM private key found; if the key has a passphrase, remove it with `openssl pkey`")]
    NoKey,
    #[error("the key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519")]
    UnsupportedKey,
    #[error("the private key does not match the certificate")]
    Mismatch,
}

/// A certificate chain and its private key.
#[derive(Debug)]
pub struct ClientIdentity(pub(super) Arc<CertifiedKey>);

impl ClientIdentity {
    /// Parses a chain and a key in PKCS #1, PKCS #8 or SEC 1 format, both as PEM.
    ///
    /// # Errors
    /// Fails if either is invalid, or if they do not belong together.
    pub fn parse(chain: &[u8], key: &[u8]) -> Result<Self, IdentityError> {
        let chain = parse_certificates(chain);
        let certified = chain.first().and_then(|leaf| Some(parse(leaf).ok()?.subject_pki.raw.to_vec()));
        let certified = certified.ok_or(IdentityError::NoCertificate)?;

        let der = parse_private_key(key).ok_or(IdentityError::NoKey)?;
        let key: Arc<dyn SigningKey> = match any_supported_type(&der) {
            Ok(key) => key,
            Err(_) => Arc::new(P521Key::parse(der.secret_der()).ok_or(IdentityError::UnsupportedKey)?),
        };

        if key.public_key().is_some_and(|public| public[..] != certified[..]) {
            return Err(IdentityError::Mismatch);
        }
        Ok(Self(Arc::new(CertifiedKey::new(chain, key))))
    }

    /// Reads a chain and a key from files.
    ///
    /// # Errors
    /// Fails like [`Self::parse`], or if a file cannot be read. The message names the files.
    pub fn read(chain: &Path, key: &Path) -> io::Result<Self> {
        Self::parse(&read_pem(chain)?, &read_pem(key)?).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{} and {}: {error}", chain.display(), key.display()))
        })
    }

    fn suits(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> bool {
        let mut chain = self.0.cert.iter().filter_map(|der| parse(der).ok());
        let has_issuer = issuers.is_empty() || chain.any(|link| issuers.contains(&link.issuer().as_raw()));
        has_issuer && self.0.key.choose_scheme(schemes).is_some()
    }
}

/// The identities from which a client chooses.
#[derive(Debug)]
pub struct Identities(pub Vec<ClientIdentity>);

impl ResolvesClientCert for Identities {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|identity| identity.suits(issuers, schemes)).map(|identity| Arc::clone(&identity.0))
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
