//! The parts of the assignments that configure the HTTP proxy, which runs on every node.

use std::collections::{BTreeMap, BTreeSet};

use model::proxy::{AcmeChallenge, HostCredentials};
use model::{Node, NodeId, PortSpec, RevisionTraffic, RouteSpec, RouteState, Service, Task, TaskState};

use crate::state::{State, uses_routing_mesh};

/// Returns the routes of all revisions that get requests. A service that is being removed has released its hosts.
pub(crate) fn served(service: &Service) -> Vec<RouteSpec> {
    let mut by_name: BTreeMap<(&str, &str), Vec<&RouteSpec>> = BTreeMap::new();
    let mut routes = Vec::new();
    for route in service.all_routes().filter(|_| !service.removing) {
        let known = by_name.entry((&route.host, &route.path)).or_default();
        if !known.contains(&route) {
            known.push(route);
            routes.push(route.clone());
        }
    }
    routes
}

/// Computes [`model::ServiceEndpoint::revisions`].
pub(crate) fn traffic_of_revisions(service: &Service) -> Vec<RevisionTraffic> {
    let stable = service.stable_spec();
    let earlier = service.revisions.iter().map(|revision| (revision.spec_version, &revision.spec));
    let differs = |(_, spec): &(u64, &model::ServiceSpec)| {
        spec.routes != stable.routes || spec.ports != stable.ports || spec.endpoints != stable.endpoints
    };

    // The port of an abandoned target stays published until the allocator's next round.
    let is_foreign = |port: &PortSpec| {
        !stable.ports.contains(port) && !stable.ports.contains(&PortSpec { published: None, ..port.clone() })
    };

    let mut listed = Vec::from_iter([(service.spec_version, &service.spec)].into_iter().chain(earlier).filter(differs));
    if !listed.is_empty() || stable.is_swarm() && service.endpoint.ports.iter().any(is_foreign) {
        listed.insert(0, (service.stable_version(), stable));
    }
    listed.into_iter().map(|(spec_version, spec)| RevisionTraffic::of(spec_version, spec)).collect()
}

fn is_standalone(state: &State) -> bool {
    state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_none())
}

/// Returns what the proxies need to know about the service's routes besides their specs.
pub(crate) fn route_state(state: &State, service: &Service) -> RouteState {
    let resolve = |name: &String| Some((name.clone(), state.auth_service(service, name)?.id));
    let earlier = service.revisions.iter().map(|revision| revision.spec_version);
    let counts_requests = service.spec.autoscale.is_some() && service.is_routed();

    RouteState {
        maintenance: service.maintenance.clone(),
        auth_services: service.auth_service_names().iter().filter_map(resolve).collect(),
        yielded: service.yielded.routes.iter().map(RouteSpec::name).collect(),
        is_new: service.is_new && service.is_routed(),
        withheld_versions: earlier.filter(|it| service.withholds_requests(*it) && service.is_routed()).collect(),
        ungranted_hosts: state.ungranted_hosts(service),
        counts_requests,
        holds_requests: holds_requests(state, service),
        slots: service.slots.numbers(service.spec.mode.slots().filter(|_| counts_requests).unwrap_or(0)).collect(),
        tls_checks: state.tls_checks(service),
        port_test: port_test(state, service),
    }
}

/// Computes [`RouteState::port_test`]. Only stacks with releases have the test, so other services behave as in Swarm.
/// As in Kubernetes, a readiness probe decides alone.
fn port_test(state: &State, service: &Service) -> Option<u64> {
    let spec = &service.spec;
    let is_unproven = service.has_new_target() || service.is_new;
    let has_releases = || spec.stack.as_ref().is_some_and(|member| state.newest_release(&member.stack).is_some());
    let is_exempt = || spec.container.probes.contains_key(&model::ProbeKind::Readiness) || state.is_one_off(service);

    (is_unproven && !spec.ports.is_empty() && has_releases() && !is_exempt()).then_some(service.spec_version)
}

/// Computes [`RouteState::holds_requests`]. No request starts a container that a user has stopped.
pub(crate) fn holds_requests(state: &State, service: &Service) -> bool {
    if !service.wakes_on_request() || !service.is_routed() {
        return false;
    }
    let mut live = state.tasks_of(service.id).filter(|task| task.is_live() && service.has_slot(task.slot)).peekable();
    service.spec.is_swarm() || live.peek().is_none() || live.any(|task| !task.intent.stopped)
}

/// Returns whether every node balances traffic to the service, through an ingress port or its proxy.
pub(crate) fn is_balanced_everywhere(service: &Service) -> bool {
    uses_routing_mesh(service) || service.is_routed()
}

/// Computes [`model::Backend::is_unready`]. It is false without routes, so that health changes cause no updates.
pub(crate) fn is_unready(state: &State, task: &Task) -> bool {
    let is_ready = task.status.is_serving() && task.desired <= TaskState::Running && !task.intent.stopped;
    state.services.get(&task.service).is_some_and(|service| {
        (task.spec.has_own_endpoint && !is_ready || service.withholds_requests(task.spec_version))
            && service.is_routed()
    })
}

/// Returns the credentials that `node` gets for those `hosts` that have a route.
pub(crate) fn credentials<'a>(
    state: &State,
    node: NodeId,
    hosts: impl Iterator<Item = &'a str>,
) -> BTreeMap<String, HostCredentials> {
    let gets_keys = is_standalone(state) || state.nodes.get(&node).is_some_and(Node::terminates_tls);
    let of_host =
        |host: &str| if gets_keys { state.host_credentials(host) } else { plain_http_credentials(state, host) };

    let routed = hosts.filter(|host| state.routes_of_host(host).next().is_some());
    routed.map(|host| (host.to_owned(), of_host(host))).collect()
}

/// Returns only what a proxy needs to answer plain HTTP requests for `host`.
fn plain_http_credentials(state: &State, host: &str) -> HostCredentials {
    let HostCredentials { certificate: _, challenge, mut htpasswd, public_files } = state.host_credentials(host);
    let challenge = challenge.filter(|challenge| matches!(challenge, AcmeChallenge::Http { .. }));

    let plain = state.rules_of_host(host).filter(|route| !route.requires_https());
    let needed: BTreeSet<&String> = plain.filter_map(|route| route.basic_auth.as_ref()).collect();
    htpasswd.retain(|name, _| needed.contains(name));

    HostCredentials { certificate: None, challenge, htpasswd, public_files }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::proxy::KeyedCertificate;
    use model::{EndpointMode, Health, NodeRole, NodeSpec, RootCa, SecretData, ServiceSpec, Stack};

    use super::*;
    use crate::nodes::assignment::{AffectedNodes, AssignmentTracker, Changes, SharedTables, assignments};
    use crate::state::certificates::{AcmeOrder, HostCertificate};
    use crate::state::{Command, IdSource, IntentAction};
    use crate::test_fixture::{TestCluster, node, secret, service, stack};

    /// Builds a cluster in which node 1 runs a Compose container with a route, and node 2 runs nothing.
    fn routed() -> TestCluster {
        let route = RouteSpec { target: 80, basic_auth: Some("users".into()), ..RouteSpec::named("a.test") };
        let mut spec = ServiceSpec { routes: vec![route], endpoint_mode: EndpointMode::Container, ..service("web") };
        spec.placement.node = Some(node(1));
        let users = secret("users", &format!("ann:$2y$05${}", ".".repeat(53)));
        let mut world = TestCluster::new(2);
        world.up(Stack { secrets: vec![users], ..stack([spec]) }).unwrap();
        world.converge();
        world
    }

    /// Returns the assignments of node 2 after `change`, and checks that an incremental update delivers them.
    fn after(world: &mut TestCluster, change: impl FnOnce(&mut TestCluster)) -> model::Assignments {
        let before = world.state.clone();
        let mut tracker = AssignmentTracker::default();
        let mut due = Changes::default();
        let mut shared = SharedTables::default();
        tracker.update(&before, &mut shared, node(2), &Changes::everything(), |_| ());
        change(world);

        let affected = AffectedNodes::between(&before, &world.state);
        due.merge(&affected, node(2));
        assert!(affected.contains(node(2)));
        assert!(!due.everything);

        shared.invalidate(&affected);
        tracker.update(&world.state, &mut shared, node(2), &due, |_| ());
        assert!(tracker.complete(node(2)).diff(&assignments(&world.state, node(2))).is_empty());
        tracker.complete(node(2))
    }

    #[test]
    fn unhealthy_compose_container_keeps_its_name_but_gets_no_requests() {
        let mut world = routed();
        for (health, is_ready) in [(Health::Unhealthy, false), (Health::Healthy, true)] {
            let task = world.task("web");
            let assigned = after(&mut world, |world| world.run(&task, health));
            let backend = &assigned.endpoints[&task.service].backends[0];
            assert_eq!((backend.is_serving, backend.accepts_requests()), (true, is_ready));
        }
    }

    #[test]
    fn requests_do_not_wait_for_a_container_that_a_user_has_stopped() {
        let mut world = routed();
        world.update("web", |spec| spec.autoscale = Some("min=0,max=1".parse().unwrap()));
        world.finish();
        let task = world.task("web");

        // The backend is unready throughout, so that only the intent changes.
        world.run(&task, Health::Unhealthy);
        for (action, holds) in [(IntentAction::Stop, false), (IntentAction::Start, true)] {
            let command = Command::SetIntent { tasks: vec![task.id], action, ids: IdSource::new(9) };
            let assigned = after(&mut world, |world| drop(world.apply([command])));
            assert_eq!(assigned.endpoints[&task.service].route_state.holds_requests, holds);
        }
    }

    #[test]
    fn maintenance_reaches_every_node() {
        let mut world = routed();
        let id = world.service("web").id;

        for maintenance in [Some(model::Maintenance::default()), None] {
            let command = Command::SetMaintenance { services: vec![id], maintenance: maintenance.clone() };
            let assigned = after(&mut world, |world| drop(world.apply([command])));
            assert_eq!(assigned.endpoints[&id].route_state.maintenance, maintenance);
        }
    }

    #[test]
    fn route_gains_and_loses_its_auth_service_without_changing() {
        let mut world = TestCluster::new(2);
        let route = "host=a.test,target=80,forward-auth=sso".parse().unwrap();
        let web = ServiceSpec { routes: vec![route], ..service("web") };
        world.up(stack([web, service("sso")])).unwrap();
        let id = world.service("web").id;

        let routes = vec!["host=sso.test,target=80,answers-forward-auth=/check".parse().unwrap()];
        let assigned = after(&mut world, |world| world.update("sso", |spec| spec.routes = routes));
        assert_eq!(assigned.endpoints[&id].route_state.auth_services.len(), 1);

        let sso = world.service("sso");
        let remove = Command::WithdrawService { service: sso.id, expected_version: sso.meta.version };
        let assigned = after(&mut world, |world| drop(world.apply([remove])));
        assert!(assigned.endpoints[&id].route_state.auth_services.is_empty());
    }

    #[test]
    fn credentials_follow_their_secret_and_route() {
        let mut world = routed();
        let id = *world.state.secrets.keys().next().unwrap();
        let data = SecretData::new(b"changed".to_vec());
        let assigned = after(&mut world, |world| Arc::make_mut(&mut world.state.secrets[&id]).spec.data = data.clone());
        assert!(assigned.hosts["a.test"].htpasswd.values().eq([&data]));
        let assigned = after(&mut world, |world| drop(world.up(stack([service("web")])).unwrap()));
        assert!(assigned.hosts.is_empty());
    }

    #[test]
    fn node_has_keys_only_while_it_is_a_manager_or_selected() {
        let mut world = routed();
        let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
        world.state.cluster_mut().identity =
            Some(RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None });

        let pair = KeyedCertificate { chain: String::new(), key: SecretData::new(b"key".to_vec()) };
        let challenge = Some(AcmeChallenge::TlsAlpn(pair.clone()));
        let order = AcmeOrder { account: String::new(), url: String::new(), key: pair.key.clone(), challenge };
        let record = HostCertificate { retained: Some(pair), order: Some(order), ..HostCertificate::default() };
        world.state.certificates.hosts.insert("a.test".into(), Arc::new(record));

        for (role, label, has_keys) in [
            (NodeRole::Worker, "true", true),
            (NodeRole::Worker, "false", false),
            (NodeRole::Manager, "false", true),
            (NodeRole::Worker, "", false),
        ] {
            let labels = [(Node::TERMINATE_TLS_LABEL.to_owned(), label.to_owned())].into();
            let spec = NodeSpec { role, labels, ..NodeSpec::default() };
            let assigned = after(&mut world, |world| world.state.nodes.modify(node(2), |it| it.spec = spec));

            let host = &assigned.hosts["a.test"];
            assert_eq!(host.certificate.is_some(), has_keys);
            assert_eq!(host.challenge.is_some(), has_keys);
            assert_eq!(host.htpasswd.len(), usize::from(has_keys));
        }
    }
}
