//! The further names of a service on its networks (`x-orca-endpoints`).

use std::collections::BTreeSet;

use crate::model::{EndpointMode, Protocol, ServiceSpec};

const MAX_ENDPOINTS: usize = 16;
const MAX_NAMES: usize = 8;
/// The limit for all endpoints of a service together. Each port is a load balancer on every node of the network.
const MAX_PORTS: usize = 64;
/// The length of a DNS name in bytes (RFC 1035).
const MAX_NAME_LEN: usize = 253;
/// The length of a label and its dot in bytes.
const MAX_LABEL_LEN: usize = 64;

/// DNS names that lead to a separate VIP, to the service's tasks, or to another name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct NamedEndpoint {
    /// The names, in lower case. The first one identifies the endpoint.
    pub names: Vec<String>,
    /// The ports that the VIP forwards. If there are none, it forwards all ports unchanged.
    pub ports: Vec<EndpointPort>,
    /// Whether the names resolve to the tasks, and `HOSTNAME.NAME` to one task.
    pub headless: bool,
    /// Whether the endpoint includes tasks that do not serve. A VIP uses them only while no task serves.
    pub include_unready: bool,
    /// Whether the VIP sends all connections of one client to the same task.
    pub affinity: bool,
    /// The name for which the names are aliases (CNAME).
    pub external: Option<String>,
    /// The only replica that the endpoint leads to.
    pub slot: Option<u32>,
}

/// A port of a [`NamedEndpoint`].
#[derive(Clone, Default, PartialEq, Eq)]
pub struct EndpointPort {
    /// The port's name in SRV queries.
    pub name: Option<String>,
    /// The port to which clients of the VIP connect.
    pub port: u16,
    /// The port on which the tasks listen.
    pub target: u16,
    pub protocol: Protocol,
}

impl NamedEndpoint {
    /// Returns the name that identifies the endpoint.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// Returns whether the names should resolve to a VIP.
    pub fn needs_vip(&self) -> bool {
        !self.headless && self.external.is_none()
    }

    /// Returns whether clients connect to another port than the tasks listen on.
    pub fn maps_ports(&self) -> bool {
        self.needs_vip() && self.ports.iter().any(|port| port.port != port.target)
    }

    /// Checks the rules that do not depend on the service.
    ///
    /// # Errors
    /// Returns the first broken rule.
    pub fn validate(&self) -> Result<(), String> {
        if !(1..=MAX_NAMES).contains(&self.names.len()) {
            return Err(format!("an endpoint needs 1 to {MAX_NAMES} names"));
        }
        if self.slot == Some(0) {
            return Err("slots start at 1".into());
        }

        // A task's hostname must fit before each name.
        self.names.iter().try_for_each(|name| check_name(name, MAX_NAME_LEN - MAX_LABEL_LEN))?;
        let Some(target) = &self.external else { return self.validate_ports() };

        if self.headless || self.include_unready || self.affinity || self.slot.is_some() || !self.ports.is_empty() {
            return Err("an external endpoint can have only names".into());
        }
        if self.names.contains(target) {
            return Err(format!("{target} cannot be an alias for itself"));
        }
        check_name(target, MAX_NAME_LEN)
    }

    fn validate_ports(&self) -> Result<(), String> {
        let mut numbers = BTreeSet::new();
        let mut names = BTreeSet::new();

        for EndpointPort { name, port, target, protocol } in &self.ports {
            if *port == 0 || *target == 0 {
                return Err("the ports of an endpoint must be between 1 and 65535".into());
            }
            if !numbers.insert((port, protocol)) {
                return Err(format!("endpoint {} lists port {port}/{protocol} twice", self.name()));
            }

            let Some(name) = name else { continue };
            check_name(name, MAX_LABEL_LEN - 1)?;
            if name.contains('.') || !names.insert((name, protocol)) {
                return Err(format!("the port name {name} must be unique in its endpoint, and have no dot"));
            }
        }
        Ok(())
    }
}

/// Checks a DNS name. Like a service's key, it may contain underscores.
fn check_name(name: &str, max_len: usize) -> Result<(), String> {
    if name.len() > max_len {
        return Err(format!("the name that starts with {name:.20} is longer than {max_len} characters"));
    }
    if !crate::model::route::is_dns_name(&name.replace('_', "x")) || name != name.to_ascii_lowercase() {
        return Err(format!("{name:?} is not a DNS name in lower case"));
    }
    Ok(())
}

impl ServiceSpec {
    /// Returns the endpoint whose first name is `name`.
    pub fn endpoint_named(&self, name: &str) -> Option<&NamedEndpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name() == name)
    }

    /// Checks the endpoints, and that the service can have them.
    ///
    /// # Errors
    /// Returns the first broken rule.
    pub fn validate_endpoints(&self) -> Result<(), String> {
        let ports: usize = self.endpoints.iter().map(|endpoint| endpoint.ports.len()).sum();
        if self.endpoints.len() > MAX_ENDPOINTS || ports > MAX_PORTS {
            return Err(format!("a service can have {MAX_ENDPOINTS} endpoints with {MAX_PORTS} ports in total"));
        }
        if !self.endpoints.is_empty() && self.network.attachments().iter().all(|on| on.network == "bridge") {
            return Err("endpoints need DNS: attach the service to a network other than the default bridge".into());
        }

        let mut names = BTreeSet::new();
        for endpoint in &self.endpoints {
            endpoint.validate()?;
            if let Some(name) = endpoint.names.iter().find(|name| !names.insert(*name)) {
                return Err(format!("the endpoint name {name} is listed twice"));
            }
            if endpoint.slot.is_some() && (self.mode.is_global() || self.endpoint_mode == EndpointMode::Container) {
                return Err(format!(
                    "endpoint {} selects a slot, which needs a replicated swarm service",
                    endpoint.name()
                ));
            }
            if endpoint.maps_ports() && self.endpoint_mode == EndpointMode::Container {
                return Err(format!(
                    "endpoint {} needs a virtual IP to map a port, and `orca up` has none: use the container's port, \
                     or `orca stack deploy`",
                    endpoint.name()
                ));
            }
        }
        Ok(())
    }
}
