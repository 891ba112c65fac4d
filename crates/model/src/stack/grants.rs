//! What the deployers of a stack may use of the things that stacks share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::confinement::CONFINED_LABEL;
use crate::{
    Constraint, IpSubnet, Node, PortRange, RouteSpec, RouteTls, Service, format_cpus, host_covers, string_enum,
};

/// What an admin has granted to a stack. The grant for a network is its label `io.orca.shared-with`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants {
    /// Host ports, for all protocols.
    pub ports: BTreeSet<PortRange>,
    /// Host addresses on which the stack may publish ports.
    pub addresses: BTreeSet<IpAddr>,
    pub routes: BTreeSet<RouteGrant>,
    /// The ranges in which the stack may choose subnets and static addresses.
    pub subnets: BTreeSet<IpSubnet>,
    /// The names of the backup targets that the stack may use.
    pub backup_targets: BTreeSet<String>,
    /// The constraints that a node must meet to run the stack's confined services.
    pub nodes: Vec<Constraint>,
    pub permissions: BTreeSet<Permission>,
    pub quota: Quota,
}

impl Grants {
    /// Returns each grant on its own.
    pub fn items(&self) -> impl Iterator<Item = Grant> {
        let Self { ports, addresses, routes, subnets, backup_targets, nodes, permissions, quota: _ } = self;
        (ports.iter().copied().map(Grant::Port))
            .chain(addresses.iter().copied().map(Grant::Address))
            .chain(routes.iter().cloned().map(Grant::Route))
            .chain(subnets.iter().copied().map(Grant::Subnet))
            .chain(backup_targets.iter().cloned().map(Grant::BackupTarget))
            .chain(nodes.iter().cloned().map(Grant::Node))
            .chain(permissions.iter().copied().map(Grant::Allow))
    }

    /// Collects `items`, except for networks.
    pub fn new(items: impl IntoIterator<Item = Grant>, quota: Quota) -> Self {
        let mut grants = Self { quota, ..Self::default() };
        for item in items {
            match item {
                Grant::Port(ports) => grants.ports.extend([ports]),
                Grant::Address(address) => grants.addresses.extend([address]),
                Grant::Route(route) => grants.routes.extend([route]),
                Grant::Subnet(subnet) => grants.subnets.extend([subnet]),
                Grant::BackupTarget(name) => grants.backup_targets.extend([name]),
                Grant::Allow(permission) => grants.permissions.extend([permission]),
                Grant::Node(constraint) if !grants.nodes.contains(&constraint) => grants.nodes.push(constraint),
                Grant::Node(_) | Grant::Network(_) => {}
            }
        }
        grants
    }
}

/// The routes of a host, which may be a wildcard, under a path prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteGrant {
    pub host: String,
    /// Whole path segments. Empty covers every path.
    pub path: String,
}

impl RouteGrant {
    /// Returns whether the grant includes every request that `route` matches. Letter case is ignored, as the proxy
    /// does for restricted routes.
    pub fn covers(&self, route: &RouteSpec) -> bool {
        let Some((prefix, rest)) = route.path.split_at_checked(self.path.len()) else { return false };
        let is_below = prefix.eq_ignore_ascii_case(&self.path) && (rest.is_empty() || rest.starts_with('/'));
        is_below && host_covers(&self.host, &route.host)
    }
}

/// One thing that an admin can grant. As text, it is a flag of `orca stack grant` without the dashes: `port 22`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grant {
    Port(PortRange),
    Address(IpAddr),
    Route(RouteGrant),
    Subnet(IpSubnet),
    BackupTarget(String),
    Network(String),
    Node(Constraint),
    Allow(Permission),
}

/// Something that a stack may do only if an admin allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Its previews may start from a copy of its volumes.
    PreviewData,
}

string_enum!(Permission, "preview-data", PreviewData = "preview-data");

/// Returns the command that sets `flag` for `stack`. An admin may paste it into a shell, so the value is quoted.
pub fn command(stack: &str, flag: &str, value: &str) -> String {
    let options = format!("--{flag} {}", crate::shell::quote(value));
    let stack = crate::preview::root(stack);
    format!("orca stack grant {stack} {options}")
}

/// The error returned for an invalid grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseGrantError(String);

fn invalid(reason: impl ToString) -> ParseGrantError {
    ParseGrantError(reason.to_string())
}

impl Grant {
    /// The longest value in bytes. The longest route fits.
    const VALUE_MAX: usize = 512;

    /// Parses the value of the flag named `kind`.
    ///
    /// # Errors
    /// Fails if the kind is unknown or the value is invalid.
    pub fn parse(kind: &str, value: &str) -> Result<Self, ParseGrantError> {
        if value.len() > Self::VALUE_MAX {
            return Err(invalid(format!("a grant can have at most {} bytes", Self::VALUE_MAX)));
        }

        match kind {
            "port" => {
                let ports = crate::port::parse_range(value).filter(|ports| ports.first > 0);
                ports.map(Self::Port).ok_or_else(|| invalid("expected a port or a range, such as 25 or 8000-8099"))
            }
            "address" => value.parse().map(Self::Address).map_err(invalid),
            "route" => {
                let route = RouteSpec { target: 80, tls: RouteTls::Off, ..RouteSpec::named(value) };
                route.validate().map_err(invalid)?;
                Ok(Self::Route(RouteGrant { host: route.host, path: route.path }))
            }
            "subnet" => value.parse().map(Self::Subnet).map_err(invalid),
            "backup-target" => {
                crate::check_object_name("backup target", value).map_err(invalid)?;
                Ok(Self::BackupTarget(value.to_owned()))
            }
            "network" => Ok(Self::Network(value.to_owned())),
            "node" => value.parse().map(Self::Node).map_err(invalid),
            "allow" => value.parse().map(Self::Allow).map_err(invalid),
            _ => Err(invalid("expected port, address, route, subnet, backup-target, network, node or allow")),
        }
    }

    /// Returns the kind and the value, as [`parse`](Self::parse) takes them.
    pub fn parts(&self) -> (&'static str, String) {
        match self {
            Self::Port(ports) => ("port", ports.to_string()),
            Self::Address(address) => ("address", address.to_string()),
            Self::Route(RouteGrant { host, path }) => ("route", format!("{host}{path}")),
            Self::Subnet(subnet) => ("subnet", subnet.to_string()),
            Self::BackupTarget(name) => ("backup-target", name.clone()),
            Self::Network(name) => ("network", name.clone()),
            Self::Node(constraint) => ("node", constraint.to_string()),
            Self::Allow(permission) => ("allow", permission.to_string()),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, value) = self.parts();
        write!(f, "{kind} {value}")
    }
}

impl FromStr for Grant {
    type Err = ParseGrantError;

    fn from_str(text: &str) -> Result<Self, ParseGrantError> {
        let (kind, value) = text.split_once(' ').unwrap_or((text, ""));
        Self::parse(kind, value)
    }
}

/// The most that a deployer can make a stack use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    pub replicas: u64,
    /// The sum of the tasks' memory limits. `None` is unlimited.
    pub memory_bytes: Option<u64>,
    /// The sum of the tasks' CPU limits, in billionths of a CPU. `None` is unlimited.
    pub nano_cpus: Option<u64>,
    /// The size of the stack's part of the cluster state.
    pub stored_bytes: u64,
    pub networks: u64,
    pub ports: u64,
    pub routes: u64,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            replicas: 500,
            memory_bytes: None,
            nano_cpus: None,
            stored_bytes: 16 << 20,
            networks: 16,
            ports: 128,
            routes: 50,
        }
    }
}

impl Quota {
    /// Returns the limit on `resource`, if it has one.
    pub fn limit(&self, resource: Resource) -> Option<u64> {
        match resource {
            Resource::Replicas => Some(self.replicas),
            Resource::Memory => self.memory_bytes,
            Resource::Cpus => self.nano_cpus,
            Resource::StoredBytes => Some(self.stored_bytes),
            Resource::Networks => Some(self.networks),
            Resource::Ports => Some(self.ports),
            Resource::Routes => Some(self.routes),
        }
    }

    /// Returns the quota with these limits replaced. For memory and CPUs, 0 is unlimited, as for a container.
    pub fn with(mut self, limits: &BTreeMap<Resource, u64>) -> Self {
        for (resource, &limit) in limits {
            match resource {
                Resource::Replicas => self.replicas = limit,
                Resource::Memory => self.memory_bytes = (limit > 0).then_some(limit),
                Resource::Cpus => self.nano_cpus = (limit > 0).then_some(limit),
                Resource::StoredBytes => self.stored_bytes = limit,
                Resource::Networks => self.networks = limit,
                Resource::Ports => self.ports = limit,
                Resource::Routes => self.routes = limit,
            }
        }
        self
    }
}

/// Something that a [`Quota`] limits. As text, it is the name of a flag of `orca stack grant`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Replicas,
    Memory,
    Cpus,
    StoredBytes,
    Networks,
    Ports,
    Routes,
}

string_enum!(
    Resource,
    "the name of a quota",
    Replicas = "replicas",
    Memory = "memory",
    Cpus = "cpus",
    StoredBytes = "stored-bytes",
    Networks = "max-networks",
    Ports = "max-ports",
    Routes = "max-routes"
);

impl Resource {
    /// All resources, in the order of output.
    pub const ALL: [Self; 7] =
        [Self::Replicas, Self::Memory, Self::Cpus, Self::StoredBytes, Self::Networks, Self::Ports, Self::Routes];

    /// Formats an amount as a value for the resource's flag. Sizes are rounded up, so that the value is enough.
    pub fn format(self, amount: u64) -> String {
        match self {
            Self::Memory | Self::StoredBytes if amount < 1 << 20 => format!("{}KiB", amount.div_ceil(1 << 10)),
            Self::Memory | Self::StoredBytes => format!("{}MiB", amount.div_ceil(1 << 20)),
            Self::Cpus => format_cpus(amount),
            Self::Replicas | Self::Networks | Self::Ports | Self::Routes => amount.to_string(),
        }
    }
}

/// A change to the grants of a stack. Its parts apply in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GrantChange {
    pub stack: String,
    /// Whether to return to the defaults.
    pub reset: bool,
    pub remove: Vec<Grant>,
    pub add: Vec<Grant>,
    /// See [`Quota::with`].
    pub limits: BTreeMap<Resource, u64>,
}

impl Service {
    /// Returns the stack whose grants bind the service, because a deployer wrote a revision that may run.
    pub fn confined_to(&self) -> Option<&str> {
        let mut others = self.revisions.iter().filter(|it| self.may_run_revision(it.spec_version));
        let of_others = others.find_map(|revision| revision.spec.labels.get(CONFINED_LABEL));
        self.spec.labels.get(CONFINED_LABEL).or(of_others).map(String::as_str)
    }

    /// Returns the first constraint of the stack's node grant that `node` does not meet.
    pub fn unmet_grant(&self, node: &Node) -> Option<&Constraint> {
        self.granted_nodes.iter().find(|constraint| !constraint.is_met(node))
    }

    /// Returns whether `node` meets both the constraints of the newest spec and the stack's node grant, and can run
    /// the image. The stable image counts too, so that an update to the wrong platform takes no node away.
    pub fn may_run_on(&self, node: &Node) -> bool {
        let has_image = [&self.spec, self.stable_spec()].iter().any(|spec| spec.placement.supports_platform(node));
        let is_admitted = !self.is_kept_off(&self.spec.placement, node);
        has_image && is_admitted && self.spec.placement.unmet(node).is_none() && self.unmet_grant(node).is_none()
    }

    /// Returns whether `node` is reserved, and neither `placement` nor the stack's node grant selects it.
    pub fn is_kept_off(&self, placement: &crate::Placement, node: &Node) -> bool {
        let mut constraints = placement.constraints.iter().chain(&self.granted_nodes);
        node.is_reserved() && placement.node.is_none() && !constraints.any(|constraint| constraint.selects(node))
    }

    /// Describes the stack's node grant, if it restricts the service.
    pub fn describe_node_grant(&self) -> Option<String> {
        let stack = self.confined_to().filter(|_| !self.granted_nodes.is_empty())?;
        let constraints = Vec::from_iter(self.granted_nodes.iter().map(ToString::to_string)).join(" and ");
        Some(format!("stack {stack} may use only nodes with {constraints} (see `orca stack grant {stack}`)"))
    }
}
