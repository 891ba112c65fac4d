//! Selects the servers to which a container's queries are forwarded, and the namespace from which each is queried.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{ADDRESS, DnsClient};

/// The number of upstream servers that are tried, which is the limit of resolv.conf(5).
const MAX_SERVERS: usize = 3;

/// A server to which queries are forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    pub address: SocketAddr,
    /// The name or index of the container's interface through which a link-local `address` is reached.
    pub zone: Option<String>,
    /// Whether the server is queried from the host's network namespace instead of the container's.
    pub from_host: bool,
}

/// Returns Google's public DNS servers, which Docker uses if the host has no usable server.
pub fn default_servers(has_ipv6: bool) -> impl Iterator<Item = IpAddr> {
    let four = [Ipv4Addr::new(8, 8, 8, 8), Ipv4Addr::new(8, 8, 4, 4)].map(IpAddr::V4);
    let six = [0x8888, 0x8844].map(|last| IpAddr::V6(Ipv6Addr::new(0x2001, 0x4860, 0x4860, 0, 0, 0, 0, last)));
    four.into_iter().chain(six.into_iter().filter(move |_| has_ipv6))
}

impl DnsClient {
    /// Returns the container's upstream servers in order, given the servers in the host's `resolv.conf`.
    ///
    /// Queries leave from the container, so that its routes and firewall apply. The exception is a server of the host
    /// that the container has no way to address. A container without external access does not get such a server,
    /// because it could use the server to send data out (CVE-2024-29018).
    ///
    /// Source: `TransformForIntNS` in moby's `libnetwork/internal/resolvconf`.
    pub fn upstreams(&self, host_servers: &[SocketAddr]) -> Vec<Upstream> {
        let from_container = |address| Upstream { address, zone: None, from_host: false };
        let needs_host = |server: &SocketAddr| match server {
            SocketAddr::V4(server) => server.ip().is_loopback(),
            SocketAddr::V6(server) => server.ip().is_loopback() || server.scope_id() != 0 || !self.has_ipv6,
        };
        let mut servers: Vec<Upstream> = if !self.servers.is_empty() {
            let zones = self.server_zones.iter().cloned().chain(std::iter::repeat(None));
            let own = self.servers.iter().copied().zip(zones).filter(|(address, _)| *address != ADDRESS.into());
            own.map(|(address, zone)| Upstream { address, zone, from_host: false }).collect()
        } else if !host_servers.is_empty() {
            host_servers
                .iter()
                .map(|server| Upstream { address: *server, zone: None, from_host: needs_host(server) })
                .collect()
        } else {
            default_servers(self.has_ipv6).map(|ip| from_container(SocketAddr::new(ip, ADDRESS.port()))).collect()
        };

        servers.retain(|server| self.has_egress || !server.from_host);
        servers.truncate(MAX_SERVERS);
        servers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(servers: &[&str]) -> Vec<SocketAddr> {
        servers.iter().map(|server| format!("{server}:53").parse().unwrap()).collect()
    }

    fn describe(client: &DnsClient, host_servers: &[&str]) -> String {
        let one = |server: &Upstream| format!("{}{}", if server.from_host { "host/" } else { "" }, server.address.ip());
        client.upstreams(&parse(host_servers)).iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_servers_that_the_container_cannot_address_are_queried_from_the_host() {
        let client = DnsClient { has_egress: true, ..DnsClient::default() };
        let host = ["127.0.0.53", "192.0.2.1", "[2001:db8::1]"];
        assert_eq!(describe(&client, &host), "host/127.0.0.53 192.0.2.1 host/2001:db8::1");
        assert_eq!(describe(&client, &[]), "8.8.8.8 8.8.4.4");
        let dual_stack = DnsClient { has_ipv6: true, ..client.clone() };
        assert_eq!(describe(&dual_stack, &["[2001:db8::1]", "[fe80::1%2]"]), "2001:db8::1 host/fe80::1");
        let own = DnsClient { servers: parse(&["127.0.0.11", "127.0.0.1"]), ..client };
        assert_eq!(describe(&own, &host), "127.0.0.1");
    }

    #[test]
    fn container_without_external_access_never_queries_from_the_host() {
        assert_eq!(describe(&DnsClient::default(), &["127.0.0.53", "192.0.2.1", "[2001:db8::1]"]), "192.0.2.1");
    }
}
