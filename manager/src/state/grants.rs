//! Queries for the grants of stacks.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use model::confinement::{CONFINED_LABEL, is_shared_with};
use model::grants::{Grants, RouteGrant};
use model::{Constraint, Network, PortRange, RouteSpec, Service};

use super::State;

/// Returns the hosts of the newest spec, if an admin wrote it.
fn hosts_declared_by_admin(service: &Service) -> impl Iterator<Item = &String> {
    let spec = Some(&service.spec).filter(|spec| !spec.labels.contains_key(CONFINED_LABEL));
    spec.into_iter().flat_map(|spec| &spec.routes).map(|route| &route.host)
}

fn hosts_from_admin(service: &Service) -> impl Iterator<Item = &String> {
    hosts_declared_by_admin(service).chain(&service.inherited_hosts)
}

/// Returns the stack whose deployers can change `service`.
fn deployable_stack(service: &Service) -> Option<&str> {
    service.spec.owning_stack().filter(|_| service.spec.is_swarm())
}

impl State {
    /// Returns what the deployers of `stack` may use. A preview has the grants of its parent.
    pub fn grants_of(&self, stack: &str) -> &Grants {
        static DEFAULT: LazyLock<Grants> = LazyLock::new(Grants::default);
        self.grants.get(model::preview::root(stack)).map_or(&*DEFAULT, |grants| &**grants)
    }

    /// Returns the value that [`Service::granted_nodes`] must have.
    pub(crate) fn granted_nodes(&self, service: &Service) -> &[Constraint] {
        service.confined_to().map(|stack| self.grants_of(stack).nodes.as_slice()).unwrap_or_default()
    }

    /// Returns the [`Service::inherited_hosts`] of `service`, which belongs to the state after this one.
    pub(crate) fn inherited_hosts(&self, service: &Service) -> BTreeSet<String> {
        let hosts = BTreeSet::from_iter(service.specs().flat_map(|spec| &spec.routes).map(|route| &route.host));
        let wanted = &hosts - &hosts_declared_by_admin(service).collect();

        let stack = deployable_stack(service).filter(|_| !wanted.is_empty());
        let holders = stack.into_iter().flat_map(|stack| self.services_of_stack(stack));
        holders.flat_map(hosts_from_admin).filter(|host| wanted.contains(host)).cloned().collect()
    }

    /// Computes [`model::RouteState::ungranted_hosts`].
    pub(crate) fn ungranted_hosts(&self, service: &Service) -> BTreeSet<String> {
        let Some(stack) = deployable_stack(service) else { return BTreeSet::new() };
        let from_admin = BTreeSet::from_iter(hosts_from_admin(service));

        let routes = service.all_routes();
        let hosts = BTreeSet::from_iter(routes.map(|route| &route.host).filter(|host| !from_admin.contains(host)));
        hosts.into_iter().filter(|host| !self.is_host_granted(stack, host)).cloned().collect()
    }

    /// Returns whether `stack` has a grant for all paths of `host`.
    pub(crate) fn is_host_granted(&self, stack: &str, host: &str) -> bool {
        self.route_grant(stack, &RouteSpec::named(host)).is_some()
    }

    /// Returns the networks whose label shares them with `stack`.
    pub fn networks_shared_with(&self, stack: &str) -> impl Iterator<Item = &Network> {
        self.networks.values().filter(move |network| is_shared_with(&network.spec.labels, stack))
    }

    /// Returns whether one of `ports` is granted to a stack other than `stack`.
    pub fn is_port_granted_elsewhere(&self, stack: &str, ports: PortRange) -> bool {
        let others = self.grants.iter().filter(|(other, _)| other.as_str() != stack);
        others.flat_map(|(_, grants)| &grants.ports).any(|granted| granted.overlaps(ports))
    }

    /// Returns whether grants let two services of different stacks have these routes, whose hosts overlap.
    pub fn is_divided(&self, one: (&Service, &RouteSpec), other: (&Service, &RouteSpec)) -> bool {
        self.is_set_apart(one, other.1) || self.is_set_apart(other, one.1)
    }

    /// Returns whether a grant gives `route` to the stack of `service`, and leaves `held` to others.
    fn is_set_apart(&self, (service, route): (&Service, &RouteSpec), held: &RouteSpec) -> bool {
        let Some(stack) = service.spec.owning_stack() else { return false };
        let Some(grant) = self.route_grant(stack, route) else { return false };

        // An exact host takes precedence over a wildcard, so only a grant of that host allows it.
        let may_overlap = route.host == held.host || !grant.host.starts_with("*.");
        may_overlap && self.route_grant(stack, held).is_none()
    }

    /// Returns the grant that gives `route` to `stack`. As in the proxy, an exact host takes precedence over a
    /// wildcard, and then the longest path does, so another stack's more specific grant takes the route away.
    pub fn route_grant(&self, stack: &str, route: &RouteSpec) -> Option<&RouteGrant> {
        let rank = |grant: &RouteGrant| (grant.host == route.host, grant.path.len());
        let own = self.grants_of(stack).routes.iter().filter(|it| it.covers(route)).max_by_key(|it| rank(it))?;

        let mut all = self.grants.values().flat_map(|grants| &grants.routes);
        all.all(|other| !other.covers(route) || rank(other) <= rank(own)).then_some(own)
    }
}
