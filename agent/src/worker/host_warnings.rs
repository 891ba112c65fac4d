//! Warns about the hosts that both the swarm and the node's projects declare. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{Assignments, ServiceEndpoint, ServiceId};

use super::KeptHosts;
use super::projects::{is_of_project, open_routes};

/// The most hosts that one warning names.
const NAMED_MAX: usize = 3;

/// Returns [`model::proxy::ProxyStatus::warnings`]. `served` has the routes of both managers, and `projects` also has
/// those whose host the swarm has taken.
pub fn host_warnings(served: &Assignments, projects: &Assignments) -> BTreeMap<ServiceId, String> {
    let kept = KeptHosts::of(served);
    let claims = |service| kept.claimed_by(service).into_iter().map(move |host| (host, service));

    let mut of_swarm = BTreeMap::new();
    for service in served.endpoints.values().filter(|it| !is_of_project(it)) {
        for route in open_routes(service).filter(|route| !kept.withholds(service, route)) {
            of_swarm.entry(&route.host).or_insert(service);
        }
    }
    let of_projects = projects.endpoints.values().filter(|it| is_of_project(it)).flat_map(open_routes);
    let shared = of_projects.filter_map(|route| Some((&route.host, *of_swarm.get(&route.host)?)));

    let mut warnings = BTreeMap::new();
    warn(&mut warnings, served.endpoints.values().flat_map(claims), |hosts, service| {
        format!(
            "keeps {hosts} for a Compose project, so service {service} gets none of those requests there: an admin \
             can remove the project, or grant the service's host with `orca stack grant STACK --route HOST`"
        )
    });
    warn(&mut warnings, shared, |hosts, service| {
        format!(
            "has a Compose project for {hosts}: service {service} takes all paths there, and the project gets them \
             back, with its own access rules, when you remove that service"
        )
    });
    warnings
}

/// Adds a sentence to the warning of each service, which `describe` writes from the list of its hosts and its name.
fn warn<'a>(
    warnings: &mut BTreeMap<ServiceId, String>,
    hosts: impl IntoIterator<Item = (&'a String, &'a ServiceEndpoint)>,
    describe: impl Fn(&str, &str) -> String,
) {
    let mut grouped: BTreeMap<(ServiceId, &str), BTreeSet<&str>> = BTreeMap::new();
    for (host, service) in hosts {
        grouped.entry((service.service, &service.name)).or_default().insert(host);
    }

    let list = |names: Vec<&str>| match names.split_at_checked(NAMED_MAX) {
        Some((named, others @ [_, ..])) => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    };
    for ((id, service), names) in grouped {
        let text = describe(&list(Vec::from_iter(names)), service);
        warnings.entry(id).and_modify(|known| *known = format!("{known}. The node also {text}")).or_insert(text);
    }
}
