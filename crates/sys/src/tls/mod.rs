//! What all TLS clients and servers share: the cryptography, certificate files and the texts of errors.

mod error;
mod pem;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;

pub use error::{Rejection, describe};
pub use pem::{DamagedPem, check_pem, parse_certificates, parse_chain, parse_private_key};

/// Maximum number of bytes read from a certificate or key file.
const FILE_MAX: u64 = 4 << 20;

/// The CA bundles of Linux distributions and macOS. The first one that exists is used.
const SYSTEM_FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
const SYSTEM_DIRS: &str = "/etc/ssl/certs:/etc/pki/tls/certs";

/// Returns the cryptography for every TLS connection.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but deny.toml bans the alternative")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Reads the certificates that the host trusts, and skips unreadable files. `SSL_CERT_FILE` replaces only the system's
/// bundle, and `SSL_CERT_DIR` only its directories. The keychain of macOS is not read.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let bundle = || SYSTEM_FILES.iter().map(PathBuf::from).find(|path| path.exists());
    let file = variable("SSL_CERT_FILE").map(PathBuf::from).or_else(bundle);
    let dirs = variable("SSL_CERT_DIR").unwrap_or_else(|| SYSTEM_DIRS.into());

    let entries = std::env::split_paths(&dirs).flat_map(std::fs::read_dir).flatten().flatten();
    let paths = file.into_iter().chain(entries.map(|entry| entry.path()));

    // A directory usually has several links to each file, and the bundle repeats their content.
    let mut seen = BTreeSet::new();
    let files = paths.filter(|path| path.metadata().is_ok_and(|it| it.is_file() && seen.insert((it.dev(), it.ino()))));
    let mut found: Vec<_> = files.flat_map(|path| parse_certificates(&read_file(&path).unwrap_or_default())).collect();
    found.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
    found.dedup();
    found
}

/// Reads a certificate or key file.
///
/// # Errors
/// Fails if the file cannot be read, is not text, or has a damaged certificate. The message names the file.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()));

    let bytes = read_file(path)?;
    let text = model::text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    check_pem(text.as_bytes()).map_err(|error| invalid(error.to_string()))?;
    Ok(text.into_owned().into_bytes())
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    File::open(path).and_then(|file| model::input::read(file, FILE_MAX)).map_err(failed)
}
