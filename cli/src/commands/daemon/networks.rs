//! The daemon's flags for local networks. They have the names and meanings of dockerd's flags.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use clap::{ArgAction, Args};
use model::ipam::{AddressSpace, DefaultBridge, LocalNetworkConfig, check_routable, default_pools};
use model::{AddressPool, DnsConfig, DriverOptions, IpSubnet, NameServer};

use crate::compat::go_bool;
use crate::error::{Error, Result};

/// The MTU of the default network, in bytes.
const DEFAULT_MTU: u32 = 1500;

/// Network options of the daemon
#[derive(Debug, Args)]
pub struct NetworkArgs {
    /// Address pool for local networks, such as base=10.30.0.0/16,size=24 [default: 172.17.0.0/16 to 172.31.0.0/16,
    /// then 192.168.0.0/16 in /20 subnets]
    #[arg(long, global = true, value_name = "base=SUBNET,size=PREFIX", value_parser = parse_pool)]
    default_address_pool: Vec<AddressPool>,
    /// Default driver option for new bridge networks
    #[arg(long, global = true, value_name = "bridge=KEY=VALUE", value_parser = parse_default_option)]
    default_network_opt: Vec<(String, String)>,
    /// Gateway address and prefix length of the default network, such as 172.17.0.1/16
    #[arg(long, global = true, value_name = "ADDRESS/PREFIX", value_parser = parse_bip)]
    bip: Option<(IpAddr, IpSubnet)>,
    /// IPv4 range for containers on the default network
    #[arg(long, global = true, value_name = "SUBNET")]
    fixed_cidr: Option<IpSubnet>,
    /// Enable IPv6 on the default network
    #[arg(long, global = true)]
    ipv6: bool,
    /// IPv6 subnet of the default network, with --ipv6
    #[arg(long, global = true, value_name = "SUBNET")]
    fixed_cidr_v6: Option<IpSubnet>,
    /// IPv4 default gateway of containers on the default network [default: the host]
    #[arg(long, global = true, value_name = "ADDRESS")]
    default_gateway: Option<Ipv4Addr>,
    /// IPv6 default gateway of containers on the default network [default: the host]
    #[arg(long, global = true, value_name = "ADDRESS")]
    default_gateway_v6: Option<Ipv6Addr>,
    /// Name of the bridge that Orca creates for the default network
    #[arg(short, long, global = true, value_name = "NAME", value_parser = parse_bridge)]
    bridge: Option<String>,
    /// MTU of the default network
    #[arg(long, global = true, value_name = "BYTES", default_value_t = DEFAULT_MTU, value_parser = clap::value_parser!(u32).range(68..=65_535))]
    mtu: u32,
    /// Host address for the published ports of containers on the default network
    #[arg(long, global = true, value_name = "ADDRESS", default_value_t = Ipv4Addr::UNSPECIFIED)]
    ip: Ipv4Addr,
    /// Let containers on the default network reach each other
    #[arg(long, global = true, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_bool)]
    icc: bool,
    /// Masquerade the outgoing traffic of the default network
    #[arg(long, global = true, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_bool)]
    ip_masq: bool,
    /// DNS server for containers that do not set one [default: those of the host]
    #[arg(long, global = true, value_name = "ADDRESS", value_delimiter = ',')]
    dns: Vec<NameServer>,
    /// DNS search domain for containers that do not set one [default: those of the host]
    #[arg(long, global = true, value_name = "DOMAIN", value_parser = parse_word)]
    dns_search: Vec<String>,
    /// DNS option for containers that do not set one [default: those of the host]
    #[arg(long, global = true, value_name = "OPTION", value_parser = parse_word)]
    dns_opt: Vec<String>,
    /// Address that host-gateway resolves to in --add-host [default: the gateway of the default network]
    #[arg(long, global = true, value_name = "ADDRESS")]
    host_gateway_ip: Vec<IpAddr>,
}

impl NetworkArgs {
    /// Validates the flags and converts them to the settings for local networks.
    pub fn config(&self) -> Result<LocalNetworkConfig> {
        let invalid = |flag, subnet: IpSubnet, reason: String| Error::Flag { flag, value: subnet.to_string(), reason };
        if let Some(subnet) = self.fixed_cidr_v6.filter(IpSubnet::is_ipv4) {
            return Err(invalid("--fixed-cidr-v6", subnet, "expected an IPv6 subnet".into()));
        }

        if let Some(address) = self.default_gateway_v6.filter(|_| !self.ipv6 || self.fixed_cidr_v6.is_none()) {
            let reason = "it requires --ipv6 and --fixed-cidr-v6".into();
            return Err(Error::Flag { flag: "--default-gateway-v6", value: address.to_string(), reason });
        }

        let router_v4 = self.default_gateway.map(IpAddr::V4);
        let bridge = DefaultBridge {
            address: self.bip,
            range: self.fixed_cidr,
            ipv6: self.ipv6,
            subnet_v6: self.fixed_cidr_v6,
            routers: router_v4.into_iter().chain(self.default_gateway_v6.map(IpAddr::V6)).collect(),
            options: DriverOptions::of_default_bridge(
                self.bridge.clone(),
                self.mtu,
                self.icc,
                self.ip_masq,
                self.ip.into(),
            ),
        };

        let given = self.fixed_cidr.map(|it| ("--fixed-cidr", it)).or(self.bip.map(|(_, it)| ("--bip", it)));
        if let Some((flag, subnet)) = given {
            let space = AddressSpace { pools: default_pools(), ..AddressSpace::default() };
            // Without --bip, the subnet that must contain the default gateway is not known yet.
            let routers = self.bip.and(router_v4).into_iter().collect();
            let ipv4_only = DefaultBridge { ipv6: false, routers, ..bridge.clone() };
            ipv4_only.pools(&[], &space).map_err(|error| invalid(flag, subnet, error.to_string()))?;
        }

        let default_options = self.default_network_opt.iter().cloned().collect();
        Ok(LocalNetworkConfig {
            pools: self.default_address_pool.clone(),
            default_options,
            bridge,
            dns: DnsConfig {
                servers: self.dns.clone(),
                search: self.dns_search.clone(),
                options: self.dns_opt.clone(),
            },
            host_gateways: self.host_gateway_ip.clone(),
        })
    }
}

/// Parses a `--default-address-pool` value.
pub fn parse_pool(text: &str) -> Result<AddressPool, String> {
    const EXPECTED: &str = "expected base=SUBNET,size=PREFIX, such as base=10.30.0.0/16,size=24";
    let mut base = None;
    let mut prefix = None;
    for field in text.to_ascii_lowercase().split(',') {
        match field.split_once('=') {
            Some(("base", value)) => base = Some(value.parse::<IpSubnet>().map_err(|error| error.to_string())?),
            Some(("size", value)) => prefix = value.parse::<u8>().ok(),
            _ => return Err(EXPECTED.into()),
        }
    }

    let (base, prefix) = base.zip(prefix).ok_or(EXPECTED)?;
    check_routable(base).map_err(|error| error.to_string())?;
    match base.block(prefix, 0) {
        Some(subnet) if subnet.size() >= 4 => Ok(AddressPool { base, prefix }),
        _ => Err(format!("{base} cannot be divided into /{prefix} subnets of at least 4 addresses")),
    }
}

fn parse_default_option(text: &str) -> Result<(String, String), String> {
    let option = text.strip_prefix("bridge=").and_then(|option| option.split_once('='));
    let (key, value) = option.ok_or("expected bridge=KEY=VALUE")?;
    let option = (key.to_owned(), value.to_owned());
    DriverOptions::parse("bridge", &[option.clone()].into()).map_err(|error| error.to_string())?;
    Ok(option)
}

/// Parses a value that is written to `resolv.conf` as one word.
fn parse_word(text: &str) -> Result<String, &'static str> {
    let is_word = !text.is_empty() && !text.contains(char::is_whitespace);
    is_word.then(|| text.to_owned()).ok_or("expected one value without spaces; repeat the flag for more values")
}

fn parse_bridge(text: &str) -> Result<String, &'static str> {
    match text {
        "none" => {
            Err("services without a network need the default network; start containers with --network none instead")
        }
        name if model::is_valid_interface_name(name) => Ok(name.to_owned()),
        _ => Err("expected an interface name of 1 to 15 letters, digits, '-', '_' or '.'"),
    }
}

fn parse_bip(text: &str) -> Result<(IpAddr, IpSubnet), &'static str> {
    let gateway = text.split_once('/').and_then(|(address, _)| address.parse().ok()).filter(IpAddr::is_ipv4);
    gateway.zip(text.parse().ok()).ok_or("expected an IPv4 address and a prefix length, such as 172.17.0.1/16")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Daemon {
        #[command(flatten)]
        networks: NetworkArgs,
    }

    fn parse(args: &[&str]) -> Option<NetworkArgs> {
        let networks = Daemon::try_parse_from([&["daemon"], args].concat()).ok()?.networks;
        networks.config().is_ok().then_some(networks)
    }

    #[test]
    fn valid_flags_are_accepted() {
        let all = [
            "--default-address-pool=base=10.30.0.0/16,size=24",
            "--default-network-opt=bridge=com.docker.network.driver.mtu=1300",
            "--bip=10.7.0.5/24",
            "--fixed-cidr=10.7.0.128/25",
            "--ipv6",
            "--fixed-cidr-v6=fd00:7::/64",
            "--default-gateway=10.7.0.9",
            "--default-gateway-v6=fd00:7::9",
            "--bridge=docker0",
            "--mtu=1400",
            "--ip=127.0.0.1",
            "--icc=false",
            "--ip-masq=false",
            "--dns=fe80::1%eth0",
            "--dns-search=example.com",
            "--dns-opt=ndots:2",
            "--host-gateway-ip=192.0.2.1",
        ];
        assert!(parse(&all).is_some());
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for args in [
            &["--default-address-pool=base=10.30.0.0/16"][..],
            &["--default-address-pool=base=10.30.0.0/16,size=8"],
            &["--default-address-pool=base=10.30.0.0/16,size=32"],
            &["--default-address-pool=base=0.0.0.0/0,size=24"],
            &["--default-network-opt=bridge=com.docker.network.driver.mtu=big"],
            &["--bip=10.7.0.0/24"],
            &["--dns-search=a b"],
            &["--bridge=none"],
            &["--ipv6", "--default-gateway-v6=fd00:7::9"],
            &["--bip=10.7.0.1/24", "--default-gateway=10.8.0.1"],
            &["--bip=10.7.0.1/24", "--default-gateway=10.7.0.255"],
            &["--bip=fd00:7::1/64"],
            &["--bip=10.7.0.1/24", "--fixed-cidr=10.8.0.0/24"],
            &["--fixed-cidr=fd00:7::/64"],
            &["--fixed-cidr-v6=10.7.0.0/24"],
        ] {
            assert!(parse(args).is_none(), "{args:?}");
        }
    }
}
