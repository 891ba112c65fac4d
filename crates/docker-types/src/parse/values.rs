//! Parsers for values that have the same syntax in flags and in API requests. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{HostAddress, HostEntry, PortSpec, PublishMode, Ulimit, port};

use super::ValueError;

/// Parses a `--publish` value such as `8080:80`, `127.0.0.1:53:53/udp`, `80` or `7000-7002:7000-7002`. Host port 0
/// selects any free port.
pub fn ports(value: &str) -> Result<Vec<PortSpec>, ValueError> {
    let specs = port::parse_mappings(value)?.into_iter().map(|mapping| PortSpec {
        host_ip: mapping.host_ip.parse().ok(),
        published: mapping.host.filter(|host| host.first == host.last && host.first > 0).map(|host| host.first),
        target: mapping.target,
        protocol: mapping.protocol,
        mode: PublishMode::Host,
        choose_from: mapping.host.filter(|host| host.first < host.last),
        name: None,
        snat: false,
    });
    Ok(specs.collect())
}

/// Parses an `--expose` value such as `80` or `7000-7002/udp` into one `PORT/PROTOCOL` string per port.
pub fn exposed(value: &str) -> Result<Vec<String>, ValueError> {
    Ok(port::parse_exposed(value)?)
}

/// Splits `KEY[=VALUE]`. A bare key has an empty value.
pub fn key_value(item: &str) -> (String, String) {
    let (key, value) = item.split_once('=').unwrap_or((item, ""));
    (key.to_owned(), value.to_owned())
}

/// Parses a size such as `512m`, `1.5g` or `1024` into bytes. As in Docker, the units are powers of 1,024.
pub fn bytes(text: &str) -> Result<u64, ValueError> {
    model::size::parse(text.trim())
        .map_err(|_| format!("{text:?} is not a size: expected a number and one of b, k, m, g, t").into())
}

/// Converts a stop timeout in seconds to the delay between the stop signal and SIGKILL. A negative value means that
/// SIGKILL is never sent.
pub fn grace_period(seconds: i64) -> Duration {
    u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs)
}

/// Parses a `--ulimit` value such as `nofile=1024:2048` or `nofile=1024`.
pub fn ulimit(value: &str) -> Result<(String, Ulimit), ValueError> {
    let (name, limits) = value.split_once('=').ok_or("expected NAME=SOFT[:HARD]")?;
    let number = |text: &str| text.parse::<i64>().map_err(|_| format!("{text:?} is not a limit"));
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    Ok((name.to_owned(), Ulimit { soft: number(soft)?, hard: number(hard)? }))
}

/// Parses an `--add-host` value: `host:address` or `host=address`. The address `host-gateway` refers to the host.
pub fn extra_host(value: &str) -> Result<HostEntry, ValueError> {
    let (host, address) = value.split_once('=').or_else(|| value.split_once(':')).ok_or("expected HOST:ADDRESS")?;
    let address = match address.trim_start_matches('[').trim_end_matches(']') {
        "host-gateway" => HostAddress::HostGateway,
        ip => HostAddress::Ip(ip.parse().map_err(|_| format!("{ip:?} is not an IP address"))?),
    };
    Ok(HostEntry { host: host.to_owned(), address })
}

/// Parses `NAME[:ALIAS]` links into a map from alias to container name.
///
/// # Errors
/// Returns a message if a name or alias is empty, or if an alias is used twice.
pub fn parse_links(texts: &[String]) -> Result<BTreeMap<String, String>, ValueError> {
    let mut links = BTreeMap::new();
    for text in texts {
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        // Also accept the form that Docker prints, `/name:/container/alias`.
        let name = name.trim_start_matches('/');
        let alias = alias.rsplit('/').next().unwrap_or(alias);
        if name.is_empty() || alias.is_empty() {
            return Err(format!("{text:?}: expected CONTAINER[:ALIAS]").into());
        }
        if links.insert(alias.to_owned(), name.to_owned()).is_some() {
            return Err(format!("link alias {alias} is specified twice").into());
        }
    }
    Ok(links)
}

#[cfg(test)]
mod tests {
    use model::{PortRange, Protocol};

    use super::*;

    #[test]
    fn parses_published_ports() {
        let one = |text: &str| ports(text).unwrap().remove(0);
        assert_eq!((one("8080:80").published, one("8080:80").target), (Some(8080), 80));
        assert_eq!(one("80").published, None);
        assert_eq!(one("127.0.0.1:53:53/udp").protocol, Protocol::Udp);
        assert_eq!(one("[::1]:53:53").host_ip, Some("::1".parse().unwrap()));
        assert_eq!((one("80:80/TCP").target, exposed("53-54/Udp").unwrap().join(" ")), (80, "53/udp 54/udp".into()));

        for any in ["127.0.0.1::80", "127.0.0.1:0:80", "0:80"] {
            assert_eq!((one(any).published, one(any).target), (None, 80), "{any}");
        }

        assert_eq!(ports("7000-7002:8000-8002").unwrap().len(), 3);
        let any = one("7000-7002:80");
        assert_eq!((any.published, any.choose_from), (None, Some(PortRange { first: 7000, last: 7002 })));
        for bad in ["", "0", "80:0", "a:80", "80/icmp", "1-3:1-2", "3-1:3-1", "x:1:1", "99999"] {
            assert!(ports(bad).is_err(), "{bad}");
        }
    }
}
