//! The further names of a service on its networks (`x-orca-endpoints`).

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{EndpointMode, Protocol, Service, ServiceSpec, StackMember};

/// The Compose attribute that holds a service's endpoints.
pub const ENDPOINTS_ATTRIBUTE: &str = "x-orca-endpoints";

const MAX_ENDPOINTS: usize = 16;
const MAX_NAMES: usize = 8;
/// The limit for all endpoints of a service together. Each port is a load balancer on every node of the network.
const MAX_PORTS: usize = 64;
/// The length of a DNS name in bytes (RFC 1035).
const MAX_NAME_LEN: usize = 253;
/// The length of a label and its dot in bytes.
const MAX_LABEL_LEN: usize = 64;

/// DNS names that lead to a separate VIP, to the service's tasks, or to another name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
}

/// A port of a [`NamedEndpoint`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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

    /// Returns the key of the endpoint's VIP, if it needs one. Endpoints with the same key share their VIP.
    pub fn vip_key(&self, member: Option<&StackMember>) -> Option<String> {
        let stack = member.map_or("", |member| member.stack.as_str());
        self.needs_vip().then(|| format!("{stack}/{}", self.name()))
    }

    /// Returns whether the names should resolve to a VIP.
    pub fn needs_vip(&self) -> bool {
        !self.headless && self.external.is_none()
    }

    /// Returns whether the endpoint leads to a task in `slot`.
    pub fn selects(&self, slot: Option<u32>) -> bool {
        self.slot.is_none() || self.slot == slot
    }

    /// Returns whether clients connect to another port than the tasks listen on.
    pub fn maps_ports(&self) -> bool {
        self.needs_vip() && self.ports.iter().any(|port| port.port != port.target)
    }

    /// Returns the port that accepts the same connections as `other`.
    pub fn counterpart(&self, other: &EndpointPort) -> Option<&EndpointPort> {
        self.ports.iter().find(|own| own.port == other.port && own.protocol == other.protocol)
    }

    /// Applies one `KEY=VALUE` of the flag syntax. `name` and `port` add to their lists.
    ///
    /// # Errors
    /// Returns the reason if the key is unknown or the value is malformed.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let name = || value.strip_suffix('.').unwrap_or(value).to_ascii_lowercase();
        let flag = || value.parse::<bool>().map_err(|_| format!("expected true or false for {key}"));

        match key {
            "name" => self.names.push(name()),
            "port" => self.ports.push(value.parse()?),
            "headless" => self.headless = flag()?,
            "include-unready" | "include_unready" => self.include_unready = flag()?,
            "affinity" => self.affinity = flag()?,
            "slot" => self.slot = Some(value.parse().map_err(|_| "expected a number for slot")?),
            "external" => self.external = Some(name()),
            _ => return Err("expected name=, port=, headless=, include-unready=, affinity=, slot= or external=".into()),
        }
        Ok(())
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

    /// Adds the names and ports that only `other` has. A VIP that forwards all ports keeps doing so.
    fn extend(&mut self, other: &Self) {
        let names = Vec::from_iter(other.names.iter().filter(|name| !self.names.contains(name)).cloned());
        self.names.extend(names);

        if self.headless || !self.ports.is_empty() {
            let ports = Vec::from_iter(other.ports.iter().filter(|port| self.counterpart(port).is_none()).cloned());
            self.ports.extend(ports);
        }
    }
}

/// Checks a DNS name. Like a service's key, it may contain underscores.
fn check_name(name: &str, max_len: usize) -> Result<(), String> {
    if name.len() > max_len {
        return Err(format!("the name that starts with {name:.20} is longer than {max_len} characters"));
    }
    if !crate::is_dns_name(&name.replace('_', "x")) || name != name.to_ascii_lowercase() {
        return Err(format!("{name:?} is not a DNS name in lower case"));
    }
    Ok(())
}

impl FromStr for EndpointPort {
    type Err = String;

    /// Parses `[NAME=]PORT[:TARGET][/PROTOCOL]`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').map_or((None, text), |(name, rest)| (Some(name.to_owned()), rest));
        let (numbers, protocol) = crate::port::split_protocol(rest).map_err(|error| error.to_string())?;
        let (port, target) = numbers.split_once(':').unwrap_or((numbers, numbers));

        let number = |it: &str| it.parse::<u16>().map_err(|_| format!("expected a port number, not {it:?}"));
        Ok(Self { name, port: number(port)?, target: number(target)?, protocol })
    }
}

impl FromStr for NamedEndpoint {
    type Err = String;

    /// Parses a value of `--endpoint`, such as `name=web,port=80:8080`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut endpoint = Self::default();
        for field in text.split(',') {
            match field.split_once('=') {
                Some((key, value)) => endpoint.set(key, value)?,
                None => return Err(format!("expected KEY=VALUE, as in name=web,port=80:8080, not {field:?}")),
            }
        }

        endpoint.validate()?;
        Ok(endpoint)
    }
}

impl fmt::Display for NamedEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "name={}", self.names.join(",name="))?;
        for EndpointPort { name, port, target, protocol } in &self.ports {
            let name = name.as_ref().map(|name| format!("{name}=")).unwrap_or_default();
            write!(f, ",port={name}{port}:{target}/{protocol}")?;
        }

        let flags =
            [("headless", self.headless), ("include-unready", self.include_unready), ("affinity", self.affinity)];
        flags.iter().filter(|(_, is_set)| *is_set).try_for_each(|(key, _)| write!(f, ",{key}=true"))?;
        self.slot.iter().try_for_each(|slot| write!(f, ",slot={slot}"))?;
        self.external.iter().try_for_each(|target| write!(f, ",external={target}"))
    }
}

impl ServiceSpec {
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
                     or `stack deploy`",
                    endpoint.name()
                ));
            }
        }
        Ok(())
    }
}

impl Service {
    /// Returns the endpoints that nodes serve. A target adds names and ports immediately, because its tasks may need
    /// them to start. It removes none until it has succeeded.
    pub fn active_endpoints(&self) -> Vec<NamedEndpoint> {
        let mut endpoints: Vec<NamedEndpoint> = Vec::new();
        for endpoint in self.serving_revisions().flat_map(|(_, spec)| &spec.endpoints) {
            match endpoints.iter_mut().find(|known| known.name() == endpoint.name()) {
                Some(known) => known.extend(endpoint),
                None => endpoints.push(endpoint.clone()),
            }
        }
        endpoints
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_syntax_round_trips() {
        for text in
            ["name=a,name=b.c,port=dns=53:5353/udp,port=80:80/tcp,affinity=true,slot=2", "name=a,external=b.org"]
        {
            assert_eq!(text.parse::<NamedEndpoint>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_endpoints_are_refused() {
        for (text, reason) in [
            ("port=80", "1 to 8 names"),
            ("name=a..b", "not a DNS name"),
            ("name=a,slot=0", "start at 1"),
            ("name=a,port=0", "between 1"),
            ("name=a,port=80,port=80:81", "twice"),
            ("name=a,port=x=80,port=x=81", "unique"),
            ("name=a,external=A.", "itself"),
            ("name=a,external=b,port=80", "only names"),
        ] {
            assert!(text.parse::<NamedEndpoint>().unwrap_err().contains(reason), "{text}");
        }
    }

    #[test]
    fn removing_a_label_removes_only_its_endpoint() {
        let own: NamedEndpoint = "name=a".parse().unwrap();
        let mut before = ServiceSpec { endpoints: vec![own.clone()], ..ServiceSpec::default() };
        before.labels.insert("io.orca.endpoint".into(), "name=b".into());
        assert!(before.check_labels_applied().is_err());
        before.apply_labels().unwrap();
        assert_eq!(before.endpoints.len(), 2);

        let mut after = ServiceSpec { labels: Default::default(), ..before.clone() };
        after.update_from_labels(Some(&before)).unwrap();
        assert_eq!(after.endpoints, [own]);
    }
}
