//! References and flags for the commands that contact registries without the daemon.

use clap::Args;
use oci::Reference;
use registry::{InsecureRegistry, Registries, RemoteRef};

use crate::error::{Error, Result};

/// The `--insecure` flag, shared by the commands that contact a registry.
#[derive(Debug, Args)]
pub struct InsecureArgs {
    /// Accept a registry with plain HTTP or an unverified certificate
    #[arg(long)]
    insecure: bool,
}

impl InsecureArgs {
    /// Returns a registry client for direct access from the CLI. With `--insecure`, the registries of `names` are
    /// treated as insecure.
    pub fn registries(&self, names: &[&Reference]) -> Registries {
        let insecure = names.iter().filter(|_| self.insecure);
        super::direct_client(insecure.map(|name| InsecureRegistry::Host(name.domain().to_ascii_lowercase())).collect())
    }
}

pub fn parse(text: &str) -> Result<Reference> {
    let name: Reference = text.parse().map_err(|error| Error::Registry(format!("{text}: {error}")))?;
    Ok(name.with_default_tag())
}

/// Parses an image reference and looks up the stored credentials for its registry.
pub fn parse_with_credentials(text: &str) -> Result<RemoteRef> {
    let reference = parse(text)?;
    let credentials = super::lookup_credentials(&reference)?;
    Ok(RemoteRef { reference, credentials })
}
