//! Resolves host names by querying the DNS server in `/etc/resolv.conf` directly. The C library's resolver is not used
//! because it loads modules at run time, which a static binary must not do.

use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use net::plan::Family;

/// The timeout for one DNS query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of queries per lookup.
const MAX_ATTEMPTS: usize = 3;

/// Returns the first IPv4 address of `host`, or `host` itself if it is an IP address.
pub fn resolve(host: &str) -> Result<IpAddr> {
    if host == "localhost" {
        return Ok(IpAddr::from([127, 0, 0, 1]));
    }
    if let Ok(address) = host.parse() {
        return Ok(address);
    }

    let server = name_server()?;
    let none = || Error::new(ErrorKind::NotFound, format!("no address for {host}"));
    let mut last = none();
    for _ in 0..MAX_ATTEMPTS {
        match net::probe::resolve(server, host, Family::V4, QUERY_TIMEOUT) {
            Ok(found) => return found.first().copied().ok_or_else(none),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn name_server() -> Result<SocketAddr> {
    let text = std::fs::read_to_string("/etc/resolv.conf")?;
    let first = net::dns::parse_resolv_conf(&text).into_iter().next();
    first.ok_or_else(|| Error::new(ErrorKind::NotFound, "no name server in /etc/resolv.conf"))
}
