//! Checks the hosts of a project that the swarm also serves, through a wildcard or a closed path. Pure.

use std::collections::BTreeMap;

use model::route_lookup::find_route;
use model::{Assignments, RouteSpec, ServiceEndpoint, ServiceSpec, host_covers};

use crate::worker::is_of_project;

/// What would become of the swarm's protected paths on the hosts of a project.
#[derive(Debug, Default)]
pub struct Overlap<'a> {
    pub warnings: Vec<String>,
    /// Each has the service whose host is the cause.
    pub errors: Vec<(&'a ServiceSpec, String)>,
}

/// Compares the routes of the project `specs` with those of the `swarm`'s services.
pub fn check<'a>(specs: &'a [ServiceSpec], swarm: &[&ServiceEndpoint], assigned: &Assignments) -> Overlap<'a> {
    let declared =
        || specs.iter().filter(|it| it.belongs_to_node()).flat_map(|it| it.routes.iter().map(move |r| (it, r)));
    let own = BTreeMap::from_iter(declared().map(|(_, route)| (route.name(), route)));
    let hosts = BTreeMap::from_iter(declared().map(|(spec, route)| (&route.host, spec)));
    let of_swarm = || swarm.iter().flat_map(|it| it.routes.iter().map(move |route| (&it.name, route)));

    let mut overlap = Overlap::default();
    for (host, spec) in hosts {
        for (service, route) in of_swarm().filter(|(_, it)| it.is_protected() && host_covers(&it.host, host)) {
            let name = format!("{host}{}", route.path);
            let taker = find_route(&own, &name).filter(|it| it.host == *host);

            match taker {
                _ if route.is_closed() && route.host == *host => {
                    overlap.warnings.extend((!own.contains_key(&name)).then(|| {
                        format!(
                            "{name} stays closed, because a stack has protected it: to open it, declare it as a route"
                        )
                    }));
                }
                Some(taker) if !taker.is_protected() => overlap.warnings.push(format!(
                    "this node will serve {name} without the access rules of service {service}: if that is not \
                     intended, declare it as a route, with rules"
                )),
                None if lacks_password_file(route, assigned) && !has_project(host, assigned) => {
                    let reason = format!(
                        "{name} of service {service} would stop working on this node, which has no password files \
                         of stacks: declare that path too, or give the node the label io.orca.terminate-tls=true"
                    );
                    overlap.errors.push((spec, reason));
                }
                Some(_) | None => {}
            }
        }
    }
    overlap
}

fn lacks_password_file(route: &RouteSpec, assigned: &Assignments) -> bool {
    let has_file = |file| assigned.hosts.get(&route.host).is_some_and(|host| host.htpasswd.contains_key(file));
    route.basic_auth.as_ref().is_some_and(|file| !has_file(file))
}

fn has_project(host: &str, assigned: &Assignments) -> bool {
    assigned.endpoints.values().filter(|it| is_of_project(it)).flat_map(|it| &it.routes).any(|it| it.host == host)
}

#[cfg(test)]
mod tests {
    use model::{EndpointMode, NodeId};

    use super::*;
    use crate::network::tests::endpoint;

    #[test]
    fn project_learns_what_it_does_to_the_protected_paths_of_its_hosts() {
        let private = RouteSpec { basic_auth: Some("users".into()), ..RouteSpec::named("*.test/private") };
        let routes = vec![private.closed("closed.test/admin"), private];
        let web = ServiceEndpoint { routes, ..endpoint(EndpointMode::Vip, Vec::new()) };

        for (names, warnings, errors) in [
            ("other.example", 0, 0),
            ("a.test", 1, 0),
            ("a.test/api", 0, 1),
            ("closed.test", 2, 0),
            ("closed.test closed.test/admin", 1, 0),
        ] {
            let mut spec =
                ServiceSpec { routes: names.split(' ').map(RouteSpec::named).collect(), ..Default::default() };
            spec.placement.node = Some(NodeId::from_random(1));

            let specs = [spec];
            let overlap = check(&specs, &[&web], &Assignments::default());
            assert_eq!((overlap.warnings.len(), overlap.errors.len()), (warnings, errors), "{names}: {overlap:?}");
        }
    }
}
