//! Parses the value of `orca daemon --metrics-addr ADDRESS[:PORT]`.

use std::net::{IpAddr, SocketAddr};

use crate::opts::ValueError;

/// The default metrics port, as in Docker.
const PORT: u16 = 9323;

/// Parses an IP address with an optional port.
pub fn parse_address(text: &str) -> Result<SocketAddr, ValueError> {
    let bare = || text.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| SocketAddr::new(ip, PORT));
    text.parse()
        .or_else(|_| bare())
        .map_err(|_| format!("expected an address of this machine, such as 127.0.0.1:{PORT}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_port_is_optional() {
        assert_eq!(parse_address("127.0.0.1").unwrap().to_string(), "127.0.0.1:9323");
        assert_eq!(parse_address("[::1]").unwrap().to_string(), "[::1]:9323");
        assert_eq!(parse_address("0.0.0.0:80").unwrap().to_string(), "0.0.0.0:80");
        assert!(parse_address("localhost").unwrap_err().to_string().contains("127.0.0.1:9323"));
    }
}
