//! Queries for HTTP routes.

use model::confinement::is_shared_with;
use model::proxy::ProxyPorts;
use model::{EdgeSettings, RouteSpec, Service};

use crate::state::State;

impl State {
    /// Returns the ports on which the proxy listens while any route exists.
    pub fn proxy_ports(&self) -> ProxyPorts {
        self.cluster.as_ref().map(|cluster| cluster.spec.proxy_ports).unwrap_or_default()
    }

    /// Returns how the proxy treats load balancers.
    pub fn edge(&self) -> EdgeSettings {
        self.cluster.as_ref().map(|cluster| cluster.spec.edge.clone()).unwrap_or_default()
    }

    /// Returns the host whose routes also serve unknown hosts.
    pub(crate) fn default_host(&self) -> Option<&str> {
        self.cluster.as_ref().map(|cluster| cluster.spec.edge.default_host.as_str()).filter(|host| !host.is_empty())
    }

    /// Returns the host of every route, in order and without duplicates.
    pub fn route_hosts(&self) -> impl Iterator<Item = &str> {
        self.index.services_by_host.keys().map(String::as_str)
    }

    /// Returns the services that have routes, including those that are being removed.
    pub fn routed_services(&self) -> impl Iterator<Item = &Service> {
        self.index.routed.iter().filter_map(|id| self.services.get(id))
    }

    /// Returns the service that `name` selects in a `forward_auth` of `user`, if `user` may send requests to it.
    ///
    /// The rule applies whenever the name is resolved, because the service may appear or change after the deployment.
    pub fn auth_service(&self, user: &Service, name: &str) -> Option<&Service> {
        self.permitted_auth_service(user, name).filter(|found| found.all_routes().any(|it| it.auth_check().is_some()))
    }

    /// Returns whether a served route of `user` authenticates with `service`.
    pub(crate) fn authenticates_with(&self, user: &Service, service: &Service) -> bool {
        let selects = |name: &String| self.permitted_auth_service(user, name).is_some_and(|it| it.id == service.id);
        !user.removing && user.auth_service_names().iter().any(selects)
    }

    /// Like [`Self::auth_service`], whether or not that service answers.
    pub(crate) fn permitted_auth_service(&self, user: &Service, name: &str) -> Option<&Service> {
        let stack = user.spec.owning_stack();
        let sibling = stack.and_then(|stack| self.service_of_stack(stack, name));
        let found = sibling.or_else(|| self.service_named(name))?;

        // A service without a stack belongs to an admin.
        let is_allowed = stack
            .is_none_or(|stack| found.spec.owning_stack() == Some(stack) || is_shared_with(&found.spec.labels, stack));
        (is_allowed && !found.removing).then_some(found)
    }

    /// Returns whether any route exists, so that the proxy needs its ports.
    pub fn has_routes(&self) -> bool {
        !self.index.services_by_host.is_empty()
    }

    /// Returns the routes that can match the same requests as `host`, directly or through a wildcard.
    pub fn routes_overlapping<'a>(&'a self, host: &'a str) -> impl Iterator<Item = (&'a Service, &'a RouteSpec)> {
        let hosts: Vec<&str> = match host.split_once('.') {
            Some(("*", parent)) => {
                self.route_hosts().filter(|it| it.split_once('.').is_some_and(|(_, rest)| rest == parent)).collect()
            }
            Some((_, parent)) => {
                let wildcard = self.index.services_by_host.get_key_value(&format!("*.{parent}"));
                [host].into_iter().chain(wildcard.map(|(name, _)| name.as_str())).collect()
            }
            None => vec![host],
        };
        hosts.into_iter().flat_map(|host| self.routes_of_host(host))
    }

    /// Returns the services that have a route whose host is exactly `host`.
    pub(super) fn services_of_host<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a Service> + use<'a> {
        self.index.services_by_host.get(host).into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns the routes of `host` whose secrets the proxies may need.
    pub(crate) fn rules_of_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a RouteSpec> {
        let routes = self.services_of_host(host).flat_map(Service::all_routes);
        routes.filter(move |route| route.host == host)
    }

    /// Returns the routes whose host is exactly `host`, each with its service. Revisions may repeat a route.
    pub fn routes_of_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = (&'a Service, &'a RouteSpec)> {
        let routes =
            self.services_of_host(host).flat_map(|service| service.all_routes().map(move |route| (service, route)));
        routes.filter(move |(_, route)| route.host == host)
    }
}
