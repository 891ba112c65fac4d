//! Checks the hosts of a project that the swarm also serves, through a wildcard or a closed path. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::route_lookup::find_route;
use model::{ServiceEndpoint, ServiceSpec, host_covers};

/// Returns what would become of the protected paths of the `swarm` on the hosts of the project `specs`.
pub fn warnings(specs: &[ServiceSpec], swarm: &[&ServiceEndpoint]) -> Vec<String> {
    let declared = specs.iter().filter(|it| it.belongs_to_node()).flat_map(|it| &it.routes);
    let own = BTreeMap::from_iter(declared.map(|route| (route.name(), route)));
    let of_swarm = || swarm.iter().flat_map(|it| it.routes.iter().map(move |route| (&it.name, route)));

    let mut warnings = Vec::new();
    for host in BTreeSet::from_iter(own.values().map(|route| &route.host)) {
        for (service, route) in of_swarm().filter(|(_, it)| it.is_protected() && host_covers(&it.host, host)) {
            let name = format!("{host}{}", route.path);

            if route.is_closed() && route.host == *host {
                warnings.extend((!own.contains_key(&name)).then(|| {
                    format!("{name} stays closed, because a stack has protected it: to open it, declare it as a route")
                }));
            } else if find_route(&own, &name).is_some_and(|it| it.host == *host && !it.is_protected()) {
                warnings.push(format!(
                    "this node will serve {name} without the access rules of service {service}: if that is not \
                     intended, declare it as a route, with rules"
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use model::{EndpointMode, NodeId, RouteSpec};

    use super::*;
    use crate::network::tests::endpoint;

    #[test]
    fn project_learns_what_it_does_to_the_protected_paths_of_its_hosts() {
        let private = RouteSpec { basic_auth: Some("users".into()), ..RouteSpec::named("*.test/private") };
        let routes = vec![private.closed("closed.test/admin"), private];
        let web = ServiceEndpoint { routes, ..endpoint(EndpointMode::Vip, Vec::new()) };

        for (names, count) in [
            ("other.example", 0),
            ("a.test", 1),
            ("a.test/api", 0),
            ("closed.test", 2),
            ("closed.test closed.test/admin", 1),
        ] {
            let mut spec =
                ServiceSpec { routes: names.split(' ').map(RouteSpec::named).collect(), ..Default::default() };
            spec.placement.node = Some(NodeId::from_random(1));

            let found = warnings(&[spec], &[&web]);
            assert_eq!(found.len(), count, "{names}: {found:?}");
        }
    }
}
