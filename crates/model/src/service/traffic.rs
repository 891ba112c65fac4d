//! Routes and published ports, which belong to a revision.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{NamedEndpoint, PortSpec, RouteSpec, Service, ServiceSpec};

/// The label that lists the container ports which may be published although a route to them has access rules.
pub const PUBLIC_PORTS_LABEL: &str = "io.orca.public-ports";

/// Routes and ingress ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub routes: Vec<RouteSpec>,
    pub ports: Vec<PortSpec>,
}

impl Traffic {
    /// Returns whether there are neither routes nor ports.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty() && self.ports.is_empty()
    }
}

/// How traffic reaches the tasks of one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevisionTraffic {
    pub spec_version: u64,
    pub routes: Vec<RouteSpec>,
    /// The published ports as declared, so a dynamic one has no number.
    pub ports: Vec<PortSpec>,
    pub named: Vec<NamedEndpoint>,
}

impl RevisionTraffic {
    pub fn of(spec_version: u64, spec: &ServiceSpec) -> Self {
        Self { spec_version, routes: spec.routes.clone(), ports: spec.ports.clone(), named: spec.endpoints.clone() }
    }
}

impl ServiceSpec {
    /// Returns whether [`PUBLIC_PORTS_LABEL`] lists this container port.
    pub fn is_public_port(&self, target: u16) -> bool {
        let listed = self.labels.get(PUBLIC_PORTS_LABEL).into_iter().flat_map(|list| list.split(','));
        listed.filter_map(|number| number.trim().parse().ok()).any(|number: u16| number == target)
    }

    /// Returns whether `after` is a stack's service with a published port that only new tasks can test: they fail on a
    /// node that cannot publish it, and do not serve before they listen.
    pub(crate) fn has_untested_port(&self, after: &Self) -> bool {
        let key = |port: &PortSpec| (port.protocol, port.published, port.target);
        let tested = BTreeSet::from_iter(self.ports.iter().map(key));

        after.is_swarm() && after.stack.is_some() && after.ports.iter().any(|port| !tested.contains(&key(port)))
    }
}

impl Service {
    /// Returns the revisions whose tasks get requests, with their numbers. The stable one is first, and is the only
    /// one outside an unfinished rollout.
    pub fn serving_revisions(&self) -> impl Iterator<Item = (u64, &ServiceSpec)> + Clone {
        let stable = self.stable_version();
        let is_unfinished = self.has_unfinished_rollout();

        let earlier = self.revisions.iter().map(|revision| (revision.spec_version, &revision.spec));
        let others = [(self.spec_version, &self.spec)].into_iter().chain(earlier);
        [(stable, self.stable_spec())].into_iter().chain(others.filter(move |(it, _)| is_unfinished && *it != stable))
    }

    /// Returns whether the proxies must avoid the tasks of `spec_version`.
    pub fn withholds_requests(&self, spec_version: u64) -> bool {
        self.revision(spec_version).is_some() && self.serving_revisions().all(|(it, _)| it != spec_version)
    }

    /// Returns the routes of the [serving revisions](Self::serving_revisions). Several of them can repeat a route.
    pub fn all_routes(&self) -> impl Iterator<Item = &RouteSpec> + Clone {
        self.serving_revisions().flat_map(|(_, spec)| &spec.routes)
    }

    /// Returns [`all_routes`](Self::all_routes) with one route for each host and path. The stable one takes precedence.
    pub fn claimed_routes(&self) -> impl Iterator<Item = &RouteSpec> {
        let mut seen = BTreeSet::new();
        self.all_routes().filter(move |route| seen.insert((&route.host, &route.path)))
    }

    /// Returns the [claimed routes](Self::claimed_routes) whose requests no other service has.
    pub fn served_routes(&self) -> impl Iterator<Item = &RouteSpec> {
        self.claimed_routes().filter(|route| !self.yielded.routes.iter().any(|it| it.has_same_name(route)))
    }

    /// Returns whether a revision that gets requests has a route.
    pub fn is_routed(&self) -> bool {
        self.all_routes().next().is_some()
    }

    /// Returns the names of the services that authenticate the service's requests.
    pub fn auth_service_names(&self) -> BTreeSet<String> {
        self.all_routes().filter_map(|route| Some(route.options.forward_auth.as_ref()?.service.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Backend, ServiceEndpoint};
    use crate::{Meta, NodeId, Revision, ServiceId, TaskId};

    fn routed(routes: &[&str]) -> ServiceSpec {
        ServiceSpec { routes: routes.iter().map(|text| text.parse().unwrap()).collect(), ..ServiceSpec::default() }
    }

    /// Returns a service whose target 2 has another port and a further host than its stable revision 1.
    fn in_rollout() -> Service {
        let target = routed(&["a.org:3000", "b.org:3000"]);
        Service {
            spec_version: 2,
            stable: Some(1),
            revisions: vec![Revision { spec: routed(&["a.org:8000"]), spec_version: 1 }],
            ..Service::new(ServiceId::from_random(1), Meta::default(), target, false)
        }
    }

    fn targets<'a>(routes: impl Iterator<Item = &'a RouteSpec>) -> Vec<String> {
        routes.map(|route| format!("{}:{}", route.name(), route.target)).collect()
    }

    #[test]
    fn stable_routes_come_first_during_a_rollout() {
        let mut service = in_rollout();
        assert_eq!(targets(service.all_routes()), ["a.org:8000", "a.org:3000", "b.org:3000"]);
        assert_eq!(targets(service.claimed_routes()), ["a.org:8000", "b.org:3000"]);

        service.yielded.routes = routed(&["a.org:1"]).routes;
        assert_eq!(targets(service.served_routes()), ["b.org:3000"]);
    }

    #[test]
    fn earlier_revision_gets_no_requests_after_the_rollout() {
        let mut service = in_rollout();
        assert!(!service.withholds_requests(1));

        service.stable = None;
        assert_eq!(targets(service.all_routes()), ["a.org:3000", "b.org:3000"]);
        assert!(service.withholds_requests(1));
        assert!(!service.withholds_requests(2));
        assert!(!service.withholds_requests(7), "an unknown revision has the stable routes");
    }

    #[test]
    fn label_lists_the_public_ports() {
        let labels = [(PUBLIC_PORTS_LABEL.to_owned(), "8000, 9000,x".to_owned())].into();
        let spec = ServiceSpec { labels, ..ServiceSpec::default() };
        assert_eq!([8000, 9000, 80].map(|port| spec.is_public_port(port)), [true, true, false]);
    }

    #[test]
    fn published_port_leads_to_the_target_of_the_backends_revision() {
        let port = |published, target| PortSpec { published: Some(published), target, ..PortSpec::default() };
        let revision = |spec_version, ports| RevisionTraffic { spec_version, ports, ..RevisionTraffic::default() };
        let endpoint = json!({
            "service": ServiceId::from_random(1),
            "name": "web",
            "mode": crate::EndpointMode::default(),
            "networks": [],
            "ports": [],
            "backends": [],
            "revisions": [revision(1, vec![port(80, 8000)]), revision(2, vec![port(80, 3000), port(81, 3001)])],
        });
        let endpoint: ServiceEndpoint = serde_json::from_value(endpoint).unwrap();

        let backend = |spec_version| Backend {
            task: TaskId::from_random(1),
            spec_version,
            name: String::new(),
            slot: None,
            hostname: None,
            node: NodeId::from_random(1),
            attachments: Vec::new(),
            is_serving: true,
            is_canary: false,
            is_unready: false,
        };
        let targets = |port| [1, 2, 7].map(|version| endpoint.published_target(&backend(version), &port));

        assert_eq!(targets(port(80, 8000)), [Some(8000), Some(3000), Some(8000)]);
        assert_eq!(targets(port(81, 3001)), [None, Some(3001), None]);
    }
}
