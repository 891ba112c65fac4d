//! Resolves the address of a log server when a container starts.

use std::fs::File;
use std::net::SocketAddr;

use model::{LogAddress, LogError, LogServer, LogTransport, SyslogTlsOptions};

use crate::Result;

/// Resolves `server`, the value of `option`, after checking that the files in `tls` can be opened. Must be called on a
/// thread that may block.
///
/// # Errors
/// Fails if the hostname cannot be resolved or a TLS file cannot be opened.
pub fn address(option: &str, server: &LogServer, tls: &SyslogTlsOptions) -> Result<LogAddress> {
    let (transport, host, port) = match server {
        LogServer::Unixgram(path) => return Ok(LogAddress::Unixgram(path.clone())),
        LogServer::Unix(path) => return Ok(LogAddress::Unix(path.clone())),
        LogServer::Remote { transport, host, port } => (*transport, host, *port),
    };

    let files = [("syslog-tls-ca-cert", &tls.ca), ("syslog-tls-cert", &tls.cert), ("syslog-tls-key", &tls.key)];
    for (option, path) in files.into_iter().filter_map(|(option, path)| Some((option, path.as_ref()?))) {
        File::open(path).map_err(|error| LogError::value(option, &path.display().to_string(), error.to_string()))?;
    }

    let ip = http_client::blocking_dns::resolve_host(host)
        .map_err(|error| LogError::value(option, host, error.to_string()))?;
    let address = SocketAddr::new(ip, port);
    Ok(match transport {
        LogTransport::Udp => LogAddress::Udp(address),
        LogTransport::Tcp => LogAddress::Tcp(address),
        LogTransport::Tls => LogAddress::Tls(address),
    })
}
