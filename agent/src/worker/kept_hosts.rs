//! The hosts that the node's projects keep although a deployer has claimed them. Pure.
//!
//! The managers refuse such a claim if they know the project, but its node may be cut off, or may join later.

use std::collections::{BTreeMap, BTreeSet};

use model::route_lookup::matching_names;
use model::{Assignments, RouteSpec, ServiceEndpoint};

use super::projects::{is_authorized, is_of_project, open_routes};

/// The claims of deployers that overlap the hosts of projects.
#[derive(Default)]
pub struct KeptHosts<'a> {
    /// The hosts for which the node serves no ungranted route.
    withheld: BTreeSet<&'a String>,
    /// The hosts whose undeclared paths a deployer's wildcard would get, each with a route of its project.
    partial: BTreeMap<&'a String, (&'a ServiceEndpoint, &'a RouteSpec)>,
}

impl<'a> KeptHosts<'a> {
    /// Finds them in `served`, which has the routes of both managers.
    pub fn of(served: &'a Assignments) -> Self {
        let projects = served.endpoints.values().filter(|it| is_of_project(it));
        let own = projects.flat_map(|service| open_routes(service).map(move |route| (service, route)));
        let own = Vec::from_iter(own);
        if own.is_empty() {
            return Self::default();
        }

        let hosts = BTreeSet::from_iter(own.iter().map(|(_, route)| &route.host));
        let ungranted = served.endpoints.values().flat_map(|it| &it.route_state.ungranted_hosts);
        let (withheld, others): (BTreeSet<_>, BTreeSet<_>) = ungranted.partition(|host| is_covered(host, &hosts));

        let whole = BTreeSet::from_iter(own.iter().filter(|(_, it)| it.path.is_empty()).map(|(_, it)| &it.host));
        let partial = own.into_iter().filter(|(_, it)| !whole.contains(&it.host) && is_covered(&it.host, &others));
        Self { withheld, partial: partial.map(|(service, route)| (&route.host, (service, route))).collect() }
    }

    /// Returns whether the node must not serve this route of `service`.
    pub fn withholds(&self, service: &ServiceEndpoint, route: &RouteSpec) -> bool {
        self.withheld.contains(&route.host) && !is_authorized(service, route)
    }

    /// Returns the hosts for which the node serves no ungranted route.
    pub fn withheld(&self) -> impl Iterator<Item = &'a String> {
        self.withheld.iter().copied()
    }

    /// Returns the routes that close the paths that a wildcard would get, each with the service of a project.
    pub fn closures(&self) -> impl Iterator<Item = (&'a ServiceEndpoint, RouteSpec)> {
        self.partial.iter().map(|(host, (service, route))| (*service, route.closed(host)))
    }

    /// Returns the kept hosts for which `service` would otherwise get requests.
    pub fn claimed_by(&self, service: &'a ServiceEndpoint) -> Vec<&'a String> {
        let claimed = open_routes(service).filter(|route| !is_authorized(service, route));
        let claimed = BTreeSet::from_iter(claimed.map(|route| &route.host));

        let partial = self.partial.keys().filter(|host| is_covered(host, &claimed));
        self.withheld.intersection(&claimed).chain(partial).copied().collect()
    }
}

/// Returns whether `hosts` has `host` or its wildcard.
fn is_covered(host: &str, hosts: &BTreeSet<&String>) -> bool {
    matching_names(host).iter().any(|name| hosts.contains(name))
}
