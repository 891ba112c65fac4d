//! TLS configuration for registries. Trusts the system's CAs and, like Docker, those in `certs.d/HOST/*.crt`. Skips
//! certificate verification for insecure registries.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use super::{Error, Result};

/// Maximum number of bytes read from a certificate or key file.
const FILE_MAX: u64 = 4 << 20;

/// Builds the TLS client configuration for `host` (including its port).
///
/// Extra CAs and the client certificate come from the first of `dirs` that has a subdirectory named `host`. If
/// `insecure` is set and that directory has no CAs, the server certificate is not verified.
pub fn config(host: &str, insecure: bool, dirs: &[PathBuf]) -> Result<ClientConfig> {
    let provider = Arc::new(ring::default_provider());
    let failed = |reason: String| Error::Connect { host: host.to_owned(), reason };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| failed(error.to_string()))?;
    let host_certs = HostCerts::read(host, dirs)?;
    let builder = if insecure && host_certs.ca_certs.is_empty() {
        sys::tls::skip_verification(builder)
    } else {
        builder.with_root_certificates(roots(host_certs.ca_certs))
    };

    match host_certs.client {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(|error| failed(error.to_string())),
    }
}

/// Returns the system's CAs and `host_certs`.
pub fn roots(host_certs: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Unreadable system certificates are ignored. If there are none at all, every registry fails as untrusted.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots.add_parsable_certificates(host_certs);
    roots
}

/// The CAs and the client certificate in one host's `certs.d` directory.
#[derive(Default)]
struct HostCerts {
    ca_certs: Vec<CertificateDer<'static>>,
    client: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl HostCerts {
    fn read(host: &str, dirs: &[PathBuf]) -> Result<HostCerts> {
        let Some(dir) = dirs.iter().map(|dir| dir.join(host)).find(|dir| dir.is_dir()) else {
            return Ok(HostCerts::default());
        };
        let failed = |path: &Path, reason: String| Error::File { path: path.display().to_string(), reason };
        let entries = fs::read_dir(&dir).map_err(|error| failed(&dir, error.to_string()))?;
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();

        let mut host_certs = HostCerts::default();
        for path in paths {
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("crt") => host_certs.ca_certs.extend(certificates(&path)?),
                Some("cert") => {
                    let key = path.with_extension("key");
                    let read = PrivateKeyDer::from_pem_slice(&read(&key)?);
                    let read = read.map_err(|_| failed(&key, "the file contains no valid private key".to_owned()))?;
                    host_certs.client = Some((certificates(&path)?, read));
                }
                _ => {}
            }
        }
        Ok(host_certs)
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    use std::io::Read;
    let failed = |error: std::io::Error| Error::File { path: path.display().to_string(), reason: error.to_string() };
    let mut bytes = Vec::new();
    fs::File::open(path).map_err(failed)?.take(FILE_MAX).read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let bytes = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let failed = |reason: String| Error::File { path: path.display().to_string(), reason };
    match found {
        Ok(found) if found.is_empty() => Err(failed("the file contains no certificate".to_owned())),
        Ok(found) => Ok(found),
        Err(_) => Err(failed("the file is not a valid PEM certificate file".to_owned())),
    }
}
