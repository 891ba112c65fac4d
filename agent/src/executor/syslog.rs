//! Resolves the address of a syslog server when a container starts.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};

use model::{LogError, SyslogAddress, SyslogOptions, SyslogServer, SyslogTransport};

use crate::{Error, Result};

/// Resolves the syslog server's address, after checking that the configured TLS files can be opened. Must be called on
/// a thread that may block.
///
/// # Errors
/// Fails if the hostname cannot be resolved or a TLS file cannot be opened.
pub fn address(options: &SyslogOptions) -> Result<SyslogAddress> {
    let (transport, host, port) = match &options.server {
        SyslogServer::Unixgram(path) => return Ok(SyslogAddress::Unixgram(path.clone())),
        SyslogServer::Unix(path) => return Ok(SyslogAddress::Unix(path.clone())),
        SyslogServer::Remote { transport, host, port } => (*transport, host, *port),
    };
    let files = [
        ("syslog-tls-ca-cert", &options.tls.ca),
        ("syslog-tls-cert", &options.tls.cert),
        ("syslog-tls-key", &options.tls.key),
    ];
    for (option, path) in files.into_iter().filter_map(|(option, path)| Some((option, path.as_ref()?))) {
        File::open(path).map_err(|error| invalid_option(option, &path.display().to_string(), error.to_string()))?;
    }
    let address = SocketAddr::new(ip(host)?, port);
    Ok(match transport {
        SyslogTransport::Udp => SyslogAddress::Udp(address),
        SyslogTransport::Tcp => SyslogAddress::Tcp(address),
        SyslogTransport::Tls => SyslogAddress::Tls(address),
    })
}

fn ip(host: &str) -> Result<IpAddr> {
    crate::resolver::resolve_host(host).map_err(|error| invalid_option("syslog-address", host, error.to_string()))
}

fn invalid_option(option: &str, value: &str, reason: String) -> Error {
    Error::Log(LogError::Value { option: option.into(), value: value.into(), reason })
}
