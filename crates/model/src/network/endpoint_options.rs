//! Per-attachment settings of a container's network interface: endpoint driver options and link-local addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

const IFNAME_OPTION: &str = "com.docker.network.endpoint.ifname";
const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";
/// The placeholder for the interface name in a sysctl key.
const IFNAME_PLACEHOLDER: &str = "IFNAME";

/// The driver options of a network endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointOptions {
    /// The name of the interface in the container.
    pub interface_name: Option<String>,
    /// Per-interface sysctls, such as `net.ipv4.conf.IFNAME.log_martians`.
    pub sysctls: BTreeMap<String, String>,
}

/// An invalid option or address of a network endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointOptionError {
    #[error("invalid interface name {0:?}: expected 1 to 15 letters, digits, '-', '_' or '.'")]
    InterfaceName(String),
    #[error("{0:?}: expected KEY=VALUE")]
    MissingValue(String),
    #[error("option \"{key}={value}\" is not supported: only {IFNAME_OPTION} and {SYSCTLS_OPTION}")]
    Unsupported { key: String, value: String },
    #[error("invalid interface sysctl {0:?}: expected net.{{ipv4,ipv6,mpls}}.{{conf,neigh}}.IFNAME.NAME")]
    SysctlKey(String),
    #[error("invalid value {value:?} for {key}")]
    SysctlValue { key: String, value: String },
    #[error("{0} is not link-local: expected an address in 169.254.0.0/16 or fe80::/64")]
    NotLinkLocal(IpAddr),
    #[error("{0} is reserved for the default gateway of containers")]
    GatewayAddress(IpAddr),
}

impl EndpointOptions {
    /// Returns whether `key` is a supported endpoint option.
    pub fn supports(key: &str) -> bool {
        [IFNAME_OPTION, SYSCTLS_OPTION].contains(&key)
    }

    /// Parses and sets one option.
    ///
    /// # Errors
    /// Fails if the option is unsupported or its value is invalid.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), EndpointOptionError> {
        match key {
            IFNAME_OPTION if is_valid_interface_name(value) => self.interface_name = Some(value.to_owned()),
            IFNAME_OPTION => return Err(EndpointOptionError::InterfaceName(value.to_owned())),
            SYSCTLS_OPTION => {
                for setting in value.split(',') {
                    let (key, value) =
                        setting.split_once('=').ok_or_else(|| EndpointOptionError::MissingValue(setting.to_owned()))?;
                    check_endpoint_sysctl(key, value)?;
                    self.sysctls.insert(key.to_owned(), value.to_owned());
                }
            }
            _ => return Err(EndpointOptionError::Unsupported { key: key.to_owned(), value: value.to_owned() }),
        }
        Ok(())
    }
}

impl crate::AttachmentSpec {
    /// Returns the driver options from which [`EndpointOptions::set`] reads the attachment's settings.
    pub fn driver_options(&self) -> BTreeMap<String, String> {
        let sysctls = Vec::from_iter(self.sysctls.iter().map(|(key, value)| format!("{key}={value}")));
        let sysctls = (!sysctls.is_empty()).then(|| (SYSCTLS_OPTION.to_owned(), sysctls.join(",")));
        self.interface_name.iter().map(|name| (IFNAME_OPTION.to_owned(), name.clone())).chain(sysctls).collect()
    }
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

/// Returns the path of a per-interface sysctl relative to `/proc/sys`. The interface name may contain dots.
pub fn endpoint_sysctl_path(key: &str, device: &str) -> String {
    let parts = key.split('.').map(|part| if part == IFNAME_PLACEHOLDER { device } else { part });
    parts.collect::<Vec<_>>().join("/")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_options_are_parsed_or_rejected() {
        let mut options = EndpointOptions::default();
        options.set(IFNAME_OPTION, "lan.7").unwrap();
        options.set(SYSCTLS_OPTION, "net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.conf.IFNAME.accept_ra=2").unwrap();
        assert_eq!((options.interface_name.as_deref(), options.sysctls.len()), (Some("lan.7"), 2));

        let path = endpoint_sysctl_path("net.ipv4.conf.IFNAME.log_martians", "lan.7");
        assert_eq!(path, "net/ipv4/conf/lan.7/log_martians");
        for (key, value) in [
            (IFNAME_OPTION, "a device"),
            (SYSCTLS_OPTION, "net.ipv4.conf.IFNAME.rp_filter"),
            (SYSCTLS_OPTION, "net.ipv4.conf.eth0.rp_filter=1"),
            (SYSCTLS_OPTION, "net.ipv4.conf.all.rp_filter=1"),
            (SYSCTLS_OPTION, "kernel.core_pattern=|/bin/sh"),
            (SYSCTLS_OPTION, "net.ipv4.conf.IFNAME.../../../kernel/core_pattern=1"),
            (SYSCTLS_OPTION, "net.ipv4.conf.IFNAME.rp_filter="),
            ("com.docker.network.windowsshim.dnsservers", "1"),
        ] {
            let error = EndpointOptions::default().set(key, value).unwrap_err();
            assert!(!error.to_string().is_empty(), "{key}={value}");
        }
    }

    #[test]
    fn extra_addresses_must_be_link_local() {
        for good in ["169.254.7.8", "fe80::7"] {
            check_link_local(good.parse().unwrap()).unwrap();
        }
        for bad in ["10.0.0.1", "169.254.1.1", "fe80::1", "2001:db8::1", "127.0.0.1"] {
            assert!(check_link_local(bad.parse().unwrap()).is_err(), "{bad}");
        }
    }
}
