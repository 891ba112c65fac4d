//! Per-attachment settings of a container's network interface: endpoint driver options and link-local addresses.

use std::net::IpAddr;

/// The placeholder for the interface name in a sysctl key.
const IFNAME_PLACEHOLDER: &str = "IFNAME";

/// An invalid option or address of a network endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointOptionError {
    #[error("invalid interface sysctl {0:?}: expected net.{{ipv4,ipv6,mpls}}.{{conf,neigh}}.IFNAME.NAME")]
    SysctlKey(String),
    #[error("invalid value {value:?} for {key}")]
    SysctlValue { key: String, value: String },
    #[error("{0} is not link-local: expected an address in 169.254.0.0/16 or fe80::/64")]
    NotLinkLocal(IpAddr),
    #[error("{0} is reserved for the default gateway of containers")]
    GatewayAddress(IpAddr),
}

/// Returns whether `name` is a valid network interface name.
pub fn is_valid_interface_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    (1..=15).contains(&name.len())
        && !matches!(name, "." | ".." | "lo" | "all" | "default")
        && name.bytes().all(allowed)
}

/// Validates a per-interface sysctl such as `net.ipv4.conf.IFNAME.rp_filter`.
///
/// # Errors
/// Fails if the key does not apply to the container's interface or the value is invalid.
pub fn check_endpoint_sysctl(key: &str, value: &str) -> Result<(), EndpointOptionError> {
    let parts: Vec<&str> = key.split('.').collect();
    let is_identifier = |word: &str| {
        !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
    };
    let valid = match parts[..] {
        ["net", family, kind, IFNAME_PLACEHOLDER, name] => {
            ["ipv4", "ipv6", "mpls"].contains(&family) && ["conf", "neigh"].contains(&kind) && is_identifier(name)
        }
        _ => false,
    };
    if !valid {
        return Err(EndpointOptionError::SysctlKey(key.to_owned()));
    }

    let is_value = !value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic());
    if is_value {
        Ok(())
    } else {
        Err(EndpointOptionError::SysctlValue { key: key.to_owned(), value: value.to_owned() })
    }
}

/// Validates an additional link-local address of a container's interface.
///
/// # Errors
/// Fails if the address is not link-local or is reserved for the default gateway.
pub fn check_link_local(address: IpAddr) -> Result<(), EndpointOptionError> {
    let (valid, next_hop) = match address {
        IpAddr::V4(four) => (four.is_link_local(), four.octets() == [169, 254, 1, 1]),
        IpAddr::V6(six) => (six.is_unicast_link_local(), six.segments() == [0xfe80, 0, 0, 0, 0, 0, 0, 1]),
    };
    match (valid, next_hop) {
        (false, _) => Err(EndpointOptionError::NotLinkLocal(address)),
        (true, true) => Err(EndpointOptionError::GatewayAddress(address)),
        (true, false) => Ok(()),
    }
}
