//! The listen, advertise and data path addresses of a cluster node. The user may give a network interface instead of an
//! address, and the interface's address may change.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use serde::{Deserialize, Serialize};
use tonic::Status;

/// The default cluster port, as in Docker Swarm.
pub const PORT: u16 = model::CLUSTER_PORT;

/// Node addresses as the user specified them: each is an IP address, a network interface name, or empty if not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSpec {
    /// The address that other nodes connect to, with an optional port.
    pub advertise: String,
    /// The address that the cluster listener binds to, with an optional port number.
    pub listen: String,
    /// The address for container traffic from other nodes, without a port.
    pub data_path: String,
}

/// The address flags resolved against this machine's current network configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// The address that the node listens on.
    pub listen: SocketAddr,
    /// The address that other nodes connect to.
    pub advertised: SocketAddr,
    /// The address for container traffic from other nodes, if it differs from the advertised address.
    pub data_path: Option<IpAddr>,
}

impl AddressSpec {
    /// Creates the flags from the fields of a request.
    pub(super) fn new(listen: String, advertise: String, data_path: String) -> Self {
        Self { advertise, listen, data_path }
    }

    /// Merges the addresses of a request with the daemon's own flags, which apply to every cluster that the node joins.
    ///
    /// # Errors
    /// Fails if both specify the same address with different values.
    pub(super) fn merge_daemon_flags(self, flags: &Self) -> Result<Self, Status> {
        let merge = |flag: &str, given: String, by_daemon: &String| match (given.is_empty(), by_daemon.is_empty()) {
            (_, true) => Ok(given),
            (true, false) => Ok(by_daemon.clone()),
            (false, false) if given == *by_daemon => Ok(given),
            (false, false) => Err(Status::invalid_argument(format!(
                "this node's daemon was started with {flag} {by_daemon}, which applies to every cluster: omit {flag} from this command"
            ))),
        };

        Ok(Self {
            listen: merge("--listen-addr", self.listen, &flags.listen)?,
            advertise: merge("--advertise-addr", self.advertise, &flags.advertise)?,
            data_path: merge("--data-path-addr", self.data_path, &flags.data_path)?,
        })
    }

    /// Returns these flags with each value that is set in `later` overriding the current one.
    pub(super) fn overridden_by(self, later: &Self) -> Self {
        let merge = |before: String, later: &String| if later.is_empty() { before } else { later.clone() };
        Self {
            listen: merge(self.listen, &later.listen),
            advertise: merge(self.advertise, &later.advertise),
            data_path: merge(self.data_path, &later.data_path),
        }
    }

    /// Resolves the flags to addresses.
    ///
    /// If there is neither an advertise address nor a specific listen address, advertises the first of these that
    /// exists: the previous address `before`, if this machine still has it; the source address of the route to
    /// `managers`; the source address of the default route.
    pub(super) fn resolve(&self, managers: &[SocketAddr], before: Option<IpAddr>) -> Result<Addresses, Status> {
        let (host, port) = parse_host_port("--listen-addr", &self.listen)?;
        let mut listen = SocketAddr::new(host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port.unwrap_or(PORT));
        let advertised = match self.advertise.as_str() {
            "" if !listen.ip().is_unspecified() => listen,
            "" => {
                let found = before
                    .filter(|ip| is_local_address(*ip))
                    .or_else(|| source_towards(managers))
                    .or_else(default_route_source);
                let none = "could not choose an address to advertise because this machine has no default route: specify one with --advertise-addr";
                SocketAddr::new(found.ok_or_else(|| Status::failed_precondition(none))?, listen.port())
            }
            given => {
                let (host, port) = parse_host_port("--advertise-addr", given)?;
                let host = host.filter(|ip| !ip.is_unspecified()).ok_or_else(|| {
                    Status::invalid_argument(format!(
                        "--advertise-addr must be an address that other nodes can reach, not {given}"
                    ))
                })?;
                // The advertised port defaults to the listen port.
                SocketAddr::new(host, port.unwrap_or(listen.port()))
            }
        };

        // As in Docker, 0.0.0.0 stands for all addresses, so it must include the advertised one.
        if listen.ip().is_unspecified() && advertised.is_ipv6() {
            listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }

        if listen.port() == 0 || advertised.port() == 0 {
            let reason =
                "other nodes cannot connect to port 0: omit the port, or specify another one with --listen-addr";
            return Err(Status::invalid_argument(reason));
        }

        let data_path = match parse_host_port("--data-path-addr", &self.data_path)? {
            (None, None) => None,
            (Some(host), None) if !host.is_unspecified() => Some(host),
            _ => {
                let given = &self.data_path;
                return Err(Status::invalid_argument(format!(
                    "invalid value {given:?} for --data-path-addr: expected an IP address or a network interface of this machine, without a port"
                )));
            }
        };
        Ok(Addresses { listen, advertised, data_path })
    }
}

impl Addresses {
    /// Returns a warning if this machine lacks the advertised address, as it does behind NAT, or else an empty string.
    ///
    /// # Errors
    /// As in Docker, such an address needs a listen address, unless the machine has only one address.
    pub(super) fn check_advertised(&self) -> Result<String, Status> {
        let ip = self.advertised.ip();
        if ip.is_loopback() || is_local_address(ip) {
            return Ok(String::new());
        }

        let physical = net::netlink::physical_addresses().map_err(|error| Status::internal(error.to_string()))?;
        let own = if physical.is_empty() { default_route_source() } else { interface_address(&physical).ok() };
        match Some(self.listen.ip()).filter(|ip| !ip.is_unspecified()).or(own) {
            Some(own) => Ok(format!(
                "{ip} is not an address of this machine: other nodes can join only if it is forwarded to {own}"
            )),
            None => Err(Status::invalid_argument(format!(
                "must specify a listening address because the address to advertise, {ip}, is not an address of this machine: correct --advertise-addr, or add --listen-addr if the machine is behind NAT"
            ))),
        }
    }
}

/// Parses a manager's `ADDRESS[:PORT]`. The CLI has already resolved host names.
pub fn parse_manager(text: &str) -> Result<SocketAddr, Status> {
    let bare = || text.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| SocketAddr::new(ip, PORT));
    text.parse().or_else(|_| bare()).map_err(|_| {
        Status::invalid_argument(format!("invalid value {text:?} for the manager's address: expected ADDRESS[:PORT]"))
    })
}

/// Parses `HOST[:PORT]`, where both parts are optional and `HOST` is an IP address or a network interface.
fn parse_host_port(flag: &str, text: &str) -> Result<(Option<IpAddr>, Option<u16>), Status> {
    let invalid = |reason: &str| Status::invalid_argument(format!("invalid value {text:?} for {flag}: {reason}"));
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok((Some(address.ip()), Some(address.port())));
    }
    if let Ok(ip) = text.trim_matches(['[', ']']).parse() {
        return Ok((Some(ip), None));
    }

    let (host, port) = match text.rsplit_once(':') {
        None => (text, None),
        Some((host, port)) => (host, Some(port.parse().map_err(|_| invalid("the port must be a number up to 65535"))?)),
    };
    if host.is_empty() {
        return Ok((None, port));
    }

    let found = net::netlink::device_addresses(host).map_err(|error| Status::internal(error.to_string()))?;
    let found = found.ok_or_else(|| invalid("not an IP address or the name of a network interface on this machine"))?;
    Ok((Some(interface_address(&found).map_err(|reason| invalid(&reason))?), port))
}

/// Selects one of an interface's addresses, preferring IPv4 over IPv6. Fails if the interface has several addresses of
/// that family.
fn interface_address(addresses: &[IpAddr]) -> Result<IpAddr, String> {
    let is_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(six) if six.is_unicast_link_local());
    for family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
        let mut found = addresses.iter().filter(|ip| family(ip) && !is_local(ip));
        match (found.next(), found.next()) {
            (Some(ip), None) => return Ok(*ip),
            (Some(merge), Some(other)) => {
                return Err(format!("the interface has multiple addresses ({merge}, {other}): specify one of them"));
            }
            (None, _) => {}
        }
    }
    Err("the interface has no address that other nodes can reach".into())
}

/// Returns whether `ip` is assigned to this machine. Returns `true` if the kernel cannot be queried, so that the node
/// keeps its address.
pub fn is_local_address(ip: IpAddr) -> bool {
    net::netlink::local_addresses().map_or(true, |own| own.contains(&ip))
}

/// Returns the source address that this machine would use for the first routable address in `addresses`. Sends no
/// packets.
fn source_towards(addresses: &[SocketAddr]) -> Option<IpAddr> {
    addresses.iter().find_map(|address| {
        let own = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(own).ok()?;
        socket.connect(address).ok()?;
        socket.local_addr().ok().map(|address| address.ip())
    })
}

/// Returns the address to listen on outside a cluster: `::` if the only default route is for IPv6, or else `0.0.0.0`.
pub fn any_address() -> IpAddr {
    match default_route_source() {
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Returns the source address of the default route.
pub fn default_route_source() -> Option<IpAddr> {
    // Documentation addresses (RFC 5737, RFC 3849) are never assigned, so they match the default route.
    source_towards(&["192.0.2.1:9".parse().ok()?, "[2001:db8::1]:9".parse().ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address_flags(listen: &str, advertise: &str) -> AddressSpec {
        AddressSpec { listen: listen.into(), advertise: advertise.into(), data_path: String::new() }
    }

    #[test]
    fn missing_ports_and_addresses_get_defaults() {
        let find = |listen: &str, advertise: &str| address_flags(listen, advertise).resolve(&[], None);
        let shown = |listen: &str, advertise: &str| {
            find(listen, advertise).map(|found| format!("{} {}", found.listen, found.advertised)).unwrap()
        };
        assert_eq!(shown("10.0.0.1", ""), "10.0.0.1:2377 10.0.0.1:2377");
        assert_eq!(shown("10.0.0.1:99", ""), "10.0.0.1:99 10.0.0.1:99");
        assert_eq!(shown(":99", "10.0.0.1"), "0.0.0.0:99 10.0.0.1:99");
        assert_eq!(shown("", "10.0.0.1:7"), "0.0.0.0:2377 10.0.0.1:7");
        assert_eq!(shown("", "fd00::1"), "[::]:2377 [fd00::1]:2377");
        assert_eq!(shown("0.0.0.0:99", "fd00::1"), "[::]:99 [fd00::1]:99");
        assert_eq!(shown("fd00::1", ""), "[fd00::1]:2377 [fd00::1]:2377");
        assert_eq!(shown("[fd00::1]:99", ""), "[fd00::1]:99 [fd00::1]:99");

        for (listen, advertise, expected) in [
            ("nowhere0", "", "nowhere0"),
            ("", "0.0.0.0", "other nodes can reach"),
            ("", ":9", "other nodes can reach"),
            ("lo:x", "", "port"),
            ("10.0.0.1:0", "", "port 0"),
            ("", "10.0.0.1:0", "port 0"),
        ] {
            assert!(find(listen, advertise).unwrap_err().message().contains(expected), "{listen} {advertise}");
        }

        let data_path =
            |text: &str| AddressSpec { data_path: text.into(), ..address_flags("10.0.0.1", "") }.resolve(&[], None);
        assert_eq!(data_path("10.0.0.9").unwrap().data_path, Some("10.0.0.9".parse().unwrap()));
        assert!(data_path("10.0.0.9:1").is_err());
        assert!(data_path("0.0.0.0").is_err());
    }

    #[test]
    fn interface_resolves_to_its_single_address() {
        let choose = |addresses: &[&str]| {
            interface_address(&addresses.iter().map(|ip| ip.parse().unwrap()).collect::<Vec<_>>())
                .map(|ip| ip.to_string())
        };
        assert_eq!(choose(&["fe80::1", "fd00::1", "10.0.0.1"]).unwrap(), "10.0.0.1");
        assert_eq!(choose(&["fe80::1", "fd00::1"]).unwrap(), "fd00::1");
        assert!(choose(&["10.0.0.1", "10.0.0.2"]).unwrap_err().contains("10.0.0.2"));
        assert!(choose(&["fe80::1"]).is_err());
        assert!(choose(&[]).is_err());
    }

    #[test]
    fn previous_address_is_reused_while_still_local() {
        let own: IpAddr = "127.0.0.1".parse().unwrap();
        let gone: IpAddr = "192.0.2.7".parse().unwrap();
        let near = ["127.0.0.9:1".parse().unwrap()];
        let found = |before| address_flags("", "").resolve(&near, before).unwrap().advertised.ip();
        assert_eq!((found(Some(own)), found(Some(gone)), found(None)), (own, own, own));
        assert_eq!(
            address_flags("", "192.0.2.7").resolve(&near, Some(own)).unwrap().advertised.ip(),
            gone,
            "an explicit address takes precedence"
        );
    }

    #[test]
    fn daemon_address_flags_are_merged_into_requests_and_conflicts_rejected() {
        let flags = address_flags("", "eth0");
        assert_eq!(address_flags(":9", "").merge_daemon_flags(&flags).unwrap(), address_flags(":9", "eth0"));
        assert!(address_flags("", "10.0.0.1").merge_daemon_flags(&flags).unwrap_err().message().contains("eth0"));
        assert_eq!(address_flags(":9", "10.0.0.1").overridden_by(&flags), address_flags(":9", "eth0"));
    }
}
