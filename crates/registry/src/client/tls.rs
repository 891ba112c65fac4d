//! TLS configuration for registries, from Docker's `certs.d` layout.

use std::path::PathBuf;
use std::{fs, io};

use http_client::tls::{ClientIdentity, Trust, client_config};
use rustls::ClientConfig;
use sys::tls::{parse_certificates, read_pem, system_certificates};

use super::{Error, Result};

/// Builds the TLS client configuration for `host` (including its port).
///
/// Trusted certificates (`*.crt`) and client certificates (`*.cert` with `*.key`) come from the first of `dirs` that
/// has a subdirectory named `host`. If `insecure` is set, the server certificate is not verified.
pub fn config(host: &str, insecure: bool, dirs: &[PathBuf]) -> Result<ClientConfig> {
    let failed = |error: io::Error| Error::CertificateFiles { host: host.to_owned(), reason: error.to_string() };
    let mut trusted = Vec::new();
    let mut identities = Vec::new();
    for path in files(host, dirs)? {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("crt") => trusted.extend(parse_certificates(&read_pem(&path).map_err(failed)?)),
            Some("cert") => identities.push(ClientIdentity::read(&path, &path.with_extension("key")).map_err(failed)?),
            _ => {}
        }
    }

    let trust = if insecure { Trust::Anyone } else { Trust::Certificates([trusted, system_certificates()].concat()) };
    client_config(trust, identities).map_err(|error| failed(io::Error::other(error)))
}

fn files(host: &str, dirs: &[PathBuf]) -> Result<Vec<PathBuf>> {
    // `host` lacks the default port even if the image's name has it.
    let mut candidates = dirs.iter().flat_map(|dir| [dir.join(host), dir.join(format!("{host}:443"))]);
    let Some(dir) = candidates.find(|dir| dir.is_dir()) else { return Ok(Vec::new()) };

    let failed = |error: io::Error| Error::File { path: dir.display().to_string(), reason: error.to_string() };
    let mut paths: Vec<PathBuf> = fs::read_dir(&dir).map_err(failed)?.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    Ok(paths)
}
