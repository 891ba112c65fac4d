//! The network flags of `run` and `create`. Pure.

use docker_types::parse::key_value;
use docker_types::types::{EndpointSettings, NetworkingConfig};

use super::ValueError;

/// The networks of a new container. Addresses and aliases apply to the first one.
#[derive(Debug, Default, clap::Args)]
pub struct NetworkArgs {
    /// Network to join: NAME, none, host, or name=NAME,ip=ADDRESS,alias=NAME,…
    #[arg(long, alias = "net", value_name = "NETWORK")]
    pub network: Vec<String>,
    /// Another DNS name for the container on its network
    #[arg(long, alias = "net-alias", value_name = "NAME")]
    network_alias: Vec<String>,
    /// IPv4 address of the container on the network
    #[arg(long)]
    ip: Option<String>,
    /// IPv6 address of the container on the network
    #[arg(long)]
    ip6: Option<String>,
    /// Link-local address for the container's interface, IPv4 or IPv6
    #[arg(long, value_name = "ADDRESS")]
    link_local_ip: Vec<String>,
    /// Container MAC address
    #[arg(long, value_name = "ADDRESS")]
    mac_address: Option<String>,
}

impl NetworkArgs {
    /// Returns Docker's `NetworkMode`, and the endpoints in the order of the flags.
    ///
    /// # Errors
    /// Fails if a network or an option is given twice, or if a network mode is combined with a network.
    pub fn config(&self) -> Result<(String, NetworkingConfig), ValueError> {
        let (mode, mut first) = parse_network(self.network.first().map_or("default", String::as_str))?;
        self.network_alias.iter().try_for_each(|alias| set(&mut first, "alias", alias))?;

        let single = [("ip", &self.ip), ("ip6", &self.ip6), ("mac-address", &self.mac_address)];
        for (key, values) in [("link-local-ip", &self.link_local_ip[..])]
            .into_iter()
            .chain(single.map(|(key, value)| (key, value.as_slice())))
        {
            values.iter().filter(|value| !value.is_empty()).try_for_each(|value| set(&mut first, key, value))?;
        }
        if first.aliases.is_some() && is_exclusive(&mode) {
            return Err("network-scoped aliases are only supported for user-defined networks".into());
        }

        let mut config = NetworkingConfig::default();
        let endpoints = &mut config.endpoints_config.0;
        endpoints.insert(mode.clone(), first);
        for value in self.network.iter().skip(1) {
            let (name, settings) = parse_network(value)?;
            if let Some(exclusive) = [&mode, &name].into_iter().find(|name| is_exclusive(name)) {
                return Err(format!("network mode {exclusive} cannot be combined with other networks").into());
            }
            if endpoints.insert(name.clone(), settings).is_some() {
                return Err(format!("network {name} is specified twice").into());
            }
        }
        Ok((mode, config))
    }
}

fn is_exclusive(mode: &str) -> bool {
    matches!(mode, "none" | "host") || mode.starts_with("container:")
}

/// Parses `NAME`, or `name=NAME,ip=…,alias=…`.
fn parse_network(value: &str) -> Result<(String, EndpointSettings), ValueError> {
    let mut settings = EndpointSettings::default();
    if !value.contains('=') && !value.is_empty() {
        return Ok((value.to_owned(), settings));
    }

    let mut name = None;
    for field in model::csv::fields(value).map_err(|error| error.to_string())? {
        match field.split_once('=').ok_or_else(|| format!("{field:?}: expected KEY=VALUE"))? {
            ("name", value) => name = Some(value.to_owned()).filter(|name| !name.is_empty()),
            (key, value) => set(&mut settings, key, value)?,
        }
    }
    Ok((name.ok_or("missing network name: expected name=NETWORK")?, settings))
}

fn set(settings: &mut EndpointSettings, key: &str, value: &str) -> Result<(), ValueError> {
    let text = value.to_owned();
    let mut earlier = None;
    match key {
        "alias" => settings.aliases.get_or_insert_default().push(text),
        "ip" => earlier = settings.ipam_config.get_or_insert_default().ipv4_address.replace(text),
        "ip6" => earlier = settings.ipam_config.get_or_insert_default().ipv6_address.replace(text),
        "mac-address" => earlier = Some(std::mem::replace(&mut settings.mac_address, text)),
        "link-local-ip" => settings.ipam_config.get_or_insert_default().link_local_ips.push(text),
        "driver-opt" => settings.driver_opts.get_or_insert_default().extend([key_value(value)]),
        "gw-priority" => settings.gw_priority = value.parse().map_err(|_| format!("{value:?} is not a number"))?,
        _ => {
            let known = "name, alias, ip, ip6, link-local-ip, mac-address, driver-opt, gw-priority";
            return Err(format!("unknown option {key:?}: expected one of {known}").into());
        }
    }

    if earlier.is_some_and(|earlier| !earlier.is_empty()) {
        return Err(format!("{key} is specified twice for the same network").into());
    }
    Ok(())
}
