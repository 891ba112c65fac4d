//! Docker's syntax for ports, as used by flags, API requests, Compose files and Dockerfiles.

use std::net::IpAddr;

use crate::{PortRange, Protocol};

/// One container port and the place where it is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mapping<'a> {
    /// A valid IP address as it was written, without brackets. Empty if unspecified.
    pub host_ip: &'a str,
    /// The host port, or a range to choose one port from. `None` and port 0 select any free port.
    pub host: Option<PortRange>,
    pub target: u16,
    pub protocol: Protocol,
}

/// Invalid port syntax. The messages start like Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("invalid proto: {0}: the protocol must be tcp, udp or sctp")]
    Protocol(String),
    #[error("no port specified: {0}<empty>")]
    MissingPort(String),
    #[error("invalid IP address: {0}")]
    Address(String),
    #[error("invalid containerPort: {0}: not a port from 1 to 65535 or an ascending range of ports")]
    ContainerPort(String),
    #[error("invalid hostPort: {0}: not a port from 1 to 65535 or an ascending range of ports")]
    HostPort(String),
    #[error("invalid ranges specified for container and host Ports: {container} and {host}")]
    RangeMismatch { container: String, host: String },
}

/// Parses `[[IP:]HOST[-LAST]:]CONTAINER[-LAST][/PROTOCOL]` into one mapping per container port.
///
/// # Errors
/// Returns the part that is invalid.
///
/// Grammar: `nat.ParsePortSpec` in docker/go-connections.
pub fn parse_mappings(text: &str) -> Result<Vec<Mapping<'_>>, ParseError> {
    let (rest, protocol) = split_protocol(text)?;
    // Split from the right, because an IPv6 address contains colons.
    let (rest, container) = rest.rsplit_once(':').unwrap_or(("", rest));
    let (host_ip, host) = rest.rsplit_once(':').unwrap_or(("", rest));
    if container.is_empty() {
        return Err(ParseError::MissingPort(text.to_owned()));
    }

    let host_ip = host_ip.trim_start_matches('[').trim_end_matches(']');
    if !host_ip.is_empty() && host_ip.parse::<IpAddr>().is_err() {
        return Err(ParseError::Address(host_ip.to_owned()));
    }

    let targets = container_range(container)?;
    let published = parse_range(host).filter(|range| range.first > 0 || range.last == 0);
    if published.is_none() && !host.is_empty() {
        return Err(ParseError::HostPort(host.to_owned()));
    }

    let width = targets.last - targets.first;
    if width == 0 {
        return Ok(vec![Mapping { host_ip, host: published, target: targets.first, protocol }]);
    }
    if published.is_some_and(|range| range.last - range.first != width) {
        return Err(ParseError::RangeMismatch { container: container.to_owned(), host: host.to_owned() });
    }

    let mappings = (0..=width).map(|offset| Mapping {
        host_ip,
        host: published.map(|range| PortRange { first: range.first + offset, last: range.first + offset }),
        target: targets.first + offset,
        protocol,
    });
    Ok(mappings.collect())
}

/// Parses `PORT[-LAST][/PROTOCOL]` into one `PORT/PROTOCOL` per port. Skips port 0, on which nothing can listen.
///
/// # Errors
/// Returns [`ParseError::Protocol`] or [`ParseError::ContainerPort`].
pub fn parse_exposed(text: &str) -> Result<Vec<String>, ParseError> {
    let (range, protocol) = split_protocol(text)?;
    let PortRange { first, last } = parse_range(range).ok_or_else(|| ParseError::ContainerPort(range.to_owned()))?;
    Ok((first.max(1)..=last).map(|port| format!("{port}/{protocol}")).collect())
}

/// Parses `PORT/PROTOCOL`, the form in which a spec lists an exposed port.
pub fn parse_single(text: &str) -> Option<(u16, Protocol)> {
    let (number, protocol) = text.split_once('/')?;
    Some((number.parse().ok().filter(|number| *number > 0)?, parse_protocol(protocol).ok()?))
}

/// Splits `VALUE[/PROTOCOL]` into the value and the protocol.
///
/// # Errors
/// Returns [`ParseError::Protocol`] if the protocol is unknown.
pub fn split_protocol(text: &str) -> Result<(&str, Protocol), ParseError> {
    let (rest, protocol) = text.split_once('/').unwrap_or((text, ""));
    Ok((rest, parse_protocol(protocol)?))
}

/// Parses the name of a protocol in any case. An empty name means TCP.
///
/// # Errors
/// Returns [`ParseError::Protocol`] if the protocol is unknown.
pub fn parse_protocol(name: &str) -> Result<Protocol, ParseError> {
    match name.to_ascii_lowercase().as_str() {
        "" | "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        other => Err(ParseError::Protocol(other.to_owned())),
    }
}

/// Parses `PORT[-LAST]`. Accepts port 0.
pub fn parse_range(text: &str) -> Option<PortRange> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = PortRange { first: first.parse().ok()?, last: last.parse().ok()? };
    (range.first <= range.last).then_some(range)
}

fn container_range(text: &str) -> Result<PortRange, ParseError> {
    parse_range(text).filter(|range| range.first > 0).ok_or_else(|| ParseError::ContainerPort(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(text: &str) -> Vec<String> {
        let show = |port: Mapping<'_>| {
            let host = port.host.map(|range| range.to_string()).unwrap_or_default();
            format!("{}|{host}|{}|{}", port.host_ip, port.target, port.protocol)
        };
        parse_mappings(text).unwrap().into_iter().map(show).collect()
    }

    #[test]
    fn exposed_port_0_is_skipped() {
        assert!(parse_exposed("0").unwrap().is_empty());
        assert_eq!(parse_exposed("0-1/udp").unwrap(), ["1/udp"]);
    }

    #[test]
    fn parses_mappings() {
        assert_eq!(short("80"), ["||80|tcp"]);
        assert_eq!(short("0:80/"), ["|0|80|tcp"]);
        assert_eq!(short("127.0.0.1:8080-8081:80-81/udp"), ["127.0.0.1|8080|80|udp", "127.0.0.1|8081|81|udp"]);
        assert_eq!(short("[::1]:8080:80"), ["::1|8080|80|tcp"]);
        assert_eq!(short("8000-9000:80"), ["|8000-9000|80|tcp"]);
        assert_eq!(short("127.0.0.1::80"), ["127.0.0.1||80|tcp"]);
        assert_eq!(short("65534-65535:1-2"), ["|65534|1|tcp", "|65535|2|tcp"]);

        for text in ["", "0", "9999999", "80/x", "1-2:1-3", "x:80", "1.2.3:1:2", "5-3", "0-5:80", "0:80-81"] {
            assert!(parse_mappings(text).is_err(), "{text}");
        }
    }
}
