//! Translates `networks` and `network_mode`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use model::link_alias::REPLICA;
use model::{
    AttachmentSpec, DriverOptions, EndpointMode, EndpointOptions, HostAddress, HostEntry, IpSubnet, Ipam, NetworkMode,
    NetworkSpec, ServiceSpec, Stack,
};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::{Map, Node};
use crate::project::Project;

/// Adds the networks in use to the stack. `is_stack` is true for `stack deploy` and false for `up`.
pub fn declare(project: &Project, is_stack: bool, stack: &mut Stack, diagnostics: &mut Diagnostics) {
    for (key, node) in &project.networks {
        let fields = Fields::new(node, format!("networks.{key}"));
        let name = fields.text("name").unwrap_or_else(|| key.clone());
        if fields.flag("external") {
            if fields.flag("internal") {
                let reason = "cannot apply to an external network: create that with --internal, and remove this key";
                fields.invalid("internal", reason, diagnostics);
            }

            let keys = ["driver", "driver_opts", "ipam", "attachable", "labels", "enable_ipv4", "enable_ipv6"];
            fields.ignore(&keys, "an external network keeps the settings that it was created with", diagnostics);
            stack.external_networks.push(name);
        } else {
            let mut spec = network(project, key, name, is_stack, &fields, diagnostics);
            if fields.text("driver").as_deref() == Some("overlay") && !spec.is_shared_link() {
                spec.driver = "overlay".into();
            }

            if (is_stack || spec.driver == "overlay")
                && let Err(error) = spec.subnets.iter().copied().try_for_each(model::ipam::check_leasable)
            {
                fields.invalid("ipam", error.to_string(), diagnostics);
            }

            // Standalone containers can join any network of `up`. Only an overlay network needs the setting for that.
            let default = !is_stack && spec.driver == "overlay";
            spec.attachable = fields.take("attachable").and_then(Node::as_bool).unwrap_or(default);
            stack.networks.push(spec);
        }
        fields.finish(diagnostics);
    }
}

/// Refuses each bridge network of a stack whose services the scheduler could separate, because every node has its own
/// bridge. A global service, or one with a constraint, runs where the file says.
pub fn check_bridges(project: &Project, stack: &Stack, diagnostics: &mut Diagnostics) {
    for (key, node) in &project.networks {
        let fields = Fields::new(node, format!("networks.{key}"));
        if fields.flag("external") || fields.text("driver").as_deref() != Some("bridge") {
            continue;
        }

        let name = fields.text("name").unwrap_or_else(|| key.clone());
        let members: Vec<&ServiceSpec> = stack
            .services
            .iter()
            .filter(|spec| spec.step_of.is_none() && spec.network.attachments().iter().any(|on| on.network == name))
            .collect();
        let unplaced: Vec<&str> = members
            .iter()
            .filter(|spec| !spec.mode.is_global() && spec.placement.constraints.is_empty())
            .map(|spec| spec.key())
            .collect();

        if members.len() > 1 && !unplaced.is_empty() {
            let reason = format!(
                "in a stack, each node has a separate bridge, so services on different nodes cannot reach each other: \
                 remove driver, or, to keep one bridge for each node, set deploy.placement.constraints for {}",
                unplaced.join(", ")
            );
            fields.invalid("driver", reason, diagnostics);
        }
    }
}

fn network(
    project: &Project,
    key: &str,
    name: String,
    is_stack: bool,
    fields: &Fields,
    diagnostics: &mut Diagnostics,
) -> NetworkSpec {
    let driver = match fields.text("driver").as_deref() {
        Some("bridge") if is_stack => "bridge".into(),
        None | Some("bridge" | "overlay" | "default") => String::new(),
        Some(driver @ ("macvlan" | "ipvlan")) => driver.into(),
        Some(_) => {
            let hint = "use bridge, overlay, macvlan or ipvlan";
            fields.unsupported("driver", Some(hint), diagnostics);
            String::new()
        }
    };

    let options = fields.strings("driver_opts");
    let is_local = !is_stack && fields.text("driver").as_deref() != Some("overlay");
    let parse = if is_local { DriverOptions::parse_local } else { DriverOptions::parse };
    match parse(&driver, &options).and_then(|parsed| parsed.check_internal(fields.flag("internal"))) {
        Err(error) => fields.invalid("driver_opts", error.to_string(), diagnostics),
        // Ignoring this option would publish ports on more addresses than the file allows.
        Ok(DriverOptions { host_binding: Some(_), .. }) if is_stack => {
            let reason = "a stack's network has no default host address; set the address on each port: ports: [\"ADDRESS:PORT:PORT\"]";
            fields.invalid("driver_opts", reason, diagnostics);
        }
        Ok(DriverOptions { ignored, .. }) => {
            for key in ignored {
                fields.no_effect(
                    &format!("driver_opts.{key}"),
                    "the network driver does not use this option",
                    diagnostics,
                );
            }
        }
    }

    let no_ipv4 = fields.take("enable_ipv4").and_then(Node::as_bool) == Some(false);
    let mut ipam = Ipam { no_ipv4, ipv6: fields.flag("enable_ipv6"), ..Ipam::default() };
    if ipam.no_ipv4 && !ipam.ipv6 {
        fields.invalid("enable_ipv4", "a network without IPv4 needs enable_ipv6: true", diagnostics);
    }

    let mut labels = fields.strings("labels");
    labels.insert("com.docker.compose.project".into(), project.name.clone());
    labels.insert("com.docker.compose.network".into(), key.to_owned());
    NetworkSpec {
        name,
        labels,
        stack: Some(project.name.clone()),
        internal: fields.flag("internal"),
        attachable: false,
        subnets: subnets(fields, !is_stack && !driver.is_empty(), &mut ipam, diagnostics),
        driver,
        options,
        ipam,
        config_from: None,
        ingress: false,
    }
}

/// Translates the IPAM pools. `allows_several` is whether an address family may have more than one subnet.
fn subnets(fields: &Fields, allows_several: bool, ipam: &mut Ipam, diagnostics: &mut Diagnostics) -> Vec<IpSubnet> {
    let mut subnets: Vec<IpSubnet> = Vec::new();
    let Some(config) = fields.nested("ipam") else { return subnets };
    if config.text("driver").is_some_and(|driver| driver != "default") {
        config.unsupported("driver", Some("only the default IPAM driver is available"), diagnostics);
    }

    ipam.options = config.strings("options");
    config.ignore(&["options"], "the default IPAM driver has no options", diagnostics);
    for (index, node) in config.list("config").iter().enumerate() {
        let pool = Fields::new(node, format!("{}[{index}]", config.path("config")));
        if let Some(subnet) = self::pool(&pool, ipam, diagnostics) {
            if !allows_several && subnets.iter().any(|other| other.is_ipv4() == subnet.is_ipv4()) {
                pool.invalid(
                    "subnet",
                    format!("cannot add {subnet}: this network can have only one subnet per address family"),
                    diagnostics,
                );
            }
            subnets.push(subnet);
        }
        pool.finish(diagnostics);
    }

    config.finish(diagnostics);
    subnets
}

/// Translates one IPAM pool. Returns its subnet, and adds its range, gateway and auxiliary addresses to `ipam`.
fn pool(pool: &Fields, ipam: &mut Ipam, diagnostics: &mut Diagnostics) -> Option<IpSubnet> {
    let subnet: Option<IpSubnet> = parse_field(pool, "subnet", diagnostics);
    let range: Option<IpSubnet> = parse_field(pool, "ip_range", diagnostics);
    let gateway: Option<IpAddr> = parse_field(pool, "gateway", diagnostics);
    let auxiliary = pool.strings("aux_addresses");
    let Some(subnet) = subnet else {
        let key = if range.is_some() {
            "ip_range"
        } else if gateway.is_some() {
            "gateway"
        } else {
            "aux_addresses"
        };
        if range.is_some() || gateway.is_some() || !auxiliary.is_empty() {
            pool.invalid(key, "subnet must also be set", diagnostics);
        }
        return None;
    };

    if let Some(reason) = disabled_family(ipam, subnet.network()) {
        pool.no_effect("subnet", reason, diagnostics);
        return None;
    }

    match range {
        Some(range) if subnet.contains(range.network()) && range.prefix() >= subnet.prefix() => ipam.ranges.push(range),
        Some(range) => pool.invalid("ip_range", format!("{range} is outside subnet {subnet}"), diagnostics),
        None => {}
    }

    match gateway {
        Some(gateway) if subnet.is_usable(gateway) => ipam.gateways.push(gateway),
        Some(gateway) => pool.invalid("gateway", format!("{gateway} is not a usable address of {subnet}"), diagnostics),
        None => {}
    }

    for (name, text) in auxiliary {
        match text.parse::<IpAddr>().ok().filter(|address| subnet.is_usable(*address)) {
            Some(address) if Some(address) != gateway => {
                ipam.auxiliary.insert(name, address);
            }
            Some(_) => pool.invalid("aux_addresses", format!("{name}: {text} is the gateway"), diagnostics),
            None => pool.invalid(
                "aux_addresses",
                format!("{name}: {text:?} is not a usable address of {subnet}"),
                diagnostics,
            ),
        }
    }
    Some(subnet)
}

/// Returns the reason why a network cannot use `address`, if its address family is disabled.
fn disabled_family(ipam: &Ipam, address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V4(_) => ipam.no_ipv4.then_some("the network has enable_ipv4: false"),
        IpAddr::V6(_) => (!ipam.ipv6).then_some("the network does not have enable_ipv6: true"),
    }
}

/// Checks a service's static addresses against the networks that the stack declares. Like dockerd, discards an address
/// of a family that its network does not enable.
pub fn check_addresses(
    project: &Project,
    fields: &Fields,
    stack: &Stack,
    mode: &mut NetworkMode,
    diagnostics: &mut Diagnostics,
) {
    let NetworkMode::Networks(attachments) = mode else { return };
    for (key, node) in fields.take("networks").and_then(Node::as_map).into_iter().flatten() {
        let name = network_name(project, key);
        let network = stack.networks.iter().find(|network| network.name == name);
        let Some((network, attachment)) = network.zip(attachments.iter_mut().find(|it| it.network == name)) else {
            continue;
        };
        let settings = Fields::new(node, format!("{}.{key}", fields.path("networks")));

        for (field, slot) in
            [("ipv4_address", &mut attachment.ipv4_address), ("ipv6_address", &mut attachment.ipv6_address)]
        {
            let Some(address) = *slot else { continue };
            if let Some(reason) = disabled_family(&network.ipam, address) {
                settings.no_effect(field, reason, diagnostics);
                *slot = None;
            } else if !network.subnets.iter().any(|subnet| subnet.contains(address)) {
                let reason = format!(
                    "{address} is outside the subnets of network {name}; declare a subnet that contains it under ipam.config"
                );
                settings.invalid(field, reason, diagnostics);
            }
        }
    }
}

fn network_name<'a>(project: &'a Project, key: &'a str) -> &'a str {
    project.networks.get(key).and_then(|node| node.get("name")).and_then(Node::as_str).unwrap_or(key)
}

fn parse_field<T: std::str::FromStr<Err: std::fmt::Display>>(
    fields: &Fields,
    key: &'static str,
    diagnostics: &mut Diagnostics,
) -> Option<T> {
    let text = fields.text(key)?;
    text.parse().map_err(|error| fields.invalid(key, format!("{text:?}: {error}"), diagnostics)).ok()
}

/// Returns the network mode of the service's containers. The network that provides the default route is listed first.
pub fn network_mode(project: &Project, fields: &Fields, diagnostics: &mut Diagnostics) -> NetworkMode {
    let networks = fields.take("networks").and_then(Node::as_map);
    let links = links(project, fields);
    let mac = mac_address(fields, diagnostics);
    if let Some(text) = fields.text("network_mode") {
        return explicit_mode(
            fields,
            &text,
            AttachmentSpec { links, mac_address: mac, ..AttachmentSpec::default() },
            diagnostics,
        );
    }

    let mut attachments: Vec<_> = networks
        .into_iter()
        .flat_map(Map::iter)
        .map(|(key, node)| {
            attachment(project, key, Fields::new(node, format!("{}.{key}", fields.path("networks"))), diagnostics)
        })
        .collect();

    attachments.sort_by(|a, b| a.0.cmp(&b.0));
    // As in Compose, the service-level MAC address applies to the network with the highest priority.
    if let (Some(mac), Some((_, first))) =
        (mac, attachments.iter_mut().min_by_key(|((_, priority, key), _)| (*priority, key.clone())))
    {
        if first.mac_address.is_some_and(|other| other != mac) {
            let reason = format!("conflicts with the mac_address set for network {}", first.network);
            fields.invalid("mac_address", reason, diagnostics);
        }
        first.mac_address = Some(mac);
    }

    let linked =
        |(_, attachment): (AttachmentOrder, AttachmentSpec)| AttachmentSpec { links: links.clone(), ..attachment };
    NetworkMode::Networks(attachments.into_iter().map(linked).collect())
}

/// Translates `network_mode`. Any value but the predefined ones names an existing network, which the container joins
/// with the settings in `attachment`.
fn explicit_mode(
    fields: &Fields,
    text: &str,
    attachment: AttachmentSpec,
    diagnostics: &mut Diagnostics,
) -> NetworkMode {
    let joined = |network: &str, local| {
        NetworkMode::Networks(vec![AttachmentSpec { network: network.into(), local, ..attachment.clone() }])
    };
    let mode = match (text, text.split_once(':')) {
        ("none", _) => NetworkMode::None,
        ("host", _) => NetworkMode::Host,
        ("bridge" | "default", _) => return joined("bridge", true),
        (_, Some(("service", key))) => NetworkMode::Service(key.to_owned()),
        (_, Some(("container", name))) => NetworkMode::Container(name.to_owned()),
        (network, _) => return joined(network, false),
    };

    let reason = format!("with network_mode: {text}, the container has no separate network interface");
    fields.ignore(&["mac_address"], &reason, diagnostics);
    match mode {
        _ if attachment.links.is_empty() => {}
        NetworkMode::None => fields.no_effect("links", reason, diagnostics),
        _ => fields.invalid("links", format!("cannot be combined with network_mode: {text}"), diagnostics),
    }
    mode
}

/// Turns an attachment to the external network `host` into host networking. Swarm stacks have no `network_mode`.
pub fn use_external_host(fields: &Fields, stack: &Stack, mode: &mut NetworkMode, diagnostics: &mut Diagnostics) {
    if mode.attachments().iter().any(|on| on.network == "host" && stack.external_networks.contains(&on.network)) {
        if mode.attachments().len() > 1 {
            fields.invalid("networks", "the host network cannot be combined with other networks", diagnostics);
        }
        *mode = NetworkMode::Host;
    }
}

/// Adds the network that `network_mode` names to the external networks, unless the stack already has it.
pub fn declare_external(mode: &NetworkMode, stack: &mut Stack) {
    for AttachmentSpec { network, .. } in mode.attachments().iter().filter(|attachment| !attachment.local) {
        if !stack.external_networks.contains(network) && stack.networks.iter().all(|own| own.name != *network) {
            stack.external_networks.push(network.clone());
        }
    }
}

/// Gives each container of the service its own names and ports, as Compose does. The service name becomes an alias.
pub fn use_container_endpoints(spec: &mut ServiceSpec) {
    spec.endpoint_mode = EndpointMode::Container;
    let key = spec.key().to_owned();
    let NetworkMode::Networks(attachments) = &mut spec.network else { return };
    for attachment in attachments.iter_mut().filter(|attachment| attachment.network != "bridge") {
        attachment.aliases.insert(0, key.clone());
    }
}

/// Returns the link aliases, which only this service can resolve, each with its service or container. As in Compose, a
/// linked service is also known by names that end in the replica number of the container that has the link.
fn links(project: &Project, fields: &Fields) -> BTreeMap<String, String> {
    let split = |text: &String| {
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        (alias.to_owned(), name.to_owned())
    };
    let is_on_bridge = matches!(fields.text("network_mode").as_deref(), Some("bridge" | "default"));
    let mut links = BTreeMap::new();
    for (alias, service) in fields.texts("links").iter().map(split) {
        links.insert(format!("{service}{}{REPLICA}", project.separator), service.clone());
        links.extend(is_on_bridge.then(|| (project.scoped_name(&[&service, REPLICA]), service.clone())));
        links.insert(alias, service);
    }

    links.extend(fields.texts("external_links").iter().map(split));
    // Only the default bridge has no DNS names.
    links.retain(|alias, name| is_on_bridge || alias != name);
    links
}

/// Sort key for network attachments: gateway priority, then priority, then name. Docker chooses the default route in
/// this order.
type AttachmentOrder = (Reverse<i64>, Reverse<i64>, String);

fn attachment(
    project: &Project,
    key: &str,
    fields: Fields,
    diagnostics: &mut Diagnostics,
) -> (AttachmentOrder, AttachmentSpec) {
    let network = network_name(project, key);
    let gateway = fields.integer("gw_priority").unwrap_or(0);
    let priority = fields.integer("priority").unwrap_or(0);
    let options = endpoint_options(&fields, diagnostics);
    let mut address = |field: &'static str, has_family: fn(&IpAddr) -> bool| {
        let text = fields.text(field)?;
        let ip = text.parse().ok().filter(has_family);
        if ip.is_none() {
            fields.invalid(field, format!("{text:?} is not a valid address of this IP version"), diagnostics);
        }
        ip
    };

    let spec = AttachmentSpec {
        network: network.to_owned(),
        ipv4_address: address("ipv4_address", IpAddr::is_ipv4),
        ipv6_address: address("ipv6_address", IpAddr::is_ipv6),
        aliases: fields.texts("aliases"),
        links: BTreeMap::new(),
        mac_address: mac_address(&fields, diagnostics),
        interface_name: options.interface_name,
        sysctls: options.sysctls,
        link_local: link_local(&fields, diagnostics),
        gateway_priority: gateway,
        local: false,
    };

    fields.finish(diagnostics);
    ((Reverse(gateway), Reverse(priority), key.to_owned()), spec)
}

/// Translates the `interface_name` and `driver_opts` of a network attachment.
fn endpoint_options(fields: &Fields, diagnostics: &mut Diagnostics) -> EndpointOptions {
    let mut options = EndpointOptions::default();
    for (key, value) in fields.strings("driver_opts") {
        if !EndpointOptions::supports(&key) {
            let hint = "the options are com.docker.network.endpoint.ifname and com.docker.network.endpoint.sysctls";
            fields.no_effect(&format!("driver_opts.{key}"), hint, diagnostics);
        } else if let Err(error) = options.set(&key, &value) {
            fields.invalid("driver_opts", error.to_string(), diagnostics);
        }
    }

    if let Some(name) = fields.text("interface_name") {
        if options.interface_name.as_ref().is_some_and(|other| *other != name) {
            let key = "driver_opts.com.docker.network.endpoint.ifname";
            fields.no_effect(key, "interface_name takes precedence", diagnostics);
        }
        options.interface_name = Some(name);
    }
    options
}

fn link_local(fields: &Fields, diagnostics: &mut Diagnostics) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for text in fields.texts("link_local_ips").into_iter().filter(|text| !text.is_empty()) {
        let address = text.parse::<IpAddr>().map_err(|_| format!("{text:?} is not an IP address"));
        match address
            .and_then(|address| model::check_link_local(address).map(|()| address).map_err(|error| error.to_string()))
        {
            Ok(address) => addresses.push(address),
            Err(reason) => fields.invalid("link_local_ips", reason, diagnostics),
        }
    }
    addresses
}

fn mac_address(fields: &Fields, diagnostics: &mut Diagnostics) -> Option<model::MacAddress> {
    let text = fields.text("mac_address")?;
    text.parse().map_err(|error| fields.invalid("mac_address", format!("{error}"), diagnostics)).ok()
}

/// Translates the `extra_hosts` of a service or a build.
pub fn extra_hosts(fields: &Fields, diagnostics: &mut Diagnostics) -> Vec<HostEntry> {
    let mut entries = Vec::new();
    for line in fields.texts("extra_hosts") {
        let (host, address) = line.split_once('=').unwrap_or((&line, ""));
        let address = match (address, address.parse::<IpAddr>()) {
            ("host-gateway", _) => HostAddress::HostGateway,
            (_, Ok(ip)) => HostAddress::Ip(ip),
            (_, Err(_)) => {
                fields.invalid("extra_hosts", format!("invalid IP address {address:?} for host {host}"), diagnostics);
                continue;
            }
        };
        entries.push(HostEntry { host: host.to_owned(), address });
    }
    entries
}
