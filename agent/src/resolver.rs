//! Resolves user-supplied host names for components that accept only IP addresses.

use std::net::{IpAddr, Ipv4Addr};

/// Resolves `host` to an IP address, querying DNS if necessary. This blocks, so call it from a blocking thread.
///
/// # Errors
/// Returns a message if the name cannot be resolved.
pub fn resolve_host(host: &str) -> Result<IpAddr, String> {
    if host == "localhost" {
        return Ok(Ipv4Addr::LOCALHOST.into());
    }
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    let runtime = tokio::runtime::Handle::try_current().map_err(|error| error.to_string())?;
    let found = runtime.block_on(registry::lookup(host));
    let found = found.map_err(|error| format!("cannot resolve the host name: {error}"))?;
    found.into_iter().next().ok_or_else(|| "the host name has no address".into())
}
