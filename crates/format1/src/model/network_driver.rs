//! Network drivers (bridge, macvlan, ipvlan) and their options.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::model::endpoint_options::is_valid_interface_name;
use crate::model::logging::parse_go_bool;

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
#[derive(Clone, Default, PartialEq, Eq)]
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
}

/// The layer at which ipvlan demultiplexes traffic for the interfaces of one parent (`linux/if_link.h`).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum IpvlanMode {
    #[default]
    L2,
    L3,
    L3s,
}

/// The isolation between the ipvlan interfaces of one parent.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum IpvlanFlag {
    #[default]
    Bridge,
    Private,
    Vepa,
}

/// The isolation between the macvlan interfaces of one parent (`linux/if_link.h`).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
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
#[derive(Clone, Copy, Default, PartialEq, Eq)]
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
#[derive(Clone, Default, PartialEq, Eq)]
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
