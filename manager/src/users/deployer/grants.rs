//! Checks the ports, addresses, routes and subnets that a deployer claims against the grants of its stack.

use model::confinement::{CONFINED_LABEL, SHARED_WITH_LABEL};
use model::grants::{Grant, RouteGrant, command};
use model::{
    AttachmentSpec, CertificateSource, IpSubnet, NetworkSpec, PortRange, PortSpec, ROUTES_ATTRIBUTE, RouteSpec,
    Service, ServiceSpec, host_covers,
};

use super::ownership::Object;
use super::{Forbidden, Refusal};
use crate::state::{Event, State, changed_stack};

/// The ports that only root can bind, and on which hosts run their own services.
const LOW_PORTS: PortRange = PortRange { first: 0, last: 1023 };

/// A grant that a stack lacks, and the reason why it needs one.
type Missing = (Grant, &'static str);

/// Describes how an admin shares `object` with `stack`.
pub fn sharing(object: &str, stack: &str) -> String {
    let label = format!("the label {SHARED_WITH_LABEL}={}", model::preview::root(stack));
    match object.strip_prefix("network ") {
        Some(name) => format!("`{}`, or in a stack file with {label}", command(stack, "network", name)),
        None => label,
    }
}

/// Returns the specs that `service` may run without another request: the target, the stable revision, and those to
/// which storage ties a replica.
pub fn active_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let is_active = |version: u64| {
        service.stable == Some(version) || service.started_on.values().any(|start| start.spec_version == version)
    };
    let others = service.revisions.iter().filter(move |revision| is_active(revision.spec_version));
    [&service.spec].into_iter().chain(others.map(|revision| &revision.spec)).filter(move |_| !service.removing)
}

/// Checks the object that `event` names. It may keep what it already has, even if the grant was removed since.
pub fn check(before: &State, after: &State, event: Event) -> Result<(), Refusal> {
    let Some(stack) = changed_stack(after, &event) else { return Ok(()) };
    let claims = Claims { before, after, stack };
    let found = match event {
        Event::Service(id) => after.services.get(&id).map(|it| (it.spec.describe(), claims.service(it))),
        Event::Network(id) => after.networks.get(&id).map(|it| (it.spec.describe(), claims.network(&it.spec))),
        _ => None,
    };
    let Some((object, Some((grant, reason)))) = found else { return Ok(()) };

    let attributes = match grant {
        Grant::Port(_) | Grant::Address(_) => "ports",
        Grant::Route(_) => ROUTES_ATTRIBUTE,
        Grant::BackupTarget(_) => "volumes",
        _ => "networks",
    };
    let (flag, value) = grant.parts();
    let text = format!("stack {stack} has no grant for {grant}, and {reason}");
    Err(Refusal::NotGranted {
        object,
        command: command(stack, flag, &value),
        setting: Forbidden { attributes, value, text },
    })
}

/// Finds the first grant that an object of `stack` lacks.
struct Claims<'a> {
    before: &'a State,
    after: &'a State,
    stack: &'a str,
}

impl Claims<'_> {
    /// Nodes route a subnet to its containers, so a free choice would capture the traffic to other machines.
    fn network(&self, spec: &NetworkSpec) -> Option<Missing> {
        let current = self.before.network_named(&spec.name).map(|it| it.subnets.as_slice()).unwrap_or_default();
        let subnet = spec.subnets.iter().find(|subnet| !current.contains(subnet) && !self.has_subnet(subnet))?;
        Some((Grant::Subnet(*subnet), "by default Orca chooses the subnets"))
    }

    fn has_subnet(&self, subnet: &IpSubnet) -> bool {
        self.after.grants_of(self.stack).subnets.iter().any(|granted| granted.covers(subnet))
    }

    fn service(&self, service: &Service) -> Option<Missing> {
        // What an admin has given to its own spec does not pass to the deployer's containers.
        let held = self.before.services.get(&service.id).into_iter().flat_map(active_specs);
        let is_confined = service.confined_to().is_some();
        let held = Vec::from_iter(held.filter(|spec| !is_confined || spec.labels.contains_key(CONFINED_LABEL)));

        active_specs(service).find_map(|spec| {
            let mut ports = spec.ports.iter().filter(|port| !held.iter().any(|it| it.ports.contains(port)));
            let mut routes = spec.routes.iter().filter(|route| !held.iter().any(|it| it.routes.contains(route)));
            let is_held = |on: &AttachmentSpec| held.iter().any(|it| it.network.attachments().contains(on));
            let mut attachments = spec.network.attachments().iter().filter(|on| !is_held(on));

            (ports.find_map(|port| self.address(port).or_else(|| self.port(port))))
                .or_else(|| self.assigned_port(service, spec).filter(|_| service.wants_containers()))
                .or_else(|| {
                    routes.find_map(|route| {
                        self.project_host(route)
                            .or_else(|| self.route(route))
                            .or_else(|| self.certificate(route))
                            .or_else(|| self.default_host(route))
                            .or_else(|| self.dns_challenge(route))
                            .or_else(|| self.shared_host(service, route))
                    })
                })
                .or_else(|| attachments.find_map(|on| self.static_address(on)))
                .or_else(|| self.backup_target(spec, &held))
        })
    }

    fn backup_target(&self, spec: &ServiceSpec, held: &[&ServiceSpec]) -> Option<Missing> {
        let granted = &self.after.grants_of(self.stack).backup_targets;
        let mut policies = spec.volume_policies.iter().filter_map(|(name, it)| Some((name, it.backup.as_ref()?)));
        let (_, policy) = policies.find(|&(name, policy)| {
            let mut former = held.iter().filter_map(|it| it.volume_policies.get(name)?.backup.as_ref());
            !granted.contains(&policy.target) && former.all(|former| former != policy)
        })?;
        Some((Grant::BackupTarget(policy.target.clone()), "by default only admins use backup targets"))
    }

    fn address(&self, port: &PortSpec) -> Option<Missing> {
        let granted = &self.after.grants_of(self.stack).addresses;
        let address = port.host_ip.filter(|address| !address.is_unspecified() && !granted.contains(address))?;
        let reason = if address.is_loopback() {
            "an admin assigns the nodes' addresses, loopback included. Removing only the address would open the port \
             to all clients: to keep it private, remove the port and use `orca port-forward SERVICE PORT`"
        } else {
            "an admin assigns the nodes' addresses. Removing only the address would open the port on all of them"
        };
        Some((Grant::Address(address), reason))
    }

    fn has_ports(&self, ports: PortRange) -> bool {
        self.after.grants_of(self.stack).ports.iter().any(|granted| granted.covers(ports))
    }

    fn port(&self, port: &PortSpec) -> Option<Missing> {
        let proxy = self.after.proxy_ports();
        let wanted = port.published.map(PortRange::single).into_iter().chain(port.choose_from);

        wanted.filter(|ports| !self.has_ports(*ports)).find_map(|ports| {
            let reason = if ports.overlaps(LOW_PORTS) {
                "ports below 1024 are reserved for the host"
            } else if [proxy.http, proxy.https].into_iter().any(|it| ports.overlaps(PortRange::single(it))) {
                "it is reserved for the proxy"
            } else if self.after.is_port_granted_elsewhere(self.stack, ports) {
                "it is granted to another stack"
            } else {
                return None;
            };
            Some((Grant::Port(ports), reason))
        })
    }

    /// The allocator gives a declared port precedence over one that it assigned, or that an old revision still has.
    /// Two services may declare the same host-mode port, but a waiting task gets it when the other task is replaced.
    fn assigned_port(&self, service: &Service, spec: &ServiceSpec) -> Option<Missing> {
        let declares = |spec: &ServiceSpec, port: &PortSpec| {
            spec.ports.iter().any(|it| it.published == port.published && it.protocol == port.protocol)
        };
        let competes = |port: &PortSpec| {
            let conflicts = |it: &PortSpec| it.conflicts_with(port);
            spec.ports.iter().any(conflicts) && !service.endpoint.ports.iter().any(conflicts)
        };

        let mut others = self.after.services.values().filter(|it| it.spec.owning_stack() != Some(self.stack));
        let taken = others.find_map(|other| {
            let wanted = other.endpoint.ports.iter().filter(|port| declares(spec, port));
            let taken = wanted.filter(|port| !declares(&other.spec, port) || !other.removing && competes(port));
            taken.filter_map(|port| port.published).map(PortRange::single).find(|ports| !self.has_ports(*ports))
        })?;
        Some((Grant::Port(taken), "a service outside the stack uses it"))
    }

    /// A host is no longer free once any part of it is granted. A route there could block another stack's grant, and
    /// a stack must not outgrow its own while the rest of the host is vacant.
    fn route(&self, route: &RouteSpec) -> Option<Missing> {
        let mut hosts = self.after.grants.values().flat_map(|grants| &grants.routes).map(|grant| &grant.host);
        let is_reserved = hosts.any(|host| host_covers(host, &route.host) || host_covers(&route.host, host));
        if !is_reserved || self.after.route_grant(self.stack, route).is_some() {
            return None;
        }

        let grant = RouteGrant { host: route.host.clone(), path: route.path.clone() };
        Some((Grant::Route(grant), "a grant reserves that host"))
    }

    /// The state machine checks this only against other stacks, which may be absent for a while.
    fn certificate(&self, route: &RouteSpec) -> Option<Missing> {
        self.after.route_grant(self.stack, route).filter(|_| route.tls.names_certificate())?;
        let is_shared =
            self.after.routes_of_host(&route.host).any(|(it, _)| it.spec.owning_stack() != Some(self.stack));
        if is_shared || self.after.is_host_granted(self.stack, &route.host) {
            return None;
        }

        let grant = RouteGrant { host: route.host.clone(), path: String::new() };
        Some((Grant::Route(grant), "a grant for a path does not include the certificate"))
    }

    /// The state machine lets an admin's specs share a host, and a deployer's rollback can restore such a spec.
    fn shared_host(&self, service: &Service, route: &RouteSpec) -> Option<Missing> {
        let mut others =
            self.after.routes_overlapping(&route.host).filter(|(it, _)| it.spec.owning_stack() != Some(self.stack));
        if others.all(|other| self.after.is_divided((service, route), other)) {
            return None;
        }

        let grant = RouteGrant { host: route.host.clone(), path: route.path.clone() };
        Some((Grant::Route(grant), "another stack uses that host"))
    }

    /// The default host gets the requests for all unknown hosts, so it is not free while it has no route.
    fn default_host(&self, route: &RouteSpec) -> Option<Missing> {
        let is_default = host_covers(&route.host, &self.after.cluster.as_ref()?.spec.edge.default_host);
        if !is_default || self.holds_host(route) || self.after.route_grant(self.stack, route).is_some() {
            return None;
        }

        let grant = RouteGrant { host: route.host.clone(), path: route.path.clone() };
        Some((Grant::Route(grant), "that is the proxy's default host"))
    }

    /// The node of a project would not serve the route. A worker that lies about its projects can only make a
    /// deployer ask for a grant. A standalone manager has the projects' routes itself.
    fn project_host(&self, route: &RouteSpec) -> Option<Missing> {
        self.after.cluster.as_ref()?.identity.as_ref()?;
        if self.holds_host(route) || self.after.is_host_granted(self.stack, &route.host) {
            return None;
        }

        let mut hosts = self.after.nodes.values().flat_map(|node| &node.description.proxy.project_hosts);
        hosts.find(|host| host_covers(host, &route.host) || host_covers(&route.host, host))?;

        let grant = RouteGrant { host: route.host.clone(), path: String::new() };
        Some((Grant::Route(grant), "a Compose project on a node uses that host"))
    }

    fn holds_host(&self, route: &RouteSpec) -> bool {
        self.before.routes_of_host(&route.host).any(|(it, _)| it.spec.owning_stack() == Some(self.stack))
    }

    /// With a zone's credentials, the leader can certify any name in it, even one that does not lead to this cluster.
    fn dns_challenge(&self, route: &RouteSpec) -> Option<Missing> {
        self.after.dns_zone(&route.host).filter(|_| CertificateSource::of(route) == Some(CertificateSource::Acme))?;

        let grant = Grant::Route(RouteGrant { host: route.host.clone(), path: route.path.clone() });
        let reason = "its certificate needs a record in a DNS zone that an admin manages";
        self.after.route_grant(self.stack, route).is_none().then_some((grant, reason))
    }

    /// On a shared network, a static address could take over a neighbour's VIP or former address.
    fn static_address(&self, on: &AttachmentSpec) -> Option<Missing> {
        let own = self.after.network_of(on).filter(|network| network.spec.owning_stack() == Some(self.stack));
        let own = own.map(|network| network.subnets.as_slice()).unwrap_or_default();

        let addresses = on.ipv4_address.into_iter().chain(on.ipv6_address);
        let mut wanted = addresses.filter_map(|it| IpSubnet::new(it, if it.is_ipv4() { 32 } else { 128 }));
        let address = wanted.find(|it| !own.iter().any(|subnet| subnet.covers(it)) && !self.has_subnet(it))?;
        Some((Grant::Subnet(address), "that static address is outside the stack's own networks"))
    }
}
