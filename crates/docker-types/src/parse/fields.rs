//! Converts the fields that containers and services share. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::time::Duration;

use model::{AttachmentSpec, EndpointOptions, HealthTest, Healthcheck, MacAddress};

use super::value_error::{ValueError, invalid};
use super::values::parse_links;
use crate::types::{EndpointSettings, HealthConfig, Ulimit};

/// Returns `None` for the zero value, which Go clients send for a field that is not set.
pub(crate) fn non_zero<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Parses a field for which an empty string means that it is not set.
pub(crate) fn optional<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<Option<T>, ValueError> {
    let parsed = non_zero(text).map(str::parse::<T>).transpose();
    parsed.map_err(|error| format!("invalid {field} {text:?}: {error}").into())
}

/// Splits `Env` into the variables to set and the names to unset. The last entry for a name applies.
///
/// # Errors
/// Fails if an entry has no name. The message does not contain the value.
pub fn environment(entries: &[String]) -> Result<(BTreeMap<String, String>, Vec<String>), ValueError> {
    let mut set = BTreeMap::new();
    let mut unset = BTreeSet::new();
    for entry in entries {
        if entry.is_empty() || entry.starts_with('=') {
            return Err("invalid environment variable: the name is empty".into());
        }
        if let Some((name, value)) = entry.split_once('=') {
            unset.remove(name);
            set.insert(name.to_owned(), value.to_owned());
        } else {
            set.remove(entry);
            unset.insert(entry.clone());
        }
    }
    Ok((set, unset.into_iter().collect()))
}

/// Converts `MemorySwappiness`, in which -1 selects the default.
///
/// # Errors
/// Fails if the value is out of range.
pub fn swappiness(given: Option<i64>) -> Result<Option<u64>, ValueError> {
    match given {
        None | Some(-1) => Ok(None),
        Some(value @ 0..=100) => Ok(Some(value.unsigned_abs())),
        Some(value) => Err(format!("invalid value: {value}, valid memory swappiness range is 0-100").into()),
    }
}

/// Converts a health check. Returns `None` if it inherits every setting from the image.
///
/// # Errors
/// Fails if the test has an unknown form, or a duration is shorter than a millisecond.
pub fn healthcheck(config: HealthConfig) -> Result<Option<Healthcheck>, ValueError> {
    let duration = |field: &str, nanos: Option<u64>| match nanos {
        Some(1..1_000_000) => Err(format!("{field} in Healthcheck cannot be less than 1ms")),
        _ => Ok(nanos.and_then(non_zero).map(Duration::from_nanos)),
    };
    let test = HealthTest::from_words(&config.test);
    if test.is_none() && config.test.iter().any(|word| !word.is_empty()) {
        return Err("Test in Healthcheck must start with NONE, CMD or CMD-SHELL".into());
    }

    Ok(non_zero(Healthcheck {
        test,
        interval: duration("Interval", config.interval)?,
        timeout: duration("Timeout", config.timeout)?,
        retries: config.retries.and_then(non_zero),
        start_period: duration("StartPeriod", config.start_period)?,
        start_interval: duration("StartInterval", config.start_interval)?,
    }))
}

/// Converts ulimits to a map by name. The daemon validates the names and values.
pub fn ulimits(limits: Vec<Ulimit>) -> BTreeMap<String, model::Ulimit> {
    limits
        .into_iter()
        .map(|Ulimit { name, soft, hard }| (name.to_ascii_lowercase(), model::Ulimit { soft, hard }))
        .collect()
}

/// Converts the settings of an endpoint on `network`. Adds a warning for each driver option that has no effect.
///
/// # Errors
/// Fails if an address, a link or the value of a known driver option is invalid.
pub fn endpoint(
    network: &str,
    settings: EndpointSettings,
    warnings: &mut Vec<String>,
) -> Result<AttachmentSpec, ValueError> {
    let mut options = EndpointOptions::default();
    for (key, value) in settings.driver_opts.iter().flatten() {
        if EndpointOptions::supports(key) {
            options.set(key, value).map_err(invalid("DriverOpts"))?;
        } else {
            warnings.push(format!("driver option {key} of network {network} has no effect"));
        }
    }

    let mac_address = requested_mac(&settings)?;
    let ipam = settings.ipam_config.unwrap_or_default();
    let link_local = |text: &String| {
        let address = text.parse::<IpAddr>().map_err(invalid("LinkLocalIPs"))?;
        model::check_link_local(address).map(|()| address).map_err(invalid("LinkLocalIPs"))
    };

    // Compose repeats links, and Docker accepts that.
    let links = settings.links.iter().flatten().map(|link| parse_links(std::slice::from_ref(link)));
    let links = links.collect::<Result<Vec<_>, _>>().map_err(invalid("Links"))?;
    Ok(AttachmentSpec {
        network: network.to_owned(),
        aliases: settings.aliases.unwrap_or_default(),
        links: links.into_iter().flatten().collect(),
        ipv4_address: optional::<Ipv4Addr>("IPv4 address", &ipam.ipv4_address.unwrap_or_default())?.map(IpAddr::V4),
        ipv6_address: optional::<Ipv6Addr>("IPv6 address", &ipam.ipv6_address.unwrap_or_default())?.map(IpAddr::V6),
        mac_address,
        interface_name: options.interface_name,
        sysctls: options.sysctls,
        link_local: ipam.link_local_ips.iter().map(link_local).collect::<Result<_, _>>()?,
        gateway_priority: settings.gw_priority,
        local: false,
    })
}

/// Returns the MAC address of an endpoint, unless it was generated from the endpoint's IP address.
///
/// Tools that recreate a container send its inspected endpoints back. If the copy kept a generated MAC address but got
/// another IP address, the next container with the old IP address would have the same MAC address.
fn requested_mac(settings: &EndpointSettings) -> Result<Option<MacAddress>, ValueError> {
    let address = settings.ip_address.parse::<IpAddr>().or_else(|_| settings.global_ipv6_address.parse());
    let generated = address.ok().map(MacAddress::from_ip);
    Ok(optional::<MacAddress>("MAC address", &settings.mac_address)?.filter(|mac| Some(*mac) != generated))
}
