//! Parses `--network` of `run` and `create`: a network name, or `name=NETWORK,ip=…,alias=…`. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use docker_types::parse::parse_links;
use model::{AttachmentSpec, EndpointOptions, MacAddress, NetworkMode};

use super::ValueError;

/// The values of flags such as `--ip` and `--network-alias`, which apply to the first `--network`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirstNetworkFlags {
    /// Values of `--network-alias`.
    pub aliases: Vec<String>,
    /// Values of `--link`.
    pub links: Vec<String>,
    /// Value of `--ip`.
    pub ip: Option<Ipv4Addr>,
    /// Value of `--ip6`.
    pub ip6: Option<Ipv6Addr>,
    /// Value of `--mac-address`.
    pub mac: Option<MacAddress>,
    /// Values of `--link-local-ip`.
    pub link_local: Vec<IpAddr>,
}

/// Parses all `--network` flags into a network mode. The network that provides the default gateway comes first.
///
/// # Errors
/// Returns a message if a network or an option is specified twice, or if an option or combination is not supported.
pub fn attachments(values: &[String], first: FirstNetworkFlags) -> Result<NetworkMode, ValueError> {
    match values {
        [one] if one == "none" => return reject_endpoint_flags(NetworkMode::None, &first),
        [one] if one == "host" => return reject_endpoint_flags(NetworkMode::Host, &first),
        [one] if one.starts_with("container:") => {
            let name = one.trim_start_matches("container:");
            if name.is_empty() {
                return Err("missing container name: expected container:NAME".into());
            }
            return reject_endpoint_flags(NetworkMode::Container(name.into()), &first);
        }
        [] => return attachments(&["bridge".into()], first),
        _ => {}
    }
    let mut parsed = values.iter().map(|value| parse_attachment(value)).collect::<Result<Vec<_>, _>>()?;
    if let Some(spec) = parsed.iter().find(|spec| ["none", "host"].contains(&spec.network.as_str())) {
        return Err(format!("network {} cannot be combined with other networks", spec.network).into());
    }
    if let Some(spec) = parsed.first_mut() {
        merge(spec, first)?;
    }
    for (index, spec) in parsed.iter().enumerate() {
        if parsed.iter().take(index).any(|other| other.network == spec.network) {
            return Err(format!("network {} is specified twice", spec.network).into());
        }
    }
    // The sort is stable, so networks of equal priority keep their command-line order.
    parsed.sort_by_key(|spec| std::cmp::Reverse(spec.gateway_priority));
    Ok(NetworkMode::Networks(parsed))
}

fn reject_endpoint_flags(mode: NetworkMode, first: &FirstNetworkFlags) -> Result<NetworkMode, ValueError> {
    if *first == FirstNetworkFlags::default() {
        return Ok(mode);
    }
    Err("addresses, aliases and links cannot be used with network mode none, host or container:NAME".into())
}

fn merge(spec: &mut AttachmentSpec, first: FirstNetworkFlags) -> Result<(), ValueError> {
    let FirstNetworkFlags { aliases, links, ip, ip6, mac, link_local } = first;
    link_local.iter().try_for_each(|address| model::check_link_local(*address)).map_err(|error| error.to_string())?;
    spec.link_local.extend(link_local);
    spec.aliases.extend(aliases);
    spec.links = self::parse_links(&links)?;
    set_once(&mut spec.ipv4_address, ip.map(IpAddr::V4), "ip")?;
    set_once(&mut spec.ipv6_address, ip6.map(IpAddr::V6), "ip6")?;
    set_once(&mut spec.mac_address, mac, "mac-address")
}

fn set_once<T>(slot: &mut Option<T>, value: Option<T>, key: &str) -> Result<(), ValueError> {
    match (slot.is_some(), value) {
        (_, None) => Ok(()),
        (true, Some(_)) => Err(format!("{key} is specified twice for the same network").into()),
        (false, value) => {
            *slot = value;
            Ok(())
        }
    }
}

fn parse_attachment(value: &str) -> Result<AttachmentSpec, ValueError> {
    if let Some(other) = value.strip_prefix("container:") {
        return Err(format!("network mode container:{other} cannot be combined with other networks").into());
    }
    let named = |network: &str| AttachmentSpec {
        network: if network == "default" { "bridge".into() } else { network.into() },
        ..AttachmentSpec::default()
    };
    if !value.contains('=') {
        return Ok(named(value));
    }
    let (mut spec, mut priority, mut options) = (AttachmentSpec::default(), None, Vec::new());
    for part in model::csv::fields(value).map_err(|error| error.to_string())? {
        let (key, text) = part.split_once('=').ok_or_else(|| format!("{part:?}: expected KEY=VALUE"))?;
        let address = |family: &str| format!("{text:?} is not an {family} address");
        match key {
            "name" if spec.network.is_empty() => spec.network = named(text).network,
            "alias" => spec.aliases.push(text.into()),
            "ip" => set_once(
                &mut spec.ipv4_address,
                Some(text.parse::<Ipv4Addr>().map_err(|_| address("IPv4"))?.into()),
                key,
            )?,
            "ip6" => set_once(
                &mut spec.ipv6_address,
                Some(text.parse::<Ipv6Addr>().map_err(|_| address("IPv6"))?.into()),
                key,
            )?,
            "mac-address" => {
                set_once(&mut spec.mac_address, Some(text.parse().map_err(|error| format!("{error}"))?), key)?;
            }
            "driver-opt" => options.push(text.to_owned()),
            "gw-priority" => {
                set_once(&mut priority, Some(text.parse().map_err(|_| format!("{text:?} is not a number"))?), key)?;
            }
            "link-local-ip" => {
                let address = text.parse().map_err(|_| address("IP"))?;
                model::check_link_local(address).map_err(|error| error.to_string())?;
                spec.link_local.push(address);
            }
            _ => {
                let known = "name, alias, ip, ip6, link-local-ip, mac-address, driver-opt, gw-priority";
                return Err(format!("unknown option {key:?}: expected one of {known}").into());
            }
        }
    }
    if spec.network.is_empty() {
        return Err("missing network name: expected name=NETWORK".into());
    }
    let options = driver_options(&options)?;
    (spec.interface_name, spec.sysctls) = (options.interface_name, options.sysctls);
    spec.gateway_priority = priority.unwrap_or_default();
    Ok(spec)
}

/// Parses the `KEY=VALUE` driver options of an endpoint.
///
/// # Errors
/// Returns a message that names the unknown option or the invalid value.
pub fn driver_options(options: &[String]) -> Result<EndpointOptions, ValueError> {
    let mut parsed = EndpointOptions::default();
    for option in options {
        let (key, value) = option.split_once('=').ok_or_else(|| format!("{option:?}: expected KEY=VALUE"))?;
        parsed.set(key, value).map_err(|error| error.to_string())?;
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(values: &[&str], first: FirstNetworkFlags) -> Result<NetworkMode, ValueError> {
        attachments(&values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>(), first)
    }

    #[test]
    fn parses_per_network_options() {
        let mode = all(
            &[
                "back",
                "name=front,ip=10.7.0.9,alias=a,alias=b,mac-address=02:42:00:00:00:09,gw-priority=1,driver-opt=com.docker.network.endpoint.ifname=lan,link-local-ip=169.254.7.8,\"driver-opt=com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=1,net.ipv4.conf.IFNAME.forwarding=0\"",
            ],
            FirstNetworkFlags { aliases: vec!["db".into()], ..FirstNetworkFlags::default() },
        );
        let front = AttachmentSpec {
            network: "front".into(),
            aliases: vec!["a".into(), "b".into()],
            links: [].into(),
            ipv4_address: Some("10.7.0.9".parse().unwrap()),
            ipv6_address: None,
            mac_address: Some("02:42:00:00:00:09".parse().unwrap()),
            interface_name: Some("lan".into()),
            sysctls: [("log_martians", "1"), ("forwarding", "0")]
                .map(|(name, value)| (format!("net.ipv4.conf.IFNAME.{name}"), value.to_owned()))
                .into(),
            link_local: vec!["169.254.7.8".parse().unwrap()],
            gateway_priority: 1,
            local: false,
        };
        let back = AttachmentSpec { network: "back".into(), aliases: vec!["db".into()], ..AttachmentSpec::default() };
        assert_eq!(mode, Ok(NetworkMode::Networks(vec![front, back])));
        assert_eq!(all(&["none"], FirstNetworkFlags::default()), Ok(NetworkMode::None));
        assert_eq!(all(&[], FirstNetworkFlags::default()).unwrap().attachments()[0].network, "bridge");
        assert_eq!(all(&["default"], FirstNetworkFlags::default()).unwrap().attachments()[0].network, "bridge");
    }

    #[test]
    fn links_apply_to_first_network() {
        let first =
            FirstNetworkFlags { links: vec!["db".into(), "/cache:/web/store".into()], ..FirstNetworkFlags::default() };
        let mode = all(&["front", "back"], first).unwrap();
        let links: Vec<_> = mode.attachments()[0].links.iter().map(|(alias, name)| format!("{alias}={name}")).collect();
        assert_eq!((links, mode.attachments()[1].links.len()), (vec!["db=db".to_owned(), "store=cache".into()], 0));
        for (links, expected) in [(&[":x"][..], "expected"), (&["a:x", "b:x"], "twice")] {
            let links = links.iter().map(|link| (*link).to_owned()).collect();
            assert!(
                all(&["front"], FirstNetworkFlags { links, ..FirstNetworkFlags::default() })
                    .unwrap_err()
                    .to_string()
                    .contains(expected)
            );
        }
        let first = FirstNetworkFlags { links: vec!["db".into()], ..FirstNetworkFlags::default() };
        assert!(all(&["host"], first).unwrap_err().to_string().contains("cannot be used with network mode"));
    }

    #[test]
    fn invalid_network_flags_are_rejected() {
        let ip = || FirstNetworkFlags { ip: Some(Ipv4Addr::new(10, 7, 0, 9)), ..FirstNetworkFlags::default() };
        for (values, first, expected) in [
            (&["a", "host"][..], FirstNetworkFlags::default(), "cannot be combined"),
            (&["a", "a"], FirstNetworkFlags::default(), "twice"),
            (&["host"], ip(), "cannot be used with network mode"),
            (&["container:web"], ip(), "cannot be used with network mode"),
            (&["container:"], FirstNetworkFlags::default(), "missing container name"),
            (&["name=a,ip=10.7.0.9"], ip(), "ip is specified twice"),
            (&["ip=10.7.0.9"], FirstNetworkFlags::default(), "missing network name"),
            (&["name=a,colour=red"], FirstNetworkFlags::default(), "colour"),
            (&["name=a,ip=::1"], FirstNetworkFlags::default(), "not an IPv4"),
            (&["name=a,driver-opt=x=y"], FirstNetworkFlags::default(), "x=y"),
            (&["name=a,link-local-ip=10.0.0.1"], FirstNetworkFlags::default(), "not link-local"),
            (&["name=a,mac-address=ff:ff:ff:ff:ff:ff"], FirstNetworkFlags::default(), "invalid MAC address"),
            (&["a", "container:web"], FirstNetworkFlags::default(), "cannot be combined"),
        ] {
            let error = all(values, first).unwrap_err().to_string();
            assert!(error.contains(expected), "{values:?}: {error}");
        }
    }
}
