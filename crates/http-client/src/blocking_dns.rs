//! Resolves user-supplied host names for components that accept only IP addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use crate::dns::lookup;

/// The reason why a host name could not be resolved.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// The calling thread has not entered a Tokio runtime.
    #[error(transparent)]
    NoRuntime(#[from] tokio::runtime::TryCurrentError),
    #[error("cannot resolve the host name: {0}")]
    Lookup(#[source] io::Error),
    #[error("the host name has no address")]
    NoAddress,
}

/// Resolves `host` to an IP address, querying DNS if necessary. This blocks, so call it from a blocking thread.
///
/// # Errors
/// Fails if the lookup fails or finds no address.
pub fn resolve_host(host: &str) -> Result<IpAddr, ResolveError> {
    if host == "localhost" {
        return Ok(Ipv4Addr::LOCALHOST.into());
    }
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    let runtime = tokio::runtime::Handle::try_current()?;
    let found = runtime.block_on(lookup(host));
    let found = found.map_err(ResolveError::Lookup)?;
    found.into_iter().next().ok_or(ResolveError::NoAddress)
}
