//! Network drivers (bridge, macvlan, ipvlan) and their options.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{is_valid_interface_name, parse_go_bool};

const MTU: &str = "com.docker.network.driver.mtu";
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const ICC: &str = "com.docker.network.bridge.enable_icc";
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
const PARENT: &str = "parent";
const MACVLAN_MODE: &str = "macvlan_mode";
const IPVLAN_MODE: &str = "ipvlan_mode";
const IPVLAN_FLAG: &str = "ipvlan_flag";
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
const DEFAULT_BRIDGE: &str = "com.docker.network.bridge.default_bridge";
const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
const GATEWAY_MODE_V4: &str = "com.docker.network.bridge.gateway_mode_ipv4";
const GATEWAY_MODE_V6: &str = "com.docker.network.bridge.gateway_mode_ipv6";
const INHIBIT_IPV4: &str = "com.docker.network.bridge.inhibit_ipv4";
const ENCRYPTED: &str = "encrypted";

/// The mechanism that connects containers to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NetworkDriver {
    /// An overlay network: each container has a veth pair, and the nodes route between them.
    #[default]
    Routed,
    /// A local network: all containers are attached to one Linux bridge.
    Bridge {
        /// The name of the bridge interface. If `None`, Orca generates one.
        name: Option<String>,
    },
    /// Each container has a macvlan interface on a host interface, and is part of that interface's network.
    Macvlan {
        /// The parent interface on the host. If it has the form `NAME.ID` and does not exist, it is created as a VLAN
        /// subinterface of `NAME`.
        parent: String,
        mode: MacvlanMode,
    },
    /// Like `Macvlan`, but the containers share the MAC address of the host interface.
    Ipvlan {
        /// The host interface, as for `Macvlan`.
        parent: String,
        mode: IpvlanMode,
        flag: IpvlanFlag,
    },
}

impl NetworkDriver {
    /// Returns the parent interface of a macvlan or ipvlan network. Container traffic on such a network bypasses the
    /// host.
    pub fn parent(&self) -> Option<&str> {
        match self {
            Self::Routed | Self::Bridge { .. } => None,
            Self::Macvlan { parent, .. } | Self::Ipvlan { parent, .. } => Some(parent),
        }
    }

    /// Returns whether ipvlan routes the traffic (L3 modes), so that containers need no gateway on the link.
    pub const fn is_ipvlan_l3(&self) -> bool {
        matches!(self, Self::Ipvlan { mode: IpvlanMode::L3 | IpvlanMode::L3s, .. })
    }
}

/// The layer at which ipvlan demultiplexes traffic for the interfaces of one parent (`linux/if_link.h`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IpvlanMode {
    #[default]
    L2,
    L3,
    L3s,
}

/// The isolation between the ipvlan interfaces of one parent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IpvlanFlag {
    #[default]
    Bridge,
    Private,
    Vepa,
}

/// The isolation between the macvlan interfaces of one parent (`linux/if_link.h`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MacvlanMode {
    Private,
    Vepa,
    #[default]
    Bridge,
    Passthru,
}

/// How the host connects one subnet of a bridge network to other machines.
///
/// Source: <https://docs.docker.com/engine/network/port-publishing/#gateway-modes>
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GatewayMode {
    /// Outbound traffic is masqueraded, and containers are reached only through the host's published ports.
    #[default]
    Nat,
    /// Like `Nat`, but all ports are also open at the containers' addresses.
    NatUnprotected,
    /// Nothing is masqueraded, and published ports are also open at the containers' addresses.
    Routed,
    /// The host has no address in the subnet. Only for internal networks.
    Isolated,
}

impl GatewayMode {
    fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "nat" => Ok(Self::Nat),
            "nat-unprotected" => Ok(Self::NatUnprotected),
            "routed" => Ok(Self::Routed),
            "isolated" => Ok(Self::Isolated),
            _ => Err("expected nat, nat-unprotected, routed or isolated"),
        }
    }
}

/// The parsed driver options of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DriverOptions {
    pub link: NetworkDriver,
    /// The MTU in bytes.
    pub mtu: Option<u32>,
    /// Whether inter-container communication is disabled, except through published ports.
    pub disable_icc: bool,
    /// Whether outbound traffic keeps its source address instead of being masqueraded.
    pub disable_masquerade: bool,
    /// The default host address for published ports.
    pub host_binding: Option<IpAddr>,
    /// The prefix of the containers' interface names, instead of `eth`.
    pub interface_prefix: Option<String>,
    pub gateway_mode_v4: GatewayMode,
    pub gateway_mode_v6: GatewayMode,
    /// Whether the IPv4 gateway address is left to another device instead of being assigned to the bridge.
    pub inhibit_ipv4: bool,
    /// The keys of the options that have no effect. Docker accepts any key, so callers only warn about them.
    pub ignored: Vec<String>,
}

/// The error returned for an invalid network driver option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("option {key}={value} is not supported: {reason}")]
pub struct DriverOptionError {
    pub key: String,
    pub value: String,
    /// The reason for the rejection, or the expected value.
    pub reason: &'static str,
}

impl DriverOptions {
    /// Parses the options of a local network, whose driver defaults to `bridge`.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_local(driver: &str, options: &BTreeMap<String, String>) -> Result<Self, DriverOptionError> {
        Self::parse(if driver.is_empty() { "bridge" } else { driver }, options)
    }

    /// Parses the options of a network driver. An empty `driver` is the managers' default, `overlay`.
    ///
    /// # Errors
    /// Returns an error that names the first option that has an invalid value.
    pub fn parse(driver: &str, options: &BTreeMap<String, String>) -> Result<Self, DriverOptionError> {
        let mut parsed = Self::default();
        if driver == "bridge" {
            parsed.link = NetworkDriver::Bridge { name: None };
        }
        if driver == "macvlan" {
            parsed.link = NetworkDriver::Macvlan { parent: String::new(), mode: MacvlanMode::default() };
        }

        if driver == "ipvlan" {
            let (mode, flag) = Default::default();
            parsed.link = NetworkDriver::Ipvlan { parent: String::new(), mode, flag };
        }

        for (key, value) in options {
            let reject = |reason| DriverOptionError { key: key.clone(), value: value.clone(), reason };
            parsed.set_option(key, value).map_err(reject)?;
        }

        match &parsed.link {
            link if link.parent() == Some("") => {
                let reason = "this driver requires a parent interface on the host, such as parent=eth0";
                Err(DriverOptionError { key: PARENT.into(), value: String::new(), reason })
            }
            _ => Ok(parsed),
        }
    }

    /// Checks the options against the network's `internal` setting, and returns them.
    ///
    /// # Errors
    /// Fails if a gateway mode is `isolated` and the network is not internal.
    pub fn check_internal(self, internal: bool) -> Result<Self, DriverOptionError> {
        for (key, mode) in [(GATEWAY_MODE_V4, self.gateway_mode_v4), (GATEWAY_MODE_V6, self.gateway_mode_v6)] {
            if mode == GatewayMode::Isolated && !internal {
                let reason = "this mode can only be used for an internal network";
                return Err(DriverOptionError { key: key.into(), value: "isolated".into(), reason });
            }
        }
        Ok(self)
    }

    /// Checks that the options can apply to a swarm network.
    ///
    /// # Errors
    /// Fails if a bridge has a default host address. Ignoring it would publish a service on all addresses.
    pub fn check_swarm(self) -> Result<(), DriverOptionError> {
        match self.host_binding.filter(|_| self.link != NetworkDriver::Routed) {
            None => Ok(()),
            Some(address) => {
                let reason = "a swarm network has no default host address; set the address on each port";
                Err(DriverOptionError { key: HOST_BINDING.into(), value: address.to_string(), reason })
            }
        }
    }

    /// Returns the options of a node's default network, as Docker lists them.
    pub fn of_default_bridge(
        name: Option<String>,
        mtu: u32,
        icc: bool,
        masquerade: bool,
        host_binding: IpAddr,
    ) -> BTreeMap<String, String> {
        let options = [
            (DEFAULT_BRIDGE, true.to_string()),
            (MTU, mtu.to_string()),
            (ICC, icc.to_string()),
            (MASQUERADE, masquerade.to_string()),
            (HOST_BINDING, host_binding.to_string()),
        ];
        let name = name.map(|name| (BRIDGE_NAME, name));
        options.into_iter().chain(name).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn set_option(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let flag = || parse_go_bool(value).ok_or("expected true or false");
        if let NetworkDriver::Macvlan { parent, mode } = &mut self.link {
            match key {
                PARENT if is_valid_interface_name(value) => value.clone_into(parent),
                PARENT => return Err("expected an interface name"),
                MACVLAN_MODE => {
                    *mode = match value {
                        "private" => MacvlanMode::Private,
                        "vepa" => MacvlanMode::Vepa,
                        "bridge" => MacvlanMode::Bridge,
                        "passthru" => MacvlanMode::Passthru,
                        _ => return Err("expected bridge, private, vepa or passthru"),
                    }
                }
                _ => self.ignored.push(key.to_owned()),
            }
            return Ok(());
        }

        if let NetworkDriver::Ipvlan { parent, mode, flag } = &mut self.link {
            match (key, value) {
                (PARENT, _) if is_valid_interface_name(value) => value.clone_into(parent),
                (PARENT, _) => return Err("expected an interface name"),
                (IPVLAN_MODE, "l2") => *mode = IpvlanMode::L2,
                (IPVLAN_MODE, "l3") => *mode = IpvlanMode::L3,
                (IPVLAN_MODE, "l3s") => *mode = IpvlanMode::L3s,
                (IPVLAN_MODE, _) => return Err("expected l2, l3 or l3s"),
                (IPVLAN_FLAG, "bridge") => *flag = IpvlanFlag::Bridge,
                (IPVLAN_FLAG, "private") => *flag = IpvlanFlag::Private,
                (IPVLAN_FLAG, "vepa") => *flag = IpvlanFlag::Vepa,
                (IPVLAN_FLAG, _) => return Err("expected bridge, private or vepa"),
                _ => self.ignored.push(key.to_owned()),
            }
            return Ok(());
        }

        let is_bridge = matches!(self.link, NetworkDriver::Bridge { .. });
        match key {
            GATEWAY_MODE_V4 if is_bridge => self.gateway_mode_v4 = GatewayMode::parse(value)?,
            GATEWAY_MODE_V6 if is_bridge => self.gateway_mode_v6 = GatewayMode::parse(value)?,
            INHIBIT_IPV4 if is_bridge => self.inhibit_ipv4 = flag()?,
            INTERFACE_PREFIX if is_bridge => {
                if !is_valid_interface_name(&format!("{value}0")) {
                    return Err("expected at most 14 letters, digits, '-', '_' or '.'");
                }
                self.interface_prefix = (!value.is_empty()).then(|| value.to_owned());
            }
            MTU if value == "0" => self.mtu = None,
            MTU => {
                let mtu = value.parse().ok().filter(|mtu| (68..=65_535).contains(mtu));
                self.mtu = Some(mtu.ok_or("expected a number from 68 to 65535")?);
            }
            ICC => self.disable_icc = !flag()?,
            MASQUERADE => self.disable_masquerade = !flag()?,
            HOST_BINDING => {
                let address = value.parse().ok().filter(IpAddr::is_ipv4);
                // As in Docker, 0.0.0.0 is the default, which also publishes ports on IPv6.
                self.host_binding = Some(address.ok_or("expected an IPv4 address")?).filter(|it| !it.is_unspecified());
            }
            BRIDGE_NAME if is_valid_interface_name(value) => {
                // As in Docker, an overlay network ignores this option.
                if let NetworkDriver::Bridge { name } = &mut self.link {
                    *name = Some(value.to_owned());
                }
            }
            // Traffic between nodes is always encrypted. Docker also ignores the value of this option.
            ENCRYPTED => {}
            BRIDGE_NAME => return Err("expected an interface name of 1 to 15 letters, digits, '-', '_' or '.'"),
            // Docker marks its default network with this option.
            DEFAULT_BRIDGE => {}
            _ => self.ignored.push(key.to_owned()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(driver: &str, options: &[(&str, &str)]) -> Result<DriverOptions, DriverOptionError> {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        DriverOptions::parse(driver, &options)
    }

    #[test]
    fn driver_options_are_parsed_and_errors_name_the_option() {
        let parsed = parse("", &[(MTU, "1400"), (ICC, "false"), (MASQUERADE, "false"), (HOST_BINDING, "127.0.0.1")]);
        let expected = DriverOptions {
            link: NetworkDriver::Routed,
            mtu: Some(1400),
            disable_icc: true,
            disable_masquerade: true,
            host_binding: Some([127, 0, 0, 1].into()),
            ..DriverOptions::default()
        };
        assert_eq!(parsed, Ok(expected));

        for encrypted in ["", "true", "false"] {
            let no_op = [(ICC, "true"), (MASQUERADE, "true"), (BRIDGE_NAME, "br7"), (ENCRYPTED, encrypted)];
            assert_eq!(parse("overlay", &no_op), Ok(DriverOptions::default()));
        }

        for (key, value) in [(MTU, "7"), (ICC, "yes"), (HOST_BINDING, "::1"), (BRIDGE_NAME, "a bridge")] {
            assert!(parse("", &[(key, value)]).unwrap_err().to_string().contains(key), "{key}");
        }
    }

    #[test]
    fn gateway_modes_apply_to_bridges_and_isolated_needs_an_internal_network() {
        let options = [(GATEWAY_MODE_V4, "routed"), (GATEWAY_MODE_V6, "isolated")];
        let parsed = parse("bridge", &options).unwrap().check_internal(true).unwrap();
        assert_eq!((parsed.gateway_mode_v4, parsed.gateway_mode_v6), (GatewayMode::Routed, GatewayMode::Isolated));
        assert_eq!(parsed.check_internal(false).unwrap_err().key, GATEWAY_MODE_V6);
        assert_eq!(parse("overlay", &options).unwrap().ignored.len(), 2);
        assert!(parse("bridge", &[(GATEWAY_MODE_V4, "open")]).is_err());
    }

    #[test]
    fn unknown_options_are_reported_as_ignored() {
        assert_eq!(parse("", &[("colour", "red"), (ICC, "1"), (PARENT, "eth0")]).unwrap().ignored, ["colour", PARENT]);
        assert_eq!(parse("macvlan", &[(PARENT, "eth0"), (MTU, "1400")]).unwrap().ignored, [MTU]);
        assert_eq!(parse("ipvlan", &[(PARENT, "eth0"), (MACVLAN_MODE, "vepa")]).unwrap().ignored, [MACVLAN_MODE]);
    }

    #[test]
    fn driver_and_options_select_link_type() {
        let link = |driver, options: &[(&str, &str)]| parse(driver, options).map(|parsed| parsed.link);
        assert_eq!(link("bridge", &[(ICC, "false")]), Ok(NetworkDriver::Bridge { name: None }));
        let named = NetworkDriver::Bridge { name: Some("br7".into()) };
        assert_eq!(link("bridge", &[(BRIDGE_NAME, "br7")]), Ok(named));

        let macvlan = |mode| Ok(NetworkDriver::Macvlan { parent: "eth0.7".into(), mode });
        assert_eq!(link("macvlan", &[(PARENT, "eth0.7")]), macvlan(MacvlanMode::Bridge));
        assert_eq!(link("macvlan", &[(PARENT, "eth0.7"), (MACVLAN_MODE, "vepa")]), macvlan(MacvlanMode::Vepa));
        let ipvlan = |mode, flag| Ok(NetworkDriver::Ipvlan { parent: "eth0.7".into(), mode, flag });
        assert_eq!(link("ipvlan", &[(PARENT, "eth0.7")]), ipvlan(IpvlanMode::L2, IpvlanFlag::Bridge));

        let options = [(PARENT, "eth0.7"), (IPVLAN_MODE, "l3s"), (IPVLAN_FLAG, "vepa")];
        assert_eq!(link("ipvlan", &options), ipvlan(IpvlanMode::L3s, IpvlanFlag::Vepa));
        for (driver, options, expected_text) in [
            ("ipvlan", &[][..], "parent=eth0"),
            ("ipvlan", &[(PARENT, "eth0"), (IPVLAN_MODE, "l4")], "ipvlan_mode"),
            ("ipvlan", &[(PARENT, "eth0"), (IPVLAN_FLAG, "odd")], "ipvlan_flag"),
            ("macvlan", &[][..], "parent=eth0"),
            ("macvlan", &[(PARENT, "eth0"), (MACVLAN_MODE, "odd")], "macvlan_mode"),
        ] {
            assert!(link(driver, options).unwrap_err().to_string().contains(expected_text), "{expected_text}");
        }
    }
}
